# --- The decision how to start, by the state of the data directory and of the other nodes.

check_identity() {
    if [ "$(cat "$PGDATA/PG_VERSION")" != "$major" ]; then
        refuse "$PGDATA has data of PostgreSQL $(cat "$PGDATA/PG_VERSION"); haop.toml says $major"
    fi
    system=$(control_value "$PGDATA" 'Database system identifier')
    if [ -z "$system" ]; then
        refuse "$PGDATA/global/pg_control is missing or unreadable; if another node is primary: haop rebuild $HAOP_NODE"
    elif [ ! -s "$identity" ]; then
        record_identity "$system"
    elif [ "$system" != "$(cat "$identity")" ]; then
        refuse "$PGDATA belongs to another cluster (system identifier $system)"
    fi
    # pg_controldata only warns of another format, and prints wrong values.
    format=$(($(od -A n -t u4 -j 8 -N 4 "$PGDATA/global/pg_control")))
    if [ "$format" -ne "$control_version" ]; then
        refuse "$PGDATA/global/pg_control has a format that haop does not know (version $format): it is damaged, or of a beta version"
    fi
}

prepare_empty() {
    if [ -d "$PGDATA" ] && [ -n "$(ls -A "$PGDATA")" ]; then
        refuse "$PGDATA has files, but is not a PostgreSQL data directory; move them to another folder"
    fi
    rm -rf "$side"
    if [ -d "$PGDATA" ]; then rmdir "$PGDATA"; fi
    find_primary
    if [ -z "$primary" ] && [ "$HAOP_NODE" = "$first" ] && [ ! -f "$identity" ] && [ "$link_role" = source ]; then
        initialise
        return
    fi
    if [ -z "$primary" ]; then await_primary 60; fi
    clone
}

# Whether this standby has newer WAL than the primary on the same timeline. Sets lost_after, the primary's end.
is_ahead() {
    lost_after=$(query_primary "$HAOP_MONITOR_USER" 'SELECT pg_current_wal_insert_lsn()') || refuse "$primary stopped answering"
    [ "$(position "$(control_value "$PGDATA" 'Minimum recovery ending location')")" -gt "$(position "$lost_after")" ]
}

prepare_standby() {
    if [ -z "$in_container" ]; then refuse_external_tablespaces "$HAOP_NODE" "$spaces_here"; fi
    mine=$(replayed_timeline)
    remove_unused_timelines
    if [ -z "$primary" ]; then
        raise_settings "$PGDATA"
        log_decision follow "the last known primary; no primary answers$raised_note"
        return
    fi
    if [ "$primary_timeline" -lt "$mine" ]; then
        if [ "$marker" = rejoin ]; then become_standby; return; fi
        refuse "$primary is primary on timeline $primary_timeline, but this standby is on timeline $mine: haop rejoin $HAOP_NODE"
    fi
    read_history
    fork=$(fork_of "$mine")
    if ! has_same_history "$mine" "$mine"; then fork=; fi
    if [ "$primary_timeline" -gt "$mine" ] || ! has_same_history "$mine" "$mine"; then
        needed=$(control_value "$PGDATA" 'Minimum recovery ending location')
        if [ -z "$fork" ] || [ "$(position "$needed")" -gt "$(position "$fork")" ]; then
            if [ "$marker" = rejoin ]; then become_standby; return; fi
            refuse "$primary left timeline $mine at ${fork:-an unknown point}, but this standby is at $needed: haop rejoin $HAOP_NODE"
        fi
        truncate_at_forks
    elif is_ahead; then
        if [ "$marker" != rejoin ]; then refuse "$primary has lost WAL after $lost_after that this standby has: haop rejoin $HAOP_NODE"; fi
        save_diverged_wal "$mine"
        mark_stranded "$primary has lost WAL after $lost_after that this standby has"
    fi
    ensure_slot keep
    remove_superseded_segments
    follow "$PGDATA"
    rm -f "$fence"
    raise_settings "$PGDATA"
    log_decision follow "$primary on timeline $primary_timeline$raised_note"
}

prepare_former_primary() {
    mine=$(own_timeline)
    if [ "$marker" = rejoin ]; then
        become_standby
    elif [ -n "$primary" ] && [ "$primary_timeline" -gt "$mine" ]; then
        become_standby
    elif [ -n "$primary" ]; then
        refuse "$primary is primary on timeline $primary_timeline, but this node was primary on timeline $mine; to discard its writes: haop rejoin $HAOP_NODE"
    elif [ "$highest" -gt "$mine" ]; then
        refuse "another node was promoted: a standby is on timeline $highest, this node was primary on timeline $mine: haop up"
    else
        fill_histories
        forget_replay
        rm -f "$fence"
        save_damaged_wal
        log_decision primary "timeline $mine, no other primary answers"
    fi
}

prepare_existing() {
    check_identity
    rm -rf "$side"
    undo_interrupted_promotion
    restore_settings "$PGDATA"
    spaces_here=$(own_tablespaces) || { printf '%s\n' "$spaces_here"; exit 78; }
    if [ "$marker" = rejoin ]; then
        await_primary 15
    elif [ "$link_role" = follower ]; then
        prepare_follower
        return
    else
        find_primary
    fi
    if [ -f "$PGDATA/standby.signal" ]; then prepare_standby; else prepare_former_primary; fi
}
