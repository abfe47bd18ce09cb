# --- For the drill. These commands only read the store, and keep no object on the disk.

# Prints the segment of the newest piece of a line's journal, and the offset after its last byte that is not zero.
reached() {  # a line's name
    use_line "$1"
    list_newest_batch "$here" >"$state/journal" 2>"$state/errors" || refuse_unreadable
    piece=$(sed -n 's/^\([^ ]*[.]gz\) .*/\1/p' "$state/journal" | tail -n 1)
    if [ -z "$piece" ]; then return; fi
    rclone cat "${here}journal/$piece" </dev/null >"$state/piece" 2>"$state/errors" || refuse_unreadable
    gzip -dc <"$state/piece" >"$state/bytes" || return 0  # the service has just removed it
    length=$(stat -c %s "$state/bytes")
    tail -c 8192 "$state/bytes" | od -An -v -tu1 | awk -v piece="$piece" -v before="$((length > 8192 ? length - 8192 : 0))" '
        { for (at = 1; at <= NF; at++) { count++; if ($at != 0) last = count } }
        END { split(piece, field, "-"); printf "%s %.0f\n", field[5], field[6] + before + last }'
}

# Reads the objects that `fetch` would copy, and prints their bytes. Decryption authenticates each block; a backup's files are also
# compared with the checksums from before their upload.
verify() {  # line, the name of a segment, IDs
    each=$1 from=$2
    shift 2
    find_objects
    missing_objects first " $* " >"$state/needed"
    for id in "$@"; do verify_backup "${prefix}backups/$id"; done
    awk -v list="$state/pieces" '
        $2 ~ /\/$/ { while ((getline piece <list) > 0) if (index(piece, $2) == 1) { split(piece, field, " "); print field[2] }; close(list); next }
        $1 !~ /backups\/[^\/]*\/(base[.]tar[.]|backup_manifest)/ { print $2 }' "$state/needed" | sort -u >"$state/sources"
    rclone hashsum crc32 closed: --download --files-from-raw "$state/sources" </dev/null >"$state/read" 2>"$state/errors" || refuse_unreadable
    # A cluster that still runs replaces its journal and its small files.
    if unread=$(sed 's/^[^ ]*  //' "$state/read" | sort | comm -13 - "$state/sources" | grep -E '(^|/)(wal|backups)/' | grep -vE '[.](keep|left)'); then
        refuse "the offsite store lists $(echo "$unread" | head -n 1), and does not give it"
    fi
    awk '{ sum += $3 } END { printf "%.0f\n", sum }' "$state/needed"
}

verify_backup() {  # its path in the store
    if grep -q "^$1[.]tar[.]gz " "$state/needed"; then return; fi  # a plain data directory has no file of checksums
    stream_object "$1/checksums" >"$state/checksums"
    if [ ! -s "$state/checksums" ]; then refuse "backup ${1##*/} is damaged: it has no checksums"; fi
    while read -r sum bytes file; do
        rm -f "$state/streamed"
        found=$({ stream_object "$1/$file" && : >"$state/streamed"; } | cksum)
        if [ ! -f "$state/streamed" ]; then exit 78; fi
        if [ "$found" != "$sum $bytes" ]; then refuse "backup ${1##*/} is damaged: $file differs from its checksum"; fi
    done <"$state/checksums"
}

stream_object() {  # its name in $state/needed
    object=$(awk -v name="$1" '$1 == name { print $2 }' "$state/needed")
    if [ -z "$object" ]; then refuse "the offsite store lacks $1"; fi
    echo "$object" >"$state/source"
    rclone cat closed: --files-from-raw "$state/source" </dev/null 2>"$state/errors" || refuse_unreadable
}
