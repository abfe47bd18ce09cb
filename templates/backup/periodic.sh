# --- Weekly and monthly backups. Each prune derives them from the backups' times; the file "periodic" only reports them.

# Prints "ID weekly" and "ID monthly" for the newest HAOP_KEEP_WEEKLY and HAOP_KEEP_MONTHLY of them before the window, also
# in former histories. A week, from Monday in UTC, or a month is represented by the first of its best backups. Only periods
# with a backup count, so a backup expires when a later one takes its turn, and never because time has passed.
periodic_backups() {
    if [ -z "${HAOP_KEEP_WEEKLY:-}${HAOP_KEEP_MONTHLY:-}" ]; then return; fi
    {
        for name in $(former_histories); do echo "$(head -n 1 "$repository/former/$name/ended" 2>/dev/null) $name"; done |
            sort -n | while read -r entry; do
            use_history "former/${entry##* }"
            list_backups | awk -v since="$(timestamp_ago "$HAOP_KEEP")" '$1 > since { print $1, "window" }'
            ranked_backups
        done
        retention ''
        ranked_backups
    } | awk -v weeks="${HAOP_KEEP_WEEKLY:-0}" -v months="${HAOP_KEEP_MONTHLY:-0}" '
        function period(kind, name,  year, month, days) {
            if (kind == "monthly") return substr(name, 1, 6)
            year = substr(name, 1, 4) + 0; month = substr(name, 5, 2) + 0
            if (month < 3) { year--; month += 12 }  # so that a leap day is the last of its year
            days = year * 365 + int(year / 4) - int(year / 100) + int(year / 400) + int((153 * (month - 3) + 2) / 5)
            return int((days + substr(name, 7, 2) + 1) / 7)
        }
        function choose(kind, wanted,  at, key, best, all, sound) {
            for (at = 1; at <= count; at++) {
                key = period(kind, id[at])
                if (!(key in best) || rank[at] < rank[best[key]]) best[key] = at
            }
            for (at = count; at; at--) {
                if (best[period(kind, id[at])] != at || window[id[at]]) continue
                # A backup that may have damaged data does not take the turn of a sound one.
                if ((suspect[at] ? all : sound++) < wanted + 0) print id[at], kind
                all++
            }
        }
        $2 == "window" { window[$1] = 1 }
        $2 == "rank" { id[++count] = $1; suspect[count] = $3 + 0; rank[count] = $3 $4 $5 }
        END { choose("weekly", weeks); choose("monthly", months) }'
}

# Prints "ID rank SUSPECT ABANDONED INCREMENTAL", each 0 or 1, for the backups with intact files and parents, the oldest first.
ranked_backups() {
    {
        suspect_backups | sed 's/$/ suspect/'
        find "$backups" -maxdepth 1 -name '*.unusable' 2>/dev/null | sed 's|.*/||; s/[.]/ /'
        list_backups
    } | awk '
        NF == 2 { marked[$1, $2] = 1; next }
        !marked[$1, "unusable"] && ($2 == "-" || intact[$2]) {
            intact[$1] = 1
            print $1, "rank", marked[$1, "suspect"] + 0, ($9 != "yes"), ($2 != "-")
        }'
}

periodic_in() {  # the folder of a history: prints the lines of $periodic whose backups are there
    printf '%s\n' "$periodic" | while read -r id kind; do if [ -f "$1/backups/$id.info" ]; then echo "$id $kind"; fi; done
}

report_periodic() {  # the file is emptied and not deleted, because the offsite store would keep it
    if [ "$(periodic_in "$repository")" = "$(cat "$repository/periodic" 2>/dev/null)" ]; then return; fi
    periodic_in "$repository" | write_file "$repository/periodic" || true  # the disk may be full
    rm -f "$repository/offsite.finished"  # see thin_history
}
