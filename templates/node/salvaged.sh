# --- A crashed primary whose WAL ends where the new primary's timeline begins, as after a complete salvage.
# It needs no pg_rewind and no checkpoint of the primary: only recovery that writes no WAL, which crash recovery would.
#
# pg_rewind undoes changes that the new primary does not have. Skipping it is safe if these data have no such change:
#
# 1. All WAL of this node is also the primary's. Its timeline is an ancestor of the primary's, with the same history, and
#    its last complete record ends exactly at the fork. No valid record follows: that would be a sign of damage, not of
#    the end. (crashed_at_fork)
# 2. No data page is ahead of that WAL, because PostgreSQL flushes a record before it writes the page that the record
#    changes. As crash recovery does, this trusts the disk to keep what was flushed.
# 3. Files and folders do not follow that rule: they may be created before their record is flushed. So a cluster with
#    tablespaces is left to pg_rewind (crashed_at_fork), and so is a node with a file whose name the new primary could
#    give to another table (has_unlogged_file_names).
# 4. The replay adds no WAL. It is archive recovery of this node's own timeline, which shuts down at its target and is
#    never promoted. Crash recovery would write a checkpoint at the fork, and so diverge. (replay_to_fork)
# 5. The replay has reached the fork: the control file says so, not an exit code. The data are then those of a standby
#    that has replayed up to the fork. (is_replayed_to_fork)
# 6. The bytes after the fork are at most an incomplete record, which no client has seen committed. Only its first
#    8 bytes are erased, and only after all checks have passed. (erase_record_at_fork)
#
# If a check fails, prepare_to_follow in rewind.sh goes on with pg_rewind: a replay changes the data only as crash
# recovery would. If the script is killed, the marker "rejoin", written before the replay, keeps the node from starting
# as a primary. The file $replaying keeps the next start from taking the data for a standby's, or for cleanly shut
# down, so all checks run again.
#
# The functions share global variables, and must be called in the order of prepare_to_follow. They read:
#
#   mine                        this node's timeline (role.sh)
#   primary, primary_timeline   the new primary (peers.sh)
#   spaces, spaces_here         the tablespaces of the primary (tablespaces.sh), and of this node (role.sh)
#   marker, replaying           the fence marker (fence.sh), and the name of the file above (lib.sh)
#
# They set, themselves or through the functions that they call:
#
#   crashed_at_fork   history, fork, own (timelines.sh); size, to, damaged and the others of list_segments (wal.sh);
#                       last_record. The later functions read history, fork, size and last_record.
#   replay_to_fork    result, the server's output, which is_replayed_to_fork reads; seal (fence.sh)
#
# at, near, target, why, next_oid, since, begun, newest and reserved are temporary.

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
