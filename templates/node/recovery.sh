# --- Crash recovery, and interrupted promotions.

# A primary that is stopped during crash recovery is "shut down in recovery", like a standby. But it has no minimum
# recovery position, or, until the first checkpoint after its promotion, one on a newer timeline. A standby that was
# stopped in the middle of a promotion may have the latter, too; it has begun a segment of a still newer timeline.
is_half_recovered() {
    if [ -f "$PGDATA/standby.signal" ] || [ "$(control_value "$PGDATA" 'Database cluster state')" != 'shut down in recovery' ]; then
        return 1
    fi
    reached=$(control_value "$PGDATA" "Min recovery ending loc's timeline")
    if [ "$reached" -eq 0 ]; then return; fi
    begun=$(find "$PGDATA/pg_wal/" -maxdepth 1 | sed -n 's|.*/\([0-9A-F]\{8\}\)[0-9A-F]\{16\}$|\1|p' | sort | tail -n 1)
    [ "$reached" -gt "$(control_value "$PGDATA" "Latest checkpoint's TimeLineID")" ] && [ "$((0x${begun:-0}))" -le "$reached" ]
}

was_shut_down_cleanly() {
    if [ -e "$PGDATA/$replaying" ] || is_half_recovered; then return 1; fi
    case $(control_value "$PGDATA" 'Database cluster state') in 'shut down' | 'shut down in recovery') ;; *) false ;; esac
}

run_crash_recovery() {  # options: starts a single-user server, which recovers and exits
    run_captured "${bin}postgres" --single -D "$PGDATA" -c "config_file=$(config_of "$PGDATA")" "$@" template0 </dev/null
}

recover_without_clients() {  # data directory, options that set a recovery target: the server exits there
    sockets=$(mktemp -d) recovering=$1
    shift
    status=0
    run_captured "${bin}postgres" -D "$recovering" -c "config_file=$(config_of "$recovering")" \
        -c "hba_file=$HAOP_STACK/pg_hba.conf" -c listen_addresses= -c "unix_socket_directories=$sockets" \
        -c hot_standby=off -c primary_conninfo= -c primary_slot_name= -c recovery_min_apply_delay=0 \
        -c recovery_target_action=shutdown -c logging_collector=off -c archive_mode=off \
        -c update_process_title=on "$@" || status=$?
    rm -rf "$sockets"
    return "$status"
}

# pg_rewind needs a server that was shut down cleanly, and its WAL since the last checkpoint before the fork. The
# checkpoints of crash recovery would remove that WAL. It is on the disk already, so keeping it takes no more space.
recover() {
    if was_shut_down_cleanly; then return; fi
    rm -f "$PGDATA/standby.signal" "$PGDATA/recovery.signal"  # a single-user server refuses to be a standby
    if run_crash_recovery -c wal_keep_size=1TB; then
        require_wal_to_fork
        forget_replay
        note_recovery_as_saved
        return
    fi
    printf '%s\n' "$result"
    case $result in *'No space left'*) refuse "crash recovery failed: No space left on device" ;; esac
    mark_stranded "crash recovery failed (${result##*FATAL:  })"
}

# Crash recovery ends at damaged WAL. Before the fork, pg_rewind would take its checkpoint for WAL of the primary.
require_wal_to_fork() {
    ended=$(control_value "$PGDATA" 'Latest checkpoint location')
    if [ "$(position "$ended")" -lt "$(position "${fork:-0/0}")" ]; then
        mark_stranded "its WAL is damaged or missing from $ended to $fork"
    fi
}

# During a promotion, PostgreSQL deletes standby.signal before it starts the new timeline. If it is killed in between,
# it would start as the primary of the old timeline. It has accepted no writes yet, so it becomes a standby again.
undo_interrupted_promotion() {
    if [ -f "$PGDATA/standby.signal" ] || [ -f "$PGDATA/recovery.signal" ] || [ -f "$PGDATA/backup_label" ]; then return; fi
    case $(control_value "$PGDATA" 'Database cluster state') in 'in archive recovery' | 'shut down in recovery') ;; *) return ;; esac
    if [ -e "$PGDATA/$replaying" ] || is_half_recovered; then return; fi
    : >"$PGDATA/standby.signal"
    flush "$PGDATA"
    log_line LOG 'the promotion was interrupted: this node is still a standby'
}
