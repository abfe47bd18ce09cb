# --- The other nodes: the search for the primary, and the replication slot on it.

# Whether every other receiver of a primary's WAL is connected. An archive that is down creates no slot on a new primary.
# shellcheck disable=SC2016 # the single quotes are those of SQL
all_receive="NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active AND slot_name <> '$slot')
    ${archive_slot:+AND EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '$archive_slot')}"

# Role, timeline and system identifier of a peer, whether it has this node's slot, whether it has tablespaces, the session's
# database and all_receive: each further login would take longer than all of this query. The control file has a new timeline only
# after the next checkpoint. So a primary's timeline is read from the name of its WAL file, a standby's also from the
# names of the files it received.
peer_query="SELECT CASE WHEN pg_is_in_recovery() THEN 'standby' ELSE 'primary' END,
    CASE WHEN pg_is_in_recovery() THEN greatest(
        (SELECT min_recovery_end_timeline FROM pg_control_recovery()),
        (SELECT timeline_id FROM pg_control_checkpoint()),
        (SELECT received_tli FROM pg_stat_wal_receiver),
        (SELECT max(('x' || left(name, 8))::bit(32)::int) FROM pg_ls_waldir()
            WHERE name ~ '^[0-9A-F]{8}([.]history|[0-9A-F]{16})'))
    ELSE ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int END,
    (SELECT system_identifier FROM pg_control_system()),
    EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '$slot'),
    EXISTS (SELECT FROM pg_tablespace WHERE spcname NOT IN ('pg_default', 'pg_global')),
    $all_receive, current_database()"

# Whether a peer that runs as primary is fenced: it was started by mistake, and haop will stop it. With the same login
# it sets peer_history, the history file of the peer's timeline; empty if that could not be read.
is_fenced() {  # host, port, timeline
    peer_history=
    if answer=$(sql "$1" "$2" "$HAOP_REWIND_USER" "SELECT (pg_stat_file('$sealed', true)).size IS NOT NULL" \
        "$(history_query "$3")" 2>/dev/null); then peer_history=${answer#[tf]} peer_history=${peer_history#?}; fi
    case $answer in t*) ;; *) false ;; esac
}

history_query() {  # timeline
    if [ "$1" -gt 1 ]; then printf "SELECT convert_from(pg_read_binary_file('pg_wal/%08X.history'), 'UTF8')" "$1"; fi
}

# Sets primary (its name, or empty), primary_host, primary_port, primary_database, primary_timeline, and highest, the highest timeline of
# all peers. Comparing numbers is enough: a higher timeline is a later promotion, and two primaries on one timeline are
# an error. Also sets primary_history (or empty), primary_has_slot, primary_has_spaces and primary_serves_all (t or f).
find_primary() {
    primary='' primary_timeline=0 highest=0
    while read -r name host port; do
        if [ -z "$name" ] || [ "$name" = "$HAOP_NODE" ]; then continue; fi
        answer=$(sql "$host" "$port" "$HAOP_MONITOR_USER" "$peer_query" 2>/dev/null) || continue
        read -r role timeline system has_slot has_spaces serves_all peer_database <<ANSWER
$answer
ANSWER
        if [ -s "$identity" ] && [ "$system" != "$(cat "$identity")" ]; then
            refuse "$name belongs to another cluster (system identifier $system)"
        fi
        if [ "$timeline" -gt "$highest" ]; then highest=$timeline; fi
        if [ "$role" != primary ]; then continue; fi
        if is_fenced "$host" "$port" "$timeline"; then
            log_line WARNING "ignore $name: it is fenced, but runs as primary"
            continue
        fi
        if [ -n "$primary" ] && [ "$timeline" -eq "$primary_timeline" ]; then
            refuse "$primary and $name are both primary on timeline $timeline"
        fi
        if [ "$timeline" -gt "$primary_timeline" ]; then
            primary=$name primary_host=$host primary_port=$port primary_timeline=$timeline
            primary_history=$peer_history primary_has_slot=$has_slot primary_has_spaces=$has_spaces
            primary_serves_all=$serves_all primary_database=$peer_database
        fi
    done <<NODES
$nodes
NODES
}

await_primary() {  # seconds
    tries=0
    while find_primary; [ -z "$primary" ]; do
        tries=$((tries + 1))
        if [ "$tries" -gt "$1" ]; then refuse "no primary answers"; fi
        sleep 1
    done
}

# Repeats a query: a busy primary may not answer a new connection within two seconds.
query_primary() {  # user, statement
    asked=0
    until sql "$primary_host" "$primary_port" "$1" "$2"; do
        asked=$((asked + 1))
        if [ "$asked" -ge 5 ]; then return 1; fi
        sleep 1
    done
}

slot_state() {  # wal_status of this node's slot, and whether it is active; nothing if there is no slot
    query_primary "$HAOP_MONITOR_USER" \
        "SELECT coalesce(wal_status, 'unreserved'), active FROM pg_replication_slots WHERE slot_name = '$slot'"
}

ensure_slot() {  # keep or renew: what to do with a slot that is lost
    if [ "$1" = keep ] && [ "$primary_has_slot" = t ]; then return; fi
    state=$(slot_state) || refuse "$primary stopped answering"
    tries=0
    # After a network failure the primary needs a while to notice that the standby is disconnected.
    while [ "$1" = renew ] && [ "${state#* }" = t ] && [ "$tries" -lt 15 ]; do
        tries=$((tries + 1))
        sleep 1
        state=$(slot_state)
    done
    state=${state% *}
    replication="$(conninfo "$primary_host" "$primary_port" "$HAOP_REPLICATION_USER") replication=true"
    if [ "$state" = lost ] && [ "$1" = renew ]; then
        "${bin}psql" -Xqw -d "$replication" -c "DROP_REPLICATION_SLOT $slot"
        state=
    fi
    if [ -z "$state" ]; then
        "${bin}psql" -XAtqw -d "$replication" -c "CREATE_REPLICATION_SLOT $slot PHYSICAL RESERVE_WAL" >/dev/null ||
            [ "$(slot_state)" ] || refuse "cannot create the replication slot $slot on $primary"  # haop may have created it meanwhile
    fi
}
