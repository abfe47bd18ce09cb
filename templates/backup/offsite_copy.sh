# --- The service.

serve() {
    trap 'trap "" TERM; kill 0; exit 0' INT TERM
    while :; do
        repeat_each_minute choose_line
        repeat_each_minute copy_backups &
        repeat_each_minute copy_former &
        repeat_each_minute copy_configuration &
        repeat_each_minute copy_wal
        wait
        rm -f "$state"/lost "$state"/wal* "$state"/backups* "$state/partial"
    done &
    if [ "$in_container" ]; then await_repository; fi
    wait
}

# A container sees a disk that is mounted late only after a restart. Not while a command reads the store: that needs no disk.
await_repository() {
    until [ -d "$repository/wal" ]; do
        sleep 30 &
        wait "$!"
        if [ ! -d "$repository/wal" ] && ! grep -qsx rclone /proc/[0-9]*/comm; then exit_unmounted; fi
    done
}

repeat_each_minute() {  # a function; returns when the line is lost
    said='' failing=''
    until [ -f "$state/lost" ]; do
        begun=$(date +%s) pause=60
        if [ ! "$said" ]; then failing=$begun; fi
        if [ ! -f "$repository/system_identifier" ] || [ -f "$repository/fetching" ] || [ -f "$repository/switching" ]; then  # no repository yet
            pause=2
        elif "$1" 2>"$state/$1.errors"; then
            if [ "$said" ]; then log_line LOG "$1: works again"; fi
            said=
            if [ "$1" = copy_wal ]; then write_status copied "$begun" || true; fi
            rm -f "$repository/offsite.failed-$1"
            if [ "$1" = choose_line ]; then rm -f "$repository/offsite.failed-require_own_store"; return; fi
            if [ "$1" = copy_backups ] && [ -f "$state/soon" ]; then
                rm "$state/soon"
                pause=2
            fi
        else
            reason=$(rclone_error "$state/$1.errors")
            if [ "$reason" != "$said" ]; then log_line WARNING "$1: $reason"; fi
            said=$reason
            if [ "$(($(date +%s) - begun))" -gt 120 ]; then pause=600; fi  # do not retry a large upload every minute
            write_status "failed-$1" "$failing $said" || true
        fi
        while [ "$pause" -gt 0 ] && [ ! -f "$state/lost" ]; do
            sleep 2
            pause=$((pause - 2))
        done
    done
}

write_status() {  # a file suffix, a text: for `haop status`. Follows no symbolic link: the folder belongs to another user
    new=$repository/.offsite-$1
    rm -f "$new"
    (umask 022 && set -C && printf '%s\n' "$2" >"$new") && mv -fT "$new" "$repository/offsite.$1"
}

refresh_listing() {  # wal or backups: lists that folder of the store, every six hours
    if is_recent "$state/$1.seen" 360; then return; fi
    # A backup without its .info is not complete.
    list_store --files-only "$here$1" >"$state/$1.all" && awk '
        { found[$0] = 1 }
        END { for (name in found) if (name !~ /[.]tar[.]gz$/ || substr(name, 1, length(name) - 7) ".info" in found) print name }
    ' "$state/$1.all" >"$state/$1.new" && mv "$state/$1.new" "$state/$1" && touch "$state/$1.seen"
}

copy_wal() {
    refresh_listing wal || return 1
    find "$repository/wal" -maxdepth 1 -type f -size +0 -name '[0-9A-F]*' ! -name '*.partial*' ! -name '*.damaged' |
        sed -E 's|.*/||; s/[.](zst|gz)$//' | sort -u >"$state/wal.here"
    if [ -z "$(without_stored <"$state/wal.here")" ] && is_recent "$state/partial" 5 &&
        [ ! -f "$repository/offsite.restored" ] && [ ! -f "$repository/offsite.aside" ] && [ ! -f "$repository/offsite.going" ]; then return; fi
    verify_line && mirror_abandoned || return 1
    without_stored <"$state/wal.here" >"$state/wal.due"
    left=$(wc -l <"$state/wal.due")
    while read -r name; do
        upload_wal "$name" || return 1
        left=$((left - 1))
        if [ "$((left % 20))" -eq 19 ]; then write_status failed-copy_wal "$failing $left WAL files are left to copy"; fi
        rclone deletefile "${here}wal/$name.partial.gz" </dev/null 2>/dev/null || true
    done <"$state/wal.due"
    if ! is_recent "$state/partial" 5; then copy_partial && detect_other_writers; fi
}

without_stored() {  # prints the names of the input that the store does not have in any form
    awk -v list="$state/wal" 'BEGIN { while ((getline name < list) > 0) known[name] = 1 } !($0 ".gz" in known || $0 ".zst" in known)'
}

upload_wal() {  # a name without compression; the file may be compressed or moved to abandoned/ meanwhile
    file=$repository/wal/$1
    for form in .zst .gz '' .zst .gz; do
        if [ "$form" ]; then cp "$file$form" "$state/wal.file"; else gzip -1 -c "$file" >"$state/wal.file"; fi 2>/dev/null || continue
        upload "$state/wal.file" "${here}wal/$1${form:-.gz}" && echo "$1${form:-.gz}" >>"$state/wal"
        return
    done
    if [ -e "$file" ] || [ -e "$file.zst" ] || [ -e "$file.gz" ]; then
        echo "ERROR : $file cannot be read" >&2
        return 1
    fi
}

copy_partial() {  # the newest segment is still being written: every five minutes
    find "$repository/wal" -maxdepth 1 -name '0*.partial*' -size +0 -exec stat -c '%n %Y' {} + 2>/dev/null |
        sed 's|.*/||; s/[.]gz / /' >"$state/partial.new"
    while read -r name time; do
        if ! grep -qxF "$name $time" "$state/partial" 2>/dev/null; then upload_wal "$name" || return 1; fi
    done <"$state/partial.new"
    mv "$state/partial.new" "$state/partial"
}

# Moves WAL to abandoned/ in the store, as backup.sh has done in the repository. A restore may still target that WAL.
mirror_abandoned() {
    going=$repository/offsite.going
    if [ ! -f "$going" ] && [ -f "$repository/offsite.aside" ]; then
        mv "$repository/offsite.aside" "$going"
        sleep 1  # let a concurrent append finish
    fi
    if [ ! -f "$going" ] && [ -f "$state/wal.abandoned" ]; then return; fi
    if [ -d "$repository/abandoned" ]; then
        rclone copy "$repository/abandoned" "${here}abandoned" --include '/*/[0-9A-F]*' </dev/null || return 1
    fi
    : >"$state/wal.abandoned"
    sed -n 's|^\([0-9A-F]\{24\}\)[A-Za-z.]*$|\1|p' "$going" 2>/dev/null >"$state/wal.aside" || true
    while read -r segment; do
        grep "^$segment" "$state/wal" | sort -u | while read -r name; do
            rclone deletefile "${here}wal/$name" </dev/null || true  # the key may lack the permission to delete
        done
        sed -i "/^$segment/d" "$state/wal"
    done <"$state/wal.aside"
    rm -f "$going" "$state/partial"
}

# Every six hours, deletes the files that backup.sh has pruned, but none younger than HAOP_KEEP. So emptying the repository
# does not empty the store.
prune_store() {
    if [ -z "$HAOP_KEEP" ]; then return; fi
    if is_recent "$state/remove" 360; then return; fi
    : >"$state/remove"
    sed -n 's|^\([A-Za-z0-9./_]*\)$|/\1|p' "$repository/offsite.removed" 2>/dev/null | sed 's/[.]gz$/.{gz,zst}/' >"$state/removing"
    if [ -s "$state/removing" ]; then
        rclone delete "$here" --use-server-modtime --min-age "${HAOP_KEEP}s" --include-from "$state/removing" || return 1
    fi
    # The repository keeps abandoned WAL for twice HAOP_KEEP; longer if a kept backup needs it. The folder may not exist.
    find "$repository/abandoned" -type f 2>/dev/null | sed -n 's|.*/\([0-9A-F]\{24\}\)[^/]*$|\1*|p' >"$state/needed"
    rclone delete "${here}abandoned" --use-server-modtime --min-age "$((2 * HAOP_KEEP))s" --exclude-from "$state/needed" 2>/dev/null || true
}

# Without its WAL until the end, a backup cannot be restored. That WAL may be in a partial segment that was uploaded after the backup.
has_wal() {  # timeline, LSN, seconds since 1970
    size=$(tr -cd 0-9 <"$repository/segment_size")
    size=${size:-16777216}
    last=$(segment_name "$1" "$(position "$2")")
    grep -qsE "^${last}[.](gz|zst)\$" "$state/wal" ||
        { grep -qs "^${last}[.]partial" "$state/partial" && [ "$(stat -c %Y "$state/partial")" -gt "${3%.*}" ]; }
}

copy_metadata() {
    rclone copy "$repository" "$here" --max-depth 1 </dev/null \
        --include '/{README.txt,segment_size,points,undone,drilled,tried,unsound,suspect,version,ended,system_identifier}'
}

copy_backups() {
    if ! prune_store; then log_line WARNING 'what the schedule has removed here stays in the store: may the key delete?'; fi
    refresh_listing backups || return 1
    for info in "$repository"/backups/*.info; do
        id=${info##*/} id=${id%.info}
        case $id in *[!0-9TZ]*) continue ;; esac
        if [ -f "$info" ] && [ -d "$repository/backups/$id" ]; then copy_backup || return 1; fi
    done
    copy_metadata || return 1
    write_status backups "$(sed -n 's/[.]info$//p' "$state/backups" | sort | tail -n 1)"
}

copy_backup() {
    folder=$repository/backups/$id
    if grep -qs ' ends at ' "$folder.unusable"; then  # its WAL was lost; other damage affects only the local copy
        if grep -qxF "$id.info" "$state/backups"; then
            rclone deletefile "${here}backups/$id.info" && sed -i "/^${id}[.]info\$/d" "$state/backups" || return 1
        fi
        return
    fi
    for mark in keep left; do
        if [ -f "$folder.$mark" ] && ! grep -qxF "$id.$mark" "$state/backups"; then
            echo "$mark" >"$state/backups.mark"
            upload "$state/backups.mark" "${here}backups/$id.$mark" && echo "$id.$mark" >>"$state/backups" || return 1
        fi
    done
    if [ -f "$folder.unusable" ] || grep -qxF "$id.info" "$state/backups"; then return; fi
    read -r _ _ timeline _ end kib ended <<INFO
$(head -n 1 "$info" | tr -cd '0-9A-Z/. \n-')
INFO
    if ! grep -qxF -e "$id.tar.gz" -e "$id/" "$state/backups"; then
        log_line LOG "copy backup $id"
        if [ -f "$folder/PG_VERSION" ]; then upload_plain; else rclone copy "$folder" "${here}backups/$id" --max-depth 1; fi || return 1
        echo "$id/" >>"$state/backups"
    fi
    if [ ! -f "$folder.left" ] && ! has_wal "$timeline" "$end" "$ended"; then
        touch "$state/soon"
        return
    fi
    upload "$info" "${here}backups/$id.info" && echo "$id.info" >>"$state/backups" || return 1
    log_line LOG "copied backup $id"
}

upload_plain() {
    rm -f "$state/whole"
    # At most 10,000 parts.
    { tar -C "$repository/backups" -cz "$id" && touch "$state/whole"; } |
        rclone rcat --s3-chunk-size "$(awk -v kib="$kib" 'BEGIN { print int(kib / 1024 / 9000) + 16 }')M" "${here}backups/$id.tar.gz" || return 1
    if [ ! -f "$state/whole" ]; then
        echo "ERROR : backup $id cannot be read" >&2
        return 1
    fi
}
