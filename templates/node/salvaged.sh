# --- A crashed primary whose WAL ends where the new primary's timeline begins, as after a complete salvage.
# It needs no pg_rewind and no checkpoint of the primary: only recovery that writes no WAL, which crash recovery would.

log_rewind_needed() { log_line LOG "pg_rewind is needed: $1"; }

# Whether this node crashed as the primary, and its last record ends at the fork. Sets last_record, its LSN.
crashed_at_fork() {
    if [ "$mine" -ge "$primary_timeline" ] || [ -f "$PGDATA/standby.signal" ] || was_shut_down_cleanly; then return 1; fi
    if [ "$spaces$spaces_here" ]; then  # their folders are created and removed before the WAL is written
        log_rewind_needed 'the cluster has tablespaces'
        return 1
    fi
    read_history
    find_fork "$mine"
    if [ "$own" != " $mine " ]; then log_rewind_needed "timeline $mine is not in the history of $primary"; return 1; fi
    if ! list_segments; then log_rewind_needed "no segment here has WAL at the fork, $fork"; return 1; fi
    find_end
    if [ "$damaged" ]; then log_rewind_needed "the WAL is damaged at $damaged"; return 1; fi
    if [ "$(position "$to")" -ne "$(position "$fork")" ]; then
        log_rewind_needed "the WAL ends at $to, not at the fork, $fork"
        return 1
    fi
    # Reading a whole segment takes long. After a segment switch the pages before the segment have no records.
    at=$(position "$fork")
    for near in "$((at - 65536))" "$((at / size * size))"; do
        last_record=$(waldump "$mine" "$near" | sed -n '$s|^rmgr: [^:]*:[^:]*: *[0-9]*, lsn: \([0-9A-F/]*\),.*|\1|p')
        if [ "$last_record" ]; then return; fi
    done
    log_rewind_needed "the last record before the fork, $fork, cannot be read"
    false
}

# Replays this node's WAL without connections, so that its control file has the fork as the minimum recovery point. A
# standby that began with this replay would never update that point (see recover_to_consistency).
replay_to_fork() {
    # Without a minimum recovery point, PostgreSQL sets it at the end of the WAL, and exits because no record begins at
    # the target. With one, which remains until the first checkpoint after a promotion, it sets it at a shutdown.
    target=$last_record
    if [ "$(position "$(control_value "$PGDATA" 'Minimum recovery ending location')")" -eq 0 ]; then target=$fork; fi
    if [ "$marker" != rejoin ]; then write_marker rejoin; fi
    : >"$PGDATA/$replaying"
    : >"$PGDATA/recovery.signal"  # PostgreSQL flushes the data directory before it recovers
    lift_seal
    recover_without_clients "$PGDATA" -c restore_command=false -c "recovery_target_timeline=$mine" \
        -c "recovery_target_lsn=$target" -c recovery_target_inclusive=on || true  # see is_replayed_to_fork
    reseal
}

forget_replay() {
    if [ -e "$PGDATA/$replaying" ]; then rm -f "$PGDATA/recovery.signal" "$PGDATA/$replaying"; fi
}

# Whether the data can follow the primary after replay_to_fork, whose output is in result. The server's exit code does
# not tell: a replay that reaches the fork may end with an error.
is_replayed_to_fork() {
    if [ "$(position "$(control_value "$PGDATA" 'Minimum recovery ending location')")" -ne "$(position "$fork")" ]; then
        printf '%s\n' "$result"
        why=$(printf '%s\n' "$result" | sed -n 's/.*PANIC:  //p; s/.*FATAL:  //p' | head -n 1)
        log_rewind_needed "the replay of its own WAL did not reach the fork, $fork (${why:-its output is above})"
        return 1
    fi
    if has_unlogged_file_names; then log_rewind_needed 'a data file has a number that the WAL has not reserved'; return 1; fi
}

# A file may be written before its WAL. If its number is not among the OIDs that the WAL has reserved, the new primary
# gives the same name to another table.
has_unlogged_file_names() {
    next_oid=$(control_value "$PGDATA" "Latest checkpoint's NextOID")
    since=$(control_value "$PGDATA" "Latest checkpoint's REDO location")
    begun=$(fork_before "$mine")
    if [ "$(position "$since")" -lt "$(position "${begun:-0/0}")" ]; then since=$begun; fi
    newest=$(find "$PGDATA/base" "$PGDATA/global" | awk -F / '$NF + 0 > most { most = $NF + 0 } END { printf "%.0f", most }')
    if [ "$newest" -lt "$next_oid" ]; then return 1; fi
    reserved=$(waldump "$mine" "$(position "$since")" -r XLOG | sed -n 's/.* desc: NEXTOID \([0-9]*\).*/\1/p' | tail -n 1)
    [ "$newest" -ge "${reserved:-$next_oid}" ]
}

# Recovery would wait for the rest of a record that the crash has left incomplete.
erase_record_at_fork() {
    at=$(position "$fork")
    dd if=/dev/zero of="$PGDATA/pg_wal/$(segment_name "$mine" "$at")" bs=8 seek="$((at % size / 8))" count=1 conv=notrunc 2>/dev/null
}
