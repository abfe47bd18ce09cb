# --- WAL. copy_wal uploads what a restore to the present needs: the files from the segment first_needed on. copy_backups
# uploads the older and the abandoned ones, so that they delay no commit.

find_first_needed() {  # the start of the store's newest backup; without one, of the repository's
    refresh_listing backups || return 1
    newest=$(newest_stored_backup)
    first_needed=0
    if read_info "${newest:-$(newest_usable_backup)}"; then first_needed=$(segment_of "$timeline" "$start"); fi
}

read_segment_size() {
    size=$(grep -soE '^[1-9][0-9]{6,9}' "$repository/segment_size" | head -n 1)
    size=${size:-16777216}
}

segment_of() {  # timeline, LSN
    read_segment_size
    segment_name "$1" "$(position "$2")"
}

local_wal() {  # conditions of find: prints the names without compression, the oldest first
    find "$repository/wal" -maxdepth 1 -type f "$@" |
        sed -nE 's,.*/([0-9A-F]{24}([.]partial)?|[0-9A-F]{8}[.]history)([.]zst|[.]gz)?$,\1,p' | sort -u
}

without_stored() {  # prints the names of the input that the store does not have in any form
    { stored_files wal; cat; } | awk 'sub(/[.](gz|zst)$/, "") { known[$0] = 1; next } !($0 in known)'
}

copy_wal() {
    copied_until=$(date +%s)
    read_archived
    set -- "$repository/wal" "$repository"/wal/*.partial "$state/stored.wal" "$state"/sent.*
    if ! { refresh_listing wal && unless_unchanged find_new_wal "$@" && upload_new_wal; }; then
        # shellcheck disable=SC2034 # see unless_unchanged
        seen_by_find_new_wal=
        rm -f "$state/announced" "$state/unchanged"  # the next attempt has to write, even if no WAL is new
        return 1
    fi
    echo "$segment $copied_until" >"$state/copied"
    if [ "$last_here" != "$reached" ]; then reached=$last_here && echo "$reached" >"$state/reached" && : >"$state/unreviewed"; fi
    review_line
}

read_archived() {  # sets archived: the timeline and the LSN up to which the repository has all of the primary's WAL; archived_at: when
    archived='' archived_at=''
    if [ -f "$repository/current" ] && [ ! -L "$repository/current" ]; then read -r archived_at archived <"$repository/current" || true; fi
    case $archived in *[!0-9A-F/\ ]*) archived= ;; esac
    case $archived_at in *[!0-9.]*) archived_at= ;; esac
}

find_new_wal() {  # sets segment, the partial one, and offset, of its new bytes; lists the other new files in $state/wal.due
    for _ in 1 2 3; do  # the segment may be completed meanwhile
        local_wal -size +0 >"$state/wal.here"
        last_here=$(grep -v history "$state/wal.here" | tail -n 1) offset=''
        case $last_here in *.partial) segment=${last_here%.partial} ;; *) segment= ;; esac
        : >"$state/partial"
        if [ ! -f "$repository/wal/$segment.partial" ] && [ -f "$repository/wal/$segment.partial.gz" ]; then segment=''; fi
        if [ -z "$segment" ] || find_new_bytes "$repository/wal/$segment.partial" 2>/dev/null; then
            list_due_wal
            return
        fi
    done
    echo "ERROR : $repository/wal/$segment.partial cannot be read" >&2
    return 1
}

find_new_bytes() {  # the partial segment; that of an idle cluster is not read again
    changed=$(stat -c '%n %y' "$1") || return 1
    if [ "$changed" = "$(cat "$state/unchanged")" ]; then return; fi
    read_partial "$1" || return 1
    offset=$(first_new_byte "$segment")
    if [ -z "$offset" ] && ! is_recent "$1" 1; then echo "$changed" >"$state/unchanged"; fi
}

list_due_wal() {
    awk -v first="$first_needed" -v partial="$segment.partial" '(/history/ || $0 "" >= first "") && $0 != partial' "$state/wal.here" |
        without_stored >"$state/wal.due"
}

upload_new_wal() {
    if [ -s "$state/wal.due" ] || [ -f "$repository/offsite.aside" ] || [ -f "$repository/offsite.going" ]; then
        verify_line && write_entry && list_wal_within_budget && withdraw_lost_wal && find_new_wal || return 1
        left=$(wc -l <"$state/wal.due")
        while read -r name; do
            upload_wal "$name" "$state/wal.new" || return 1
            left=$((left - 1))
            if [ "$((left % 20))" -eq 19 ]; then write_status failed-copy_changes "$failing $left WAL files are left to copy"; fi
        done <"$state/wal.due"
    elif [ -z "$offset" ] && is_recent "$state/announced" 60 && [ "$entries" -lt "$batch_size" ] && [ ! -f "$repository/offsite.restored" ]; then
        return
    fi
    verify_line && write_piece "$segment" "$offset" || return 1
    if [ -f "$state/sent.$segment" ]; then withdraw_partial "$segment"; fi
}

# A new segment builds on the earlier ones. A listing takes a request for each 1,000 objects, and gets ten requests an hour.
list_wal_within_budget() {
    if [ "$((copied_until / 3600))" != "${budget_hour:-}" ]; then budget_hour=$((copied_until / 3600)) budget=10; fi
    if [ "$budget" -le 0 ]; then return; fi
    list_again wal && budget=$((budget - 1 - $(wc -l <"$state/stored.wal") / 1000))
}

upload_wal() {  # a name without compression, a temporary file; the WAL may be compressed or moved to abandoned/ meanwhile
    file=$repository/wal/$1
    for form in .zst .gz '' .zst .gz; do
        if [ "$form" ]; then cp "$file$form" "$2"; else gzip -1 -c "$file" >"$2"; fi 2>/dev/null || continue
        store_file "$2" wal "$1${form:-.gz}" && withdraw_partial "$1"
        return
    done
    if [ -e "$file" ] || [ -e "$file.zst" ] || [ -e "$file.gz" ]; then
        echo "ERROR : $file cannot be read" >&2
        return 1
    fi
}

withdraw_partial() {  # a segment of which the store has got more than wal/ has in a partial file, as before format 10
    if grep -q "^$1[.]partial" "$state/stored.wal"; then stored_files wal | grep -xF "$1.partial.gz" | withdraw wal; fi
}

# A primary that has lost WAL writes other WAL under the same names. backup.sh lists what it has moved to abandoned/.
withdraw_lost_wal() {
    going=$repository/offsite.going
    if [ ! -f "$going" ]; then
        if [ ! -f "$repository/offsite.aside" ]; then return; fi
        mv "$repository/offsite.aside" "$going"
        sleep 1  # let a concurrent append finish
    fi
    { local_wal | grep -v history | sed 's/^/here /'; sed 's/^/moved /' "$going"; stored_files wal | sort -r | sed 's/^/stored /'; } | awk '
        { segment = substr($2, 1, 24) }
        $1 == "here" { here[segment] = 1; timeline = substr($2, 1, 8) }
        $1 == "moved" && timeline != "" && (segment in here || substr($2, 1, 8) "" >= timeline "") { lost[segment] = 1 }
        $1 == "stored" && segment in lost { print $2 }' | withdraw wal && rm -f "$going"
}

copy_old_wal() {  # the newest first, so that the stored WAL has no gap
    local_wal -size +0 | grep -v history | sed '${/partial/d;}' | awk -v first="$first_needed" '$0 "" < first ""' | without_stored | sort -r |
        while read -r name && [ ! -f "$state/lost" ]; do upload_wal "$name" "$state/wal.old" || exit 1; done
}

# Moves WAL to abandoned/ in the store, as backup.sh has done in the repository. A restore may still target that WAL.
copy_abandoned_wal() {
    find "$repository/abandoned" -type f -name '[0-9A-F]*' 2>/dev/null | sed -E 's/[.](zst|gz)$//' | sort -u >"$state/abandoned.here"
    if [ ! -s "$state/abandoned.here" ] || cmp -s "$state/abandoned.here" "$state/abandoned"; then return; fi
    upload_folder "$repository/abandoned" "${here}abandoned" --include '/*/[0-9A-F]*' || return 1
    { local_wal | grep -v history | sed 's/^/here /'; sed 's|.*/|moved |' "$state/abandoned.here"; stored_files wal | sed 's/^/stored /'; } | awk '
        { segment = substr($2, 1, 24) }
        $1 == "here" { here[segment] = 1; timeline = substr($2, 1, 8) }
        $1 == "moved" && !(segment in here) && substr($2, 1, 8) "" < timeline "" { moved[segment] = 1 }
        $1 == "stored" && segment in moved { print $2 }' | withdraw wal && mv "$state/abandoned.here" "$state/abandoned"
}
