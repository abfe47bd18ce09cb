# --- A session on each node, which writes the node's role to a file whenever follow.lua asks through a named pipe.

# The position shows whether clients write. The time makes each report differ from the last one.
report_statement() {  # the node's name, expressions for its address and port
    printf '%s' "PREPARE report AS SELECT '$1', $(role_expression "$(fence_test)"), $2, extract(epoch FROM now())"
}

ip_address() {  # of a host; empty while its name is unknown. A host with a name listens on IPv4 only
    case $1 in
        *:*) echo "$1" ;;
        *[!0-9.]*) getent ahostsv4 "$1" | awk '{ print $1; exit }' ;;
        *) echo "$1" ;;
    esac
}

# Behind NAT a host does not know the address at which it is reached.
reported_place() {  # host, port
    if [ "${HAOP_LEADER_KEY:-}" ]; then address=$(ip_address "$1"); else address=''; fi
    if [ "$address" ]; then echo "'$address', $2"; else echo 'host(inet_server_addr()), inet_server_port()'; fi
}

client_certificate() {
    if [ -f "$HAOP_SECRETS/client.pem" ]; then printf ' %s=%s' sslcert "$HAOP_SECRETS/client.pem" sslkey "$HAOP_SECRETS/client.pem"; fi
}

query() (  # host, port, arguments of psql
    place="host=$1 port=$2"
    shift 2
    PGPASSWORD=$(cat "$HAOP_SECRETS/password")
    export PGPASSWORD
    maintenance_psql "$place user=$(quoted "$HAOP_MONITOR_USER") application_name=haop_endpoint connect_timeout=2
        keepalives_idle=2 keepalives_interval=1 keepalives_count=3 tcp_user_timeout=5000$(auth_options)$(client_certificate)" \
        -F ' ' -v VERBOSITY=terse -v ON_ERROR_STOP=1 "$@"
)

# Reports once, then runs the requests on its input. Succeeds if follow.lua has closed the pipe.
report_roles() {  # the file of a node, its name, host, port
    query "$3" "$4" -c "$(report_statement "$2" "$(reported_place "$3" "$4")")" -c "\\o $1" -c 'EXECUTE report' -c '\o' -f -
}

watch_node() {  # the file of a node, its name
    cd "$HAOP_STATE"
    attempts=0 failures=0 problem='' started=$(date +%s)
    # Opening the pipe waits until follow.lua wants reports.
    while script_is_running && [ -p "$1.pipe" ] && exec <"$1.pipe"; do
        place=$(awk -v name="$2" '$1 == name { print $2, $3 }' "$HAOP_SECRETS/nodes")
        begun=$(date +%s) attempts=$((attempts + 1)) why='' is_closed=
        if [ "$place" ] && why=$(report_roles "$@" "${place% *}" "${place#* }" 2>&1); then is_closed=yes; fi
        if ! script_is_running; then return; fi  # the file belongs to the next script
        read -r _ role _ <"$1" || role=
        echo "$2 gone $attempts" >"$1" || true
        if [ "${role:-gone}" != gone ]; then started=0; elif nodes_may_be_starting "$started"; then why=; fi
        if [ "$is_closed" ]; then continue; fi
        if [ "$role" = primary ]; then resume; fi
        # A warning at the login, as of a changed collation, is not the reason.
        if [ "$why" != "$problem" ] && [ "$why" ]; then
            log_line LOG "no session on $2: $(printf '%s\n' "$why" | sed -n '/^WARNING/d; s/^psql:<stdin>:[0-9]*: //; p; q')"
        fi
        if [ "$(($(date +%s) - begun))" -gt 3 ]; then failures=0 problem=; else failures=$((failures + 1)) problem=$why; fi
        # Each attempt takes processor time from a promotion.
        if [ "$place" ] && [ "$failures" -lt 40 ]; then sleep 0.25; else sleep 1; fi
    done
}

# follow.lua writes a line to the pipe if `haop up` has changed the nodes: a restart would disconnect all clients.
watch_nodes() {  # the pipe
    known=' ' count=0
    while script_is_running && [ -p "$1" ]; do
        while read -r name _; do
            case $known in *" $name "*) continue ;; esac
            known="$known$name " count=$((count + 1))
            mkfifo "$HAOP_STATE/$HAOP_LEADS_TO-$count.pipe"
            echo "$name gone" >"$HAOP_STATE/$HAOP_LEADS_TO-$count"
            watch_node "$HAOP_LEADS_TO-$count" "$name" </dev/null &
        done <"$HAOP_SECRETS/nodes"
        read -r _
    done
}

start_watchers() {
    set -- "$HAOP_STATE/$HAOP_LEADS_TO-nodes.pipe"
    mkfifo "$1"
    watch_nodes "$1" <>"$1" &
}

end_watchers() {  # those that wait for a pipe would outlive this script
    for pipe in "$HAOP_STATE"/*.pipe; do
        if [ -p "$pipe" ]; then { rm "$pipe"; echo >&0; } <>"$pipe"; fi
    done
}

watch_voters() {  # the addresses of etcd's members, for leader.lua
    while script_is_running; do
        while read -r host port; do echo "$(ip_address "$host") $port"; done <"$HAOP_SECRETS/voters" >"$HAOP_STATE/voters.new" &&
            mv "$HAOP_STATE/voters.new" "$HAOP_STATE/voters"
        sleep 5
    done
}
