# --- Clones of the primary, and data directories that replace the old one.

base_backup() {  # sets result to the program's output
    rm -rf "$side"
    run_captured "${bin}pg_basebackup" -D "$side" -S "$slot" -X stream -c fast -w --no-sync \
        -d "$(conninfo "$primary_host" "$primary_port" "$HAOP_REPLICATION_USER")"
}

# Uses a copy that haop has restored from a backup, which spares the primary. The copy lacks only the last seconds.
clone_from_restored() {
    log_decision clone "from $(cat "$PGDATA.restored/restored"); $primary is primary on timeline $primary_timeline"
    mv "$PGDATA.restored" "$side"
    rm "$side/restored"
    ensure_slot renew
    follow "$side"
    flush "$side"
}

make_clone() {
    check_tablespaces_of_primary
    if [ -f "$PGDATA.restored/standby.signal" ]; then clone_from_restored; return; fi
    log_decision clone "$primary is primary on timeline $primary_timeline"
    ensure_slot renew
    # A clone that was killed just before may take the slot after it was found inactive, until the primary notices.
    if ! base_backup && ! { [ "${result#*START_REPLICATION}" != "$result" ] && ensure_slot renew && base_backup; }; then
        rm -rf "$side"
        printf '%s\n' "$result"
        why=$(printf '%s\n' "$result" | sed -n 's/^pg_basebackup: error: //p' | head -n 1)
        refuse "the base backup from $primary failed (${why:-$result}); the incomplete copy was deleted"
    fi
    follow "$side"
    if ! recover_to_consistency; then
        rm -rf "$side"
        refuse "the base backup from $primary cannot be recovered, so the copy was deleted: ${result##*FATAL:  }"
    fi
    flush "$side"
}

# A standby records its minimum recovery point: if that is beyond the fork of a new primary, the standby cannot follow.
# A server that starts from a base backup may never update that point. Its checkpointer may read the point before
# recovery has set it, and does not read it again (PostgreSQL 15 to 18: UpdateMinRecoveryPoint). So a server that
# accepts no connections recovers the copy until it is consistent.
recover_to_consistency() { recover_without_clients "$side" -c recovery_target=immediate; }

clone() {
    make_clone
    mv "$side" "$PGDATA"
    rm -f "$fence"
    raise_settings "$PGDATA"
    if [ "$raised" ]; then log_decision follow "$primary on timeline $primary_timeline$raised_note"; fi
}

# The old data stay in place until the clone is complete. Then two renames replace them; the next start completes the
# renames if they are interrupted.
rebuild() {
    system=$(control_value "$PGDATA" 'Database system identifier')
    if [ -n "$system" ] && [ -s "$identity" ] && [ "$system" != "$(cat "$identity")" ]; then
        refuse "$PGDATA belongs to another cluster (system identifier $system)"
    fi
    before=${marker#rebuild} before=${before# }
    untouched='; the old data are unchanged'
    trap restore_marker EXIT
    rm -rf "$side"
    await_primary 15
    make_clone
    if [ "$before" = rewinding ] || [ "$before" = stranded ]; then
        : # its WAL is already kept
    elif [ -f "$PGDATA/standby.signal" ]; then
        save_diverged_wal "$(replayed_timeline)"
    else
        save_diverged_wal "$(own_timeline)"
    fi
    trap - EXIT
    untouched=
    mv "$PGDATA" "$replaced"
    mv "$side" "$PGDATA"
    flush "$PGDATA"
    rm -f "$fence"
    rm -rf "$replaced"
    raise_settings "$PGDATA"
    log_decision rebuild "the clone has replaced the old data and follows $primary on timeline $primary_timeline$raised_note"
}

restore_marker() {
    if [ "$child" ]; then wait "$child" || true; fi
    rm -rf "$side"
    if [ "$before" ]; then write_marker "$before"; else rm -f "$fence"; flush "$PGDATA"; fi
}

complete_renames() {
    if [ ! -d "$replaced" ]; then return; fi
    if [ -e "$PGDATA" ]; then
        case $marker in rebuild*) rm -f "$fence"; marker='' ;; esac
        rm -rf "$replaced"
    elif [ -f "$side/standby.signal" ]; then
        mv "$side" "$PGDATA"
        flush "$PGDATA"
        complete_renames
    else
        mv "$replaced" "$PGDATA"
        flush "$PGDATA"
    fi
}

activate_restored() {
    if [ -d "$PGDATA.restored" ]; then
        if [ -e "$PGDATA" ]; then mv "$PGDATA" "$PGDATA.before-$(date -u +%Y%m%dT%H%M%SZ)"; fi
        mv "$PGDATA.restored" "$PGDATA"
        flush "$PGDATA"
    fi
    if [ -e "$PGDATA/restored" ]; then
        before=$(find "${PGDATA%/*}" -maxdepth 1 -name "${PGDATA##*/}.before-*" | sort | tail -n 1)
        log_decision restore "start as the primary, with the data of $(cat "$PGDATA/restored")${before:+; those of before are in $before}"
    else
        log_line WARNING 'the restored data are not there: start with the old ones'
    fi
    rm -f "$fence" "$PGDATA/restored"
    marker=''
}
