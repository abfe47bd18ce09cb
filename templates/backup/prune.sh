# --- Pruning expired backups and WAL.

# Prints each backup, the newest first, with its retention:
#   window   kept with all later WAL: the backups of the last HAOP_KEEP seconds and the last one before, so that any point
#            in that time can be restored; the HAOP_MINIMUM newest; while restore tests fail, the last that has passed one,
#            unless the disk is low; and their parents
#   alone    kept with only the WAL that makes it consistent: marked by an operator, or the last that has passed a drill or a
#            restore test, or a weekly or monthly one, or the parent of such a backup. An incremental one keeps
#            the WAL since its full backup, which is the only sound way to its state
#   doomed   expired
retention() {  # the output of periodic_backups
    tried=$(cat "$repository/tried" 2>/dev/null || true) fallback=''
    if ! disk_is_low; then fallback=$(held_backup); fi
    list_backups | awk -v since="$(timestamp_ago "$HAOP_KEEP")" -v now="$(timestamp_ago 0)" -v minimum="$HAOP_MINIMUM" \
        -v drilled="$(cat "$repository/drilled" 2>/dev/null)" -v tried="$tried" -v fallback="$fallback" \
        -v periodic="$(printf '%s' "$1" | tr '\n' ' ')" '
        { id[NR] = $1; parent[$1] = $2; usable[$1] = $9 == "yes" }
        { begins[$1] = $2 in begins ? begins[$2] : $4; wal[$1] = begins[$1] " " $5 }
        $8 == "kept" || $1 == drilled || $1 == tried || index(periodic, $1) { alone[$1] = 1 }
        END {
            # After a wrong clock: a backup that is dated in the future is as old as the next one, and none is older than
            # the one before it.
            for (at = NR; at; at--) date[at] = id[at] > now && at < NR ? date[at + 1] : id[at]
            for (at = 1; at <= NR; at++) {
                if (date[at] > since) has_begun = 1
                if (has_begun) window[id[at]] = 1; else if (usable[id[at]]) before = id[at]
            }
            window[before] = window[fallback] = 1
            for (at = NR; at && count < minimum; at--) if (usable[id[at]]) { window[id[at]] = 1; count++ }
            for (at = NR; at; at--) {
                if (window[id[at]]) window[parent[id[at]]] = 1; else if (alone[id[at]]) alone[parent[id[at]]] = 1
                print id[at], window[id[at]] ? "window" : alone[id[at]] ? "alone" : "doomed", wal[id[at]]
            }
        }'
}

disk_is_low() { disk_space "$repository" | awk '{ low = $1 < $2 / 10 } END { exit !low }'; }

prune_unattended() {  # HAOP_KEEP; only warnings reach the service's log
    HAOP_KEEP=$1 sh "$0" prune 2>&1 | grep ' WARNING: ' || true
}

# Prints HAOP_KEEP, extended so that a time without backups or checks counts as two days at most. It may be a jump of the
# clock, which would expire all backups at once. A backup from the offsite store has no record of its checks, so the schedule
# may explain the time after it.
keep_for_schedule() {
    if [ -z "$HAOP_KEEP" ]; then return; fi
    usual=0
    if [ "$HAOP_TIMES" ]; then usual=$((HAOP_FULL + 86400)); fi
    list_backups | while read -r name _ _ _ _ _ ended _; do
        if [ -f "$backups/$name.checks" ]; then echo "$ended"; cat "$backups/$name.checks"; else echo "$ended $usual"; fi
    done | sort -rn | awk -v now="$(date +%s)" -v keep="$HAOP_KEEP" -v most=172800 '
        BEGIN { later = now }
        $1 < later && now - later + most < keep { if (later - $1 > most && later - $1 > $2 + 0) keep += later - $1 - most; later = $1 }
        END { printf "%.0f\n", keep }'
}

expired_backups() { retention "$periodic" | awk '$2 == "doomed" { print $1 }'; }

# Prints "backup ID RETENTION END" for the backups of all histories, as the schedule's next prune would see them. The
# snapshots of the application's files expire by this.
print_retention() {
    echo "place $repository"
    if [ -z "$HAOP_KEEP" ]; then return; fi
    HAOP_KEEP=$(keep_for_schedule)
    retention_with_ends
    for history in $(former_histories); do use_history "former/$history"; retention_with_ends; done
}

retention_with_ends() {  # of one history
    periodic=$(cat "$repository/periodic" 2>/dev/null || true)  # a weekly backup has its later WAL until a prune lists it there
    { retention "$periodic"; list_backups; } | awk 'NF == 4 { fate[$1] = $2; next } { print "backup", $1, ($1 in fate ? fate[$1] : "window"), $7 }'
}

prune() {
    if [ -z "$HAOP_KEEP" ]; then return; fi
    if [ "$unmanaged" ] && ! is_examined_server 2>/dev/null; then
        refuse 'no backup expires unless the container runs with the data of these backups'
    fi
    if [ "${1:-}" = doomed ]; then periodic=$(periodic_backups); expired_backups; expired_in_histories; return; fi
    require_writer
    lock_backups || refuse 'another backup is running, or backups are being removed'
    exec 8<"$backups"
    if type flock >/dev/null 2>&1 && ! flock -n 8; then refuse 'a restore is reading the backups'; fi
    held=$(held_backup)
    periodic=$(periodic_backups)
    remove_expired
    if [ "$held" ] && tests_fail && [ -z "$(held_backup)" ]; then
        log_line WARNING "the disk is low: removed expired WAL after backup $held, the last that passed a restore test; that backup stays" >&2
    fi
    prune_histories
}

remove_expired() {  # of one history; prints the IDs of the removed backups
    fates=$(retention "$periodic")
    printf '%s\n' "$fates" | while read -r id fate _; do  # the newest first, so a backup is deleted before its parent
        if [ "$fate" != doomed ]; then continue; fi
        mv "$backups/$id" "$backups/.$id"
        rm -rf "$backups/$id".* "$backups/.$id"
        for name in .info .left .keep .tar.gz /base.tar.gz /backup_manifest /checksums; do notify_offsite removed "backups/$id$name"; done
        echo "$id"
    done
    prune_wal
    oldest=$(printf '%s\n' "$fates" | awk '$2 == "window" { print $1 }' | sort | head -n 1)
    names_before "$oldest" | while read -r file; do rm -f "$file"; done
    if [ -f "$repository/points" ]; then
        awk -v since="$(list_backups | awk -v oldest="$oldest" '$1 == oldest { print $7 }')" \
            '$2 >= since + 0' "$repository/points" | write_file "$repository/points" || true
    fi
    if [ -f "$repository/offsite.removed" ]; then shorten_removed | write_file "$repository/offsite.removed" || true; fi
    prune_abandoned
    report_periodic
}

# The store deletes only what offsite.removed names. So an older name stays for as long as the store lists that backup or segment.
shorten_removed() {
    { sed 's/^/stored /' "$repository/offsite.stored" 2>/dev/null || true; cat "$repository/offsite.removed"; } |
        awk -v old="$(($(wc -l <"$repository/offsite.removed") - 20000))" '
            function stem(name) { sub(/[.\/].*/, "", name); return name }
            $1 == "stored" { stored[stem($3)] = 1; next }
            ++count > old + 0 || stem(substr($0, index($0, "/") + 1)) in stored'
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
