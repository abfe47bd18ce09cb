# --- A crashed primary whose WAL ends where the new primary's timeline begins, as after a complete salvage.
# It needs no pg_rewind and no checkpoint of the primary: only recovery that writes no WAL, which crash recovery would.

# Whether this node crashed as the primary, and its last record ends at the fork. Sets last_record, its LSN.
crashed_at_fork() {
    if [ "$mine" -ge "$primary_timeline" ] || [ -f "$PGDATA/standby.signal" ] || was_shut_down_cleanly; then return 1; fi
    if [ "$spaces$spaces_here" ]; then return 1; fi  # their folders are created and removed before the WAL is written
    read_history
    find_fork "$mine"
    if [ "$own" != " $mine " ] || ! list_segments; then return 1; fi
    find_end
    if [ "$damaged" ] || [ "$(position "$to")" -ne "$(position "$fork")" ]; then return 1; fi
    # Reading a whole segment takes long. After a segment switch the pages before the segment have no records.
    at=$(position "$fork")
    for near in "$((at - 65536))" "$((at / size * size))"; do
        last_record=$(waldump "$mine" "$near" | sed -n '$s|^rmgr: [^:]*:[^:]*: *[0-9]*, lsn: \([0-9A-F/]*\),.*|\1|p')
        if [ "$last_record" ]; then return; fi
    done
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
        -c "recovery_target_lsn=$target" -c recovery_target_inclusive=on || true
    reseal
}

forget_replay() {
    if [ -e "$PGDATA/$replaying" ]; then rm -f "$PGDATA/recovery.signal" "$PGDATA/$replaying"; fi
}

has_reached_fork() {
    [ "$(position "$(control_value "$PGDATA" 'Minimum recovery ending location')")" -eq "$(position "$fork")" ]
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
