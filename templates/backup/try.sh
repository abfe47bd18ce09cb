# --- The restore test. The service restores the newest backup in the repository's folder trial/, with a server that accepts
# no network connections, and deletes the copy. This proves that the backup can be restored.

try() {
    if [ "${1:-}" ] && ! is_time_to_try; then return; fi
    id=$(newest_restorable)
    if [ "${1:-}" ] && [ -z "$id" ]; then return; fi
    while [ "${1:-}" ] && ! join_queue; do sleep 10; done
    require_writer
    if [ -z "$id" ]; then refuse 'no backup can be restored to the present'; fi
    lower_priority
    if output=$(restore_for_test 2>&1); then
        record_passed "$id"
        log_line LOG "restored backup $id for a test"
        return
    fi
    why="backup $id: $(error_of "$output")"
    log_line ERROR "the test of $why"
    printf '%s\n' "$why" | write_file "$repository/untried"
    return 1
}

record_passed() {  # ID
    if [ -s "$repository/unsound" ] || [ -s "$repository/suspect" ]; then
        suspect_backups | awk -v passed="$1" '$1 != passed' | write_file "$repository/suspect"
    fi
    echo "$1" | write_file "$repository/tried"
    # Emptied, because the offsite store would keep a file that is deleted here.
    if [ -s "$repository/unsound" ]; then write_file "$repository/unsound" </dev/null; fi
    rm -f "$repository/untried"
}

# Those of the file "suspect"; and after a test has found damage, its backup and all since the last that passed.
suspect_backups() {
    list_backups | awk -v tried="$(cat "$repository/tried" 2>/dev/null)" -v unsound="$(cat "$repository/unsound" 2>/dev/null)" \
        -v file="$repository/suspect" '
        BEGIN { while ((getline name <file) > 0) known[name] = 1 }
        { id[NR] = $1 }
        $1 == tried { passed = NR }
        END { for (at = 1; at <= NR; at++) if (known[id[at]] || id[at] == unsound || (unsound != "" && at > passed + 0)) print id[at] }'
}

drilled() { echo "$1" | write_file "$repository/drilled" && record_passed "$1"; }  # ID
unsound() { echo "$1" | write_file "$repository/unsound"; }  # ID

# A test that lacked space says nothing about the backups, and keeping more WAL for it would fill the disk.
tests_fail() {
    if [ -s "$repository/unsound" ]; then return; fi
    [ -s "$repository/untried" ] && [ "$HAOP_TRY" != 0 ] && [ "$HAOP_TIMES" ] &&
        ! grep -qE ' needs [0-9]+ MiB|the disk of .* is full|no room for|No space left' "$repository/untried"
}

held_backup() {  # while tests fail: the last backup that passed, or the full one of its chain, if all later WAL is there
    tests_fail || return 0
    restorable_backups | grep -xF -e "$(backup_chain "$(cat "$repository/tried" 2>/dev/null)" | sed 's/ .*//; q')" || true
}

is_time_to_try() {  # in the night, when the schedule has just taken a backup, or found that none is needed
    [ "$HAOP_TRY" != 0 ] && is_recent "$repository/scheduled" 60 &&
        { [ -s "$repository/unsound" ] || ! is_recent "$repository/tried" "$((HAOP_TRY / 60))" || has_tried_old_data; } &&
        ! is_recent "$repository/untried" 600
}

# A test finds only the damage that its backup has. So a new backup does not wait for HAOP_TRY after the test of an old one.
has_tried_old_data() {
    awk -v newest="$(newest_restorable)" -v since="$(timestamp_ago "$((HAOP_TRY - 3600))")" '
        { is_old = $1 != newest && $1 <= since } END { exit !is_old }' "$repository/tried"
}

# Reads the WAL from the start of the backup "id" on, and fails at a damaged segment, which it records. Sets runs, and found (see scan).
scan_since_backup() {
    segment_size
    read -r _ _ _ start end _ <"$backups/$id.info"
    # For each segment number the newest timeline. The segment that is being written is skipped, unless the backup ends in it.
    runs=$(numbered_segments | awk -v first="$(($(position "$start") / size))" -v last="$(($(position "$end") / size))" "$number_of"'
        $1 >= first { timeline[$1] = number(substr($2, 1, 8)); newest = $1; partial = $2 ~ /partial/ }
        END { for (at = first; at <= (partial && newest > last ? newest - 1 : newest); at++) printf "%s:%.0f:%.0f\n", timeline[at], at, at }')
    for _ in 1 2; do  # the last segment may have been copied while it was written
        # shellcheck disable=SC2086 # a word for each
        found=$(sh "$0" scan "$start" "$end" - - $runs) || return 1
        segment=$(printf '%s\n' "$found" | sed -n 's/^damaged //p')
        if [ -z "$segment" ]; then return; fi
    done
    append "$repository/damaged" "$segment"
    refuse "WAL segment $segment is damaged"
}

restore_for_test() {
    scan_since_backup || return 1
    # Replay adds at most the size of the WAL. And the archive must not run out of space.
    read -r free total <<SPACE
$(disk_space "$repository")
SPACE
    needed=$(($(space_for "$id") + $(printf '%s\n' "$runs" | wc -l) * (size / 1024) + total / 20))
    if [ "$needed" -gt "$free" ]; then refuse "it needs $((needed / 1024)) MiB, and the disk has $((free / 1024)) MiB"; fi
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
    if printf '%s\n' "$answer" | grep -qx damaged; then
        unsound "$id"
        refuse "$(printf '%s\n' "$answer" | sed -n 's/^haop: damage: //p' | head -n 1)"
    fi
    if [ "$status" -eq 0 ] && ! printf '%s\n' "$answer" | grep -qx whole; then refuse 'the copy was not checked'; fi
    return "$status"
}
