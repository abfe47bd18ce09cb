# --- Paths, the logged decision, and access to servers and control files.

bin=${HAOP_BINDIR:+$HAOP_BINDIR/}
fence=$PGDATA.fence     # beside the data directory, so that base backups and rewinds do not copy it
side=$PGDATA.clone      # an incomplete clone or new cluster; renamed to the data directory when complete.
                        # During a rewind: see save_common_wal
replaced=$PGDATA.replaced  # the old data of a rebuild, until they are deleted
discarded=$PGDATA.discarded
saved=$fence.saved      # the WAL that an earlier attempt to rejoin has put into $discarded
lent=$PGDATA.lent       # WAL of another node, during a promotion
sealed=FENCED.txt
replaying=haop-replaying  # in the data directory: its control file looks like a standby's, but only by replay_to_fork
identity=$HAOP_CLUSTER/system_identifier
slot=$HAOP_NODE
case $slot in *-*) slot=$(printf '%s' "$slot" | tr - _) ;; esac
client_name=$HAOP_NODE
connect_seconds=2
primary_database=haop_maintenance  # see maintenance_psql

child=  # in a container: the background process that a signal stops
untouched=  # a text that refuse appends
seal=  # the seal line, while it is removed for a rewind
lost_after=  # the end of the primary's WAL, if the primary has lost WAL that this standby has

log_decision() { log_line LOG "$1: $2"; }

refuse() {
    log_line FATAL "refuse: $1$untouched"
    exit 78
}

# A WAL receiver ignores connect_timeout. Without tcp_user_timeout it could wait two minutes for a lost connection
# attempt, long after the network works again.
conninfo() {  # host, port, user
    printf 'host=%s port=%s user=%s passfile=%s connect_timeout=%s tcp_user_timeout=5000 application_name=%s' \
        "$1" "$2" "$3" "$(quoted "$HAOP_SECRETS/passfile")" "$connect_seconds" "$client_name"
    auth_options
}

sql() {  # host, port, user, statement, optionally another one
    maintenance_psql "$(conninfo "$1" "$2" "$3")" -F ' ' -c "$4" ${5:+-c "$5"}
}

control_value() {  # data directory, label of pg_controldata
    "${bin}pg_controldata" -D "$1" | sed -n "s/^$2: *//p"
}

config_of() {  # data directory: the file that its server is started with
    # The settings of the image and its init scripts; that file includes haop's. See new_cluster.sh.
    if [ "$in_container" ] && [ -f "$1/haop-image.conf" ]; then printf '%s' "$1/haop-image.conf"; return; fi
    printf '%s' "$HAOP_STACK/postgresql.conf"
}

run_captured() {  # program and arguments: runs it, sets result to its output, and returns its exit code
    if [ -z "$in_container" ]; then result=$("$@" 2>&1); return; fi
    # In the background, because a signal interrupts `wait`, but not a program in the foreground. The output goes to a
    # file in memory, because the disk may be full.
    "$@" >"$HAOP_SECRETS/output" 2>&1 &
    child=$!
    status=0
    wait "$child" || status=$?
    child=
    result=$(cat "$HAOP_SECRETS/output")
    return "$status"
}

explain_failure() {  # program: sets why to its first error
    printf '%s\n' "$result"
    why=$(printf '%s\n' "$result" | sed -n "s/^$1: error: //p" | head -n 1)
    why="$1 failed (${why:-$result})"
}
