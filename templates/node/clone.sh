# --- Clones of the primary, and data directories that replace the old one.

base_backup() {  # sets result to the program's output
    rm -rf "$side"
    captured "${bin}pg_basebackup" -D "$side" -S "$slot" -X stream -c fast -w --no-sync \
        -d "$(conninfo "$primary_host" "$primary_port" "$HAOP_REPLICATION_USER")"
}

# haop has made the copy from a backup, so that the primary is spared: it lacks only the last seconds.
take_copy() {
    decide clone "from $(cat "$PGDATA.restored/restored"); $primary is primary on timeline $primary_timeline"
    mv "$PGDATA.restored" "$side"
    rm "$side/restored"
    ensure_slot renew
    follow "$side"
    flush "$side"
}

make_clone() {
    refuse_outside_of_primary
    if [ -f "$PGDATA.restored/standby.signal" ]; then take_copy; return; fi
    decide clone "$primary is primary on timeline $primary_timeline"
    ensure_slot renew
    # A clone that was killed just before may take the slot after it was found inactive, until the primary notices.
    if ! base_backup && ! { [ "${result#*START_REPLICATION}" != "$result" ] && ensure_slot renew && base_backup; }; then
        rm -rf "$side"
        printf '%s\n' "$result"
        why=$(printf '%s\n' "$result" | sed -n 's/^pg_basebackup: error: //p' | head -n 1)
        refuse "the base backup from $primary failed (${why:-$result}); the incomplete copy was deleted"
    fi
    follow "$side"
    if ! settle; then
        rm -rf "$side"
        refuse "the base backup from $primary cannot be recovered (${result##*FATAL:  }); the copy was deleted"
    fi
    flush "$side"
}

# A standby records how far its files may have replayed: beyond the point where a new primary has left its timeline, it
# cannot follow. A server that begins with a base backup may never do that. Its checkpointer may look for the record
# before recovery has made one, and does not look again (PostgreSQL 15 to 18: UpdateMinRecoveryPoint). So the copy is
# recovered until it is consistent, by a server that nobody can reach.
settle() {
    sockets=$(mktemp -d)
    status=0
    captured "${bin}postgres" -D "$side" -c "config_file=$(config_of "$side")" \
        -c "hba_file=$HAOP_STACK/pg_hba.conf" -c listen_addresses= -c "unix_socket_directories=$sockets" \
        -c hot_standby=off -c primary_conninfo= -c primary_slot_name= -c recovery_target=immediate \
        -c recovery_target_action=shutdown -c logging_collector=off -c archive_mode=off || status=$?
    rm -rf "$sockets"
    return "$status"
}

clone() {
    make_clone
    mv "$side" "$PGDATA"
    rm -f "$fence"
    raise_settings "$PGDATA"
    if [ "$raised" ]; then decide follow "$primary on timeline $primary_timeline$raised_note"; fi
}

# The old data stay in place until the clone is complete. Then two renames replace them; the next start completes the
# renames if they are interrupted.
rebuild() {
    system=$(control "$PGDATA" 'Database system identifier')
    if [ -n "$system" ] && [ -f "$identity" ] && [ "$system" != "$(cat "$identity")" ]; then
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
        keep_wal "$(replayed_timeline)"
    else
        keep_wal "$(own_timeline)"
    fi
    trap - EXIT
    untouched=
    mv "$PGDATA" "$replaced"
    mv "$side" "$PGDATA"
    flush "$PGDATA"
    rm -f "$fence"
    rm -rf "$replaced"
    raise_settings "$PGDATA"
    decide rebuild "the clone has replaced the old data and follows $primary on timeline $primary_timeline$raised_note"
}

restore_marker() {
    if [ "$child" ]; then wait "$child" || true; fi
    rm -rf "$side"
    if [ "$before" ]; then mark "$before"; else rm -f "$fence"; flush "$PGDATA"; fi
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

take_restored() {
    if [ -d "$PGDATA.restored" ]; then
        if [ -e "$PGDATA" ]; then mv "$PGDATA" "$PGDATA.before-$(date -u +%Y%m%dT%H%M%SZ)"; fi
        mv "$PGDATA.restored" "$PGDATA"
        flush "$PGDATA"
    fi
    if [ -e "$PGDATA/restored" ]; then
        before=$(find "${PGDATA%/*}" -maxdepth 1 -name "${PGDATA##*/}.before-*" | sort | tail -n 1)
        decide restore "start as the primary, with the data of $(cat "$PGDATA/restored")${before:+; those of before are in $before}"
    else
        say WARNING 'the restored data are not there: start with the old ones'
    fi
    rm -f "$fence" "$PGDATA/restored"
    marker=''
}
