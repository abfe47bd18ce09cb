# --- Which backups there are. An ID is a time, and a clock may have been wrong, so the WAL gives their order.

# A line for each backup, the oldest first: ID PARENT TIMELINE START END KIB ENDED, "kept" or "-", and "yes" if it and its
# parents are undamaged and belong to the primary's history.
list_backups() {
    for folder in "$backups"/[0-9]*Z; do
        if [ ! -d "$folder" ] || [ ! -s "$folder.info" ]; then continue; fi
        read -r info <"$folder.info" || true
        if [ -e "$folder.keep" ]; then mark=kept; else mark=-; fi
        if [ -e "$folder.unusable" ] || [ -e "$folder.left" ]; then mark="$mark no"; else mark="$mark yes"; fi
        echo "$info $mark"
    done | awk "$position_of"' NF == 9 { printf "%010.0f%020.0f %s\n", $3, position($4), $0 }' | sort |
        awk '{ sub(/^[^ ]* /, ""); if ($2 != "-" && usable[$2] != "yes") $9 = "no"; usable[$1] = $9; print }'
}

backup_chain() {  # ID: the backup and its parents, the oldest first, each with its size in KiB
    list_backups | awk -v wanted="$1" '
        { chain[$1] = chain[$2] $1 " " $6 "\n" }
        END { printf "%s", chain[wanted] }'
}

restorable_backups() {  # the IDs of the full backups that can be recovered to the present
    segment_size
    begin=$(continuous_runs | awk 'END { print $1 }')
    list_backups | while read -r name parent _ start _ _ _ _ usable; do
        if [ "$usable $parent" = 'yes -' ] && [ "$begin" ] && [ "$(($(position "$start") / size))" -ge "$begin" ]; then echo "$name"; fi
    done
}

newest_restorable() {  # nothing if there is none; a backup that is dated in the future only if there is no other
    # A segment that is renamed meanwhile may be missing from one listing.
    { restorable_backups | grep . || restorable_backups; } | awk -v now="$(timestamp_ago 0)" '
        { last = $1 }
        $1 <= now && $1 > newest { newest = $1 }
        END { if (NR) print newest ? newest : last }'
}

newest_is_incremental() {
    has_incremental && list_backups | awk '$9 == "yes" { is_chain = $2 != "-" } END { exit !is_chain }'
}

has_incremental() {  # An idle service asks this twice a minute, so it starts no program.
    for info_file in "$backups"/[0-9]*Z.info; do
        info_parent=-
        { read -r _ info_parent _ <"$info_file"; } 2>/dev/null || true
        if [ "$info_parent" != - ]; then return 0; fi
    done
    return 1
}

is_in_future() { awk -v id="$1" -v now="$(timestamp_ago 0)" 'BEGIN { exit !(id > now) }'; }  # ID
