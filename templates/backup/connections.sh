# --- Connections to the nodes.

slot=haop_archive

conninfo() {  # the kind of server, user; hosts and ports with spaces, or all; the name that the server sees
    printf 'host=%s port=%s' "$(echo "${3:-$HAOP_HOSTS}" | tr ' ' ,)" "$(echo "${4:-$HAOP_PORTS}" | tr ' ' ,)"
    printf ' target_session_attrs=%s user=%s passfile=%s' "$1" "$2" "$(quoted "$HAOP_SECRETS/passfile")"
    printf ' application_name=%s connect_timeout=2 tcp_user_timeout=5000' "${5:-haop_backup}"
    verified
}

any() { conninfo "$1" "$HAOP_REPLICATION_USER"; }  # the first node of a kind

send() {  # connection, a command of the replication protocol
    "${bin}psql" -XAtqw -F ' ' -d "$1 replication=true" -c "$2"
}

ask() { send "$(any read-write)" "$1"; }

query() {  # SQL, for the primary
    "${bin}psql" -XAtqw -F ' ' -c "$1" -d "$(conninfo read-write "$HAOP_MONITOR_USER") dbname=postgres"
}

history_of() {  # timeline: the text of its history file, from the primary
    if [ "$1" -eq 1 ]; then return; fi
    answer=$(ask "TIMELINE_HISTORY $1") || return 1
    printf '%s' "${answer#*.history }"
}

received() {  # the position until which WAL has arrived; nothing if none arrives. Once a second pg_receivewal reports it
    query "SELECT write_lsn FROM pg_stat_replication JOIN pg_replication_slots ON active_pid = pid WHERE slot_name = '$slot'" \
        2>/dev/null
}
