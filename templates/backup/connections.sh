# --- Connections to the nodes.

slot=${HAOP_SLOT:-haop_archive}

conninfo() {  # target_session_attrs, user; hosts and ports with spaces (default: all); application_name
    print_list 'host=' "${3:-$HAOP_HOSTS}"
    print_list ' port=' "${4:-$HAOP_PORTS}"
    printf ' target_session_attrs=%s user=%s passfile=%s' "$1" "$2" "$(quoted "$HAOP_SECRETS/passfile")"
    printf ' application_name=%s connect_timeout=2 tcp_user_timeout=5000' "${5:-haop_backup}"
    if [ "$unmanaged" ]; then print_server_address; fi
    auth_options
}

print_list() {  # a prefix, words with spaces; prints them with commas, and starts no program
    separator=$1
    for word in $2; do
        printf '%s%s' "$separator" "$word"
        separator=,
    done
}

conninfo_of_any() { conninfo "$1" "$HAOP_REPLICATION_USER"; }  # target_session_attrs

replication_command() {  # connection, a command of the replication protocol
    "$(find_psql)" -XAtqw -F ' ' -d "$1 replication=true" -c "$2"
}

primary_command() { replication_command "$(conninfo_of_any read-write)" "$1"; }

query_primary() {  # SQL, for the primary; maybe a second statement, which may fail alone
    maintenance_psql "$(conninfo read-write "$HAOP_MONITOR_USER")" -F ' ' -c "$1" ${2:+-c "$2"}
}

history_of() {  # timeline: the text of its history file, from the primary
    if [ "$1" -eq 1 ]; then return; fi
    answer=$(primary_command "TIMELINE_HISTORY $1") || return 1
    printf '%s' "${answer#*.history }"
}

own_sender="FROM pg_stat_replication LEFT JOIN pg_replication_slots ON active_pid = pid
    WHERE coalesce(slot_name, application_name) = '$slot'"

received_lsn() {  # pg_receivewal's write LSN, which it reports once a second; nothing if it is not connected
    query_primary "SELECT min(write_lsn) $own_sender" 2>/dev/null
}
