# --- Gaps in the archive. The file "gaps" has a line for each: when it was found (Unix time), the newest backup before it, the
# number of the first segment after it, and the last commit that this backup reaches (UTC), or "-" if that is not known.

# Records a gap between the newest usable full backup and the present, whatever has caused it.
record_gap() {
    if [ "$(newest_restorable)" ]; then return; fi
    read -r id _ _ start _ <<NEWEST || true
$(list_backups | grep '^[^ ]* - .* yes$' | tail -n 1)
NEWEST
    segment_size
    runs=$(continuous_runs)
    if [ -z "$id" ] || [ -z "$runs" ]; then return; fi
    resumes=$(printf '%s\n' "$runs" | awk 'END { print $1 }')
    if grep -qs "^[^ ]* $id $resumes " "$repository/gaps"; then return; fi
    commit=$(last_commit_of_run "$(($(position "$start") / size))")
    { tail -n 99 "$repository/gaps" 2>/dev/null || true; echo "$(now) $id $resumes ${commit:--}"; } | write_file "$repository/gaps"
    rm -f "$repository/failed"  # the schedule would wait after a backup that this gap has made fail
}

# Reads only the last segments of the run, because the new backup waits for it.
last_commit_of_run() {  # the number of its first segment
    last=$(printf '%s\n' "$runs" | awk -v first="$1" '$1 <= first + 0 && first <= $2 + 0 { print $2 }')
    if [ -z "$last" ]; then return; fi
    first=$((last - 15 > $1 ? last - 15 : $1))
    # shellcheck disable=SC2046 # a word for each
    sh "$0" scan "$(lsn_of "$((first * size))")" - - - $(numbered_segments | awk -v first="$first" -v last="$last" "$number_of"'
        { timeline[$1] = number(substr($2, 1, 8)) }
        END { for (at = first + 0; at <= last + 0; at++) printf "%s:%.0f:%.0f\n", timeline[sprintf("%.0f", at)], at, at }') 2>/dev/null |
        sed -n 's/^commit //p'
}
