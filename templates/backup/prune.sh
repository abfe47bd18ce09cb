# --- Pruning expired backups and WAL.

# Prints each backup, the newest first, with its retention:
#   window   kept with all later WAL: the backups of the last HAOP_KEEP seconds and the last one before, so that any point
#            in that time can be restored; the HAOP_MINIMUM newest; and their parents
#   alone    kept with only the WAL that makes it consistent: marked by an operator, or the last that a drill has restored,
#            or the parent of such a backup
#   doomed   expired
retention() {
    list_backups | awk -v since="$(timestamp_ago "$HAOP_KEEP")" -v minimum="$HAOP_MINIMUM" -v drilled="$(cat "$repository/drilled" 2>/dev/null)" '
        { id[NR] = $1; parent[$1] = $2; usable[$1] = $9 == "yes"; wal[$1] = $4 " " $5 }
        $1 > since { window[$1] = 1 }
        $8 == "kept" || $1 == drilled { alone[$1] = 1 }
        $1 <= since && $9 == "yes" { before = $1 }
        END {
            window[before] = 1
            for (at = NR; at && count < minimum; at--) if (usable[id[at]]) { window[id[at]] = 1; count++ }
            for (at = NR; at; at--) {
                if (window[id[at]]) window[parent[id[at]]] = 1; else if (alone[id[at]]) alone[parent[id[at]]] = 1
                print id[at], window[id[at]] ? "window" : alone[id[at]] ? "alone" : "doomed", wal[id[at]]
            }
        }'
}

expired_backups() { retention | awk '$2 == "doomed" { print $1 }'; }

prune() {
    if [ -z "$HAOP_KEEP" ]; then return; fi
    if [ "${1:-}" = doomed ]; then expired_backups; expired_histories; return; fi
    require_writer
    lock_backups || refuse 'another backup is running, or backups are being removed'
    exec 8<"$backups"
    if type flock >/dev/null 2>&1 && ! flock -n 8; then refuse 'a restore is reading the backups'; fi
    fates=$(retention)
    printf '%s\n' "$fates" | while read -r id fate _; do  # the newest first, so a backup is deleted before its parent
        if [ "$fate" != doomed ]; then continue; fi
        mv "$backups/$id" "$backups/.$id"
        rm -rf "$backups/$id".* "$backups/.$id"
        for name in .info .left .keep .tar.gz /base.tar.gz /backup_manifest /checksums; do notify_offsite removed "backups/$id$name"; done
        echo "$id"
    done
    prune_wal
    oldest=$(printf '%s\n' "$fates" | awk '$2 == "window" { id = $1 } END { print id }')
    names_before "$oldest" | while read -r file; do rm -f "$file"; done
    if [ -f "$repository/points" ]; then
        awk -v since="$(list_backups | awk -v oldest="$oldest" '$1 == oldest { print $7 }')" \
            '$2 >= since + 0' "$repository/points" | write_file "$repository/points" || true
    fi
    if [ -f "$repository/offsite.removed" ]; then tail -n 20000 "$repository/offsite.removed" | write_file "$repository/offsite.removed" || true; fi
    prune_abandoned
    prune_histories
}

prune_wal() {  # deletes WAL before the window, except the WAL of the backups marked "alone"
    segment_size
    { printf '%s\n' "$fates"; wal_files; } | awk -v size="$size" "$position_of"'
        $2 == "window" && (first == "" || position($3) < first) { first = position($3) }
        $2 == "alone" { from[++count] = position($3); until[count] = position($4) }
        NF == 1 && first != "" {
            begins = number(substr($1, 9, 8)) * 4294967296 + number(substr($1, 17, 8)) * size
            if (begins + size > first) next
            for (at = 1; at <= count; at++) if (begins + size > from[at] && begins <= until[at]) next
            print
        }' | while read -r name; do
        rm -f "$wal/$name"
        name=${name%.zst}
        notify_offsite removed "wal/${name%.gz}.gz"
    done
}

prune_abandoned() {  # except the WAL that a kept backup of an abandoned history needs
    needed=$(printf '%s\n' "$fates" | while read -r id fate begins ends; do
        if [ "$fate" != alone ] || [ ! -e "$backups/$id.left" ]; then continue; fi
        echo "$(segment_name 0 "$(position "$begins")") $(segment_name 0 "$(position "$ends")")"
    done)
    find "$repository/abandoned" -mindepth 1 -maxdepth 1 -mtime "+$((HAOP_KEEP / 86400))" 2>/dev/null | while read -r folder; do
        { printf '%s\n' "$needed"; find "$folder" -type f; } | awk -F / '
            !/^\// { if (split($0, range, " ")) { from[++count] = substr(range[1], 9); until[count] = substr(range[2], 9) }; next }
            { for (at = 1; at <= count; at++) if (substr($NF, 9, 16) "" >= from[at] && substr($NF, 9, 16) "" <= until[at]) next; print }' |
            while read -r file; do rm -f "$file"; done
        rmdir "$folder" 2>/dev/null || true
    done
}
