# --- The restore test. The service restores the newest backup in the repository's folder trial/, with a server that accepts
# no network connections, and deletes the copy. This proves that the backup can be restored.

try() {
    if [ "${1:-}" ] && ! is_time_to_try; then return; fi
    segment_size
    id=$(newest_restorable)
    if [ "${1:-}" ] && [ -z "$id" ]; then return; fi
    require_writer
    if [ -z "$id" ]; then refuse 'no backup can be restored to the present'; fi
    lower_priority
    if output=$(restore_for_test 2>&1); then
        echo "$id" | write_file "$repository/tried"
        rm -f "$repository/untried"
        log_line LOG "restored backup $id for a test"
        return
    fi
    why="backup $id: $(error_of "$output")"
    log_line ERROR "the test of $why"
    printf '%s\n' "$why" | write_file "$repository/untried"
    return 1
}

is_time_to_try() {  # in the night, when the schedule has just taken a backup
    [ "$HAOP_TRY" != 0 ] && [ "$(find "$repository/scheduled" -mmin -60 2>/dev/null)" ] &&
        [ -z "$(find "$repository/tried" -mmin "-$((HAOP_TRY / 60))" 2>/dev/null)" ] &&
        [ -z "$(find "$repository/untried" -mmin -600 2>/dev/null)" ]
}

restore_for_test() {
    read -r _ _ _ start end _ <"$backups/$id.info"
    # For each segment number the newest timeline. The segment that is being written is skipped, unless the backup ends in it.
    runs=$(numbered_segments | awk -v first="$(($(position "$start") / size))" -v last="$(($(position "$end") / size))" "$number_of"'
        $1 >= first { timeline[$1] = number(substr($2, 1, 8)); newest = $1; partial = $2 ~ /partial/ }
        END { for (at = first; at <= (partial && newest > last ? newest - 1 : newest); at++) printf "%s:%.0f:%.0f\n", timeline[at], at, at }')
    # Replay adds at most the size of the WAL. And the archive must not run out of space.
    read -r total free <<SPACE
$(df -Pk "$repository" | awk 'NR == 2 { print $2, $4 }')
SPACE
    needed=$(($(space_for "$id") + $(printf '%s\n' "$runs" | wc -l) * (size / 1024) + total / 20))
    if [ "$needed" -gt "$free" ]; then refuse "it needs $((needed / 1024)) MiB, and the disk has $((free / 1024)) MiB"; fi
    for _ in 1 2; do  # the last segment may have been copied while it was written
        # shellcheck disable=SC2086 # a word for each
        found=$(sh "$0" scan "$start" "$end" - - $runs) || return 1
        unsound=$(printf '%s\n' "$found" | sed -n 's/^damaged //p')
        if [ -z "$unsound" ]; then break; fi
    done
    if [ "$unsound" ]; then
        append "$repository/damaged" "$unsound"
        refuse "WAL segment $unsound is damaged"
    fi
    stop=$(printf '%s\n' "$found" | sed -n 's/^stop //p')
    timeline=$(newest_timeline)  # the copy is deleted, so it need not have the timeline of its last record
    status=0
    answer=$(HAOP_PLACE=$repository/trial/data HAOP_UNWATCHED=yes \
        sh "$0" recover "$id" "$timeline" "$stop" - "$timeline" audit postgres 'SELECT 1' 2>&1) || status=$?
    rm -rf "$repository/trial"
    printf '%s\n' "$answer"
    for part in $(printf '%s\n' "$answer" | sed -n 's/^damaged //p'); do
        echo 'a file differs from the manifest' | write_file "$backups/$part.unusable"
    done
    if [ "$status" -eq 0 ] && ! printf '%s\n' "$answer" | grep -qx whole; then refuse 'pg_amcheck found damage'; fi
    return "$status"
}
