# --- Each line of the store has one writer. Each entry of the line's journal has a new token, which the repository records in
# offsite.line: LINE BORN TOKEN NEXT. A cluster that finds another token in the last entry, or that was restored, starts a new line.
#
# The object "writer" is LINE BORN ALIVE TOKEN ORIGIN, of the line's start; before format 10 it was rewritten in place of a
# journal. ORIGIN is "split" if the cluster has left a line to another writer. Times are seconds since 1970.

# Refuses a store with the files of another cluster or of another password: the files could not be distinguished.
# The file "relatives" names the clusters that upgrades have made of each other; they share a store.
require_own_store() {  # a function for a store without an identifier. Sets upgraded, if the store's is that of a relative
    upgraded=
    list_store --exclude '/haop-probe-*' --exclude '/haop-files/**' "store:$HAOP_STORE/" >"$state/root" || return 1
    if [ ! -s "$state/root" ]; then
        "$1"
        return
    fi
    rclone lsf --files-only closed: >"$state/root" || return 1
    if ! grep -qx system_identifier "$state/root"; then
        if rclone lsf closed: | grep -qxE '[A-Za-z0-9._~/-]+'; then  # system_identifier was deleted, but the password decrypts the other files
            "$1"
            return
        fi
        echo "ERROR : $HAOP_STORE has other files, or backups with another OFFSITE_PASSWORD: choose another prefix" >&2
        return 1
    fi
    theirs=$(read_object closed:system_identifier) || return 1
    if [ "$theirs" = damaged ] || [ "$theirs" = "$(cat "$repository/system_identifier")" ]; then return; fi
    upgraded=yes
    if ! grep -qsxF -e "$theirs" "$repository/relatives"; then
        echo "ERROR : $HAOP_STORE has the backups of another cluster: choose another prefix" >&2
        return 1
    fi
}

store_identifier() { upload "$repository/system_identifier" closed:system_identifier; }

sanitised_line() { head -n 1 | tr -cd '0-9A-Za-z \n-'; }

use_line() {  # its name
    line=$1
    if [ "$line" = original ]; then here=closed:; else here=closed:lines/$line/; fi
}

random() { od -An -tx1 -N 4 /dev/urandom | tr -d ' '; }

read_token() {  # sets found, the line's last token, if it has a journal; also batch and entries
    if [ "${entries:-0}" -lt 3 ]; then batch=; fi  # two writers may have begun a batch each
    found=$(last_entry "$here" "$batch") || return 1
    read -r batch entries _ found <<ENTRY
$found
ENTRY
    lacks_entries='' lacks_last_entry=''
    # Another writer only adds entries. So a journal that ends before this cluster's last entry has lost its end.
    if awk -v line="$line" -v batch="${batch:-0}" -v entries="${entries:-0}" '
        $1 == line && ($2 > batch + 0 || ($2 == batch + 0 && $3 > entries + 0)) { is_later = 1 }
        END { exit !is_later }' "$repository/offsite.entry" 2>/dev/null; then lacks_entries=yes lacks_last_entry=yes; fi
    if [ "$batch" ] && [ "$entries" -lt "$batch_size" ] && { [ "$lacks_entries" ] || [ "$(wc -l <"$state/journal")" -lt "$entries" ]; }; then
        lacks_entries=yes entries=$((batch_size - 1))  # the next entry ends the batch, and the next batch has the whole segment
    fi
}

is_taken() {  # whether the line, with the token that was found there, is another cluster's
    [ -f "$repository/offsite.restored" ] || { [ "$found" ] && [ "$found" != "$token" ] && [ "$found" != "$next" ] && [ -z "$lacks_last_entry" ]; }
}

choose_line() {  # sets line, here, born and token
    write_status begun "$(date +%s)" || return 1  # makes backup.sh record the files that it prunes
    read -r line born token next <<LINE
$(sanitised_line 2>/dev/null <"$repository/offsite.line" || true)
LINE
    use_line "${line:-original}"
    recall_line
    require_own_store store_identifier || return 1
    born=${born:-0} entries=0 writer='' origin=begun copied_position='' reached=''
    rm -f "$state"/listed.*
    refresh_listing . && read_token || return 1
    if is_stored . writer; then writer=$(read_object "${here}writer") || return 1; fi
    if [ -z "$found" ]; then found=$(echo "$writer" | sanitised_line | cut -d ' ' -f 4); fi
    if is_taken || [ "$writer" = damaged ] || { [ "$upgraded" ] && [ "$line" = original ]; }; then begin_line || return 1; fi
    token=${found:--}
    if ! is_stored . writer; then
        token=${found:-$(random)}
        # A lost answer must not make the top of the store look taken. A new line is recorded only once its origin is stored.
        if [ "$line" = original ]; then write_status line "$line $born $token $token" || return 1; fi
        store_writer && write_status line "$line $born $token $token" || return 1
    fi
    rm -f "$repository/offsite.restored"
    if [ "$lacks_entries" ]; then report_deleted journal; fi
    write_entry && store_own_identifier || return 1
    touch "$state/sound"
    find_first_needed
}

store_writer() {
    is_stored . writer || { echo "$line $born $(date +%s) $token $origin" >"$state/writer" && store_file "$state/writer" . writer; }
}

store_own_identifier() { is_stored . system_identifier || store_file "$repository/system_identifier" . system_identifier; }

begin_line() {
    if grep -qsx split "$repository/offsite.restored" ||
        { [ ! -f "$repository/offsite.restored" ] && [ "$token" ] && { is_taken || [ "$writer" = damaged ]; }; }; then origin='split'; fi
    # A former history that is copied late must not look newer than the present one.
    born=$(grep -soE '^[0-9]{1,10}' "$repository/ended" | head -n 1) found='' batch='' lacks_entries=''
    born=${born:-$(date +%s)}
    use_line "$(date -u -d "@$born" +%Y%m%dT%H%M%SZ)-$(random | cut -c -4)"
    log_line LOG "this cluster copies to a lineage of its own: $line"
    forget_line
    read_listing .
}

verify_line() {  # before uploads; fails if another cluster has written to the line
    read_token || return 1
    if is_taken; then
        : >"$state/lost"
        echo "ERROR : another cluster writes to the lineage $line of the store" >&2
        return 1
    elif [ -z "$found" ]; then  # all files must be uploaded again
        : >"$state/lost"
        echo "ERROR : files of the store were deleted" >&2
        return 1
    fi
    token=$found
    if [ "$lacks_entries" ]; then
        report_deleted journal
        outdate_line
        write_entry
    fi
}

verify_content() {  # every three hours; a listing does not show that objects were overwritten
    if is_recent "$state/sound" 180; then return; fi
    writer=$(read_object "${here}writer") || return 1
    if [ -z "$writer" ]; then
        outdate_listing .
    elif [ "$writer" = damaged ]; then
        : >"$state/lost"
        echo "ERROR : objects of the lineage $line were overwritten, and are copied again: is the store's key stolen?" >&2
        return 1
    fi
    touch "$state/sound"
}

# Looks for other clusters that have written to the store since this cluster's line started. Each look is one request, in turn
# for the names of the lines and for each other line. An idle cluster thereby also notices that its key no longer works.
watch_other_writers() {
    if is_recent "$state/announced" 1; then minutes=2; else minutes=5; fi
    if is_recent "$state/watched" "$minutes"; then return; fi
    if [ -s "$state/unwatched" ]; then
        watch_line "$(head -n 1 "$state/unwatched")" && sed -i 1d "$state/unwatched" || return 1
    else
        list_lines >"$state/lines" || return 1
        { echo "$line"; former_lines; } | grep . >"$state/own"
        grep -vxFf "$state/own" "$state/lines" >"$state/others" || true
        while read -r other; do
            if [ -f "$state/batch.$other" ]; then continue; fi
            # A restore takes a line for ended if it has no entry from after the start of a newer line.
            if [ -f "$state/watched" ]; then verify_line && write_entry || return 1; fi
            watch_line "$other" || return 1
        done <"$state/others"
        mv "$state/others" "$state/unwatched"
    fi
    touch -d "@$((begun - 5))" "$state/watched"
}

list_lines() {
    list_store --dirs-only closed:lines >"$state/folders" || return 1
    echo original
    sed -nE 's|^([0-9]{8}T[0-9]{6}Z[0-9a-z-]*)/$|\1|p' "$state/folders" | sort -u
}

watch_line() (  # its name
    use_line "$1"
    batch=$(cat "$state/batch.$1" 2>/dev/null) alive=
    if [ -z "$batch" ]; then
        list_store --use-server-modtime --format pt "$here" >"$state/top" || return 1
        alive=$(sed -n 's/^writer;//p' "$state/top")
        if [ "$alive" ]; then alive=$(date -u -d "$alive" +%s); fi
    fi
    if [ "$batch" ] || grep -q '^journal/' "$state/top"; then
        last_entry "$here" "$batch" >"$state/last" || return 1
        read -r batch _ alive _ <"$state/last" || true
    fi
    echo "$batch" >"$state/batch.$1"
    if [ "${alive:-0}" -gt "$born" ] 2>/dev/null; then
        if [ ! -f "$state/rival.$1" ] && [ "$alive" -gt "$(($(date +%s) - 86400))" ]; then
            log_line WARNING "another cluster has written to the store, as the lineage $1"
        fi
        echo "$alive $1" >"$state/rival.$1"
    fi
    second_writer=$(cat "$state"/rival.* 2>/dev/null | sort -n | tail -n 1)
    if [ "$second_writer" ]; then write_status rival "$second_writer"; else rm -f "$repository/offsite.rival"; fi
)
