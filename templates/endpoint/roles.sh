# --- A session on each node, which writes the node's role to a file for follow.lua.

# Reports ten times a second, and each change at once. A standby that has lost its primary may be promoted at any moment, so
# for writers it is polled more often for a while. Each COMMIT releases the snapshot, which would block vacuum.
alone_seconds=0.003
if [ "${HAOP_LEADS_TO:-}" = standby ]; then alone_seconds=0.025; fi
watch() {  # expressions for the node's address and port
    printf '%s' "DO \$\$DECLARE is_now text; was text; beat int := 0; changed timestamptz; reported timestamptz; BEGIN LOOP
is_now := CASE WHEN (pg_stat_file('FENCED.txt', true)).size IS NOT NULL THEN 'fenced 0'
WHEN NOT pg_is_in_recovery() THEN 'primary ' || left(pg_walfile_name(pg_current_wal_lsn()), 8)
WHEN EXISTS (SELECT FROM pg_stat_wal_receiver) THEN 'standby 0' ELSE 'alone 0' END;
IF is_now IS DISTINCT FROM was THEN was := is_now; changed := now(); reported := 'epoch'; END IF;
IF now() - reported > '90 ms' THEN beat := beat % 1000 + 1; reported := now();
RAISE INFO 'role: % % % %', is_now, $1, beat; END IF;
PERFORM pg_sleep(CASE WHEN is_now LIKE 'primary%' THEN 0.1 WHEN is_now LIKE 'alone%' AND now() - changed < '10 s' THEN $alone_seconds ELSE 0.025 END);
COMMIT; END LOOP; END\$\$"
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

query() {  # host, port, statement
    PGPASSWORD=$(cat "$HAOP_SECRETS/password") "$(find_psql)" -XAtqw -v VERBOSITY=terse -c "$3" \
        -d "host=$1 port=$2 user=$(quoted "$HAOP_MONITOR_USER") dbname=postgres application_name=haop_endpoint connect_timeout=2
        keepalives_idle=2 keepalives_interval=1 keepalives_count=3$(auth_options)$(client_certificate)"
}

record_role() {  # the file of a node, its name; reads psql's output. Prints the error that ended the session
    role='' error=''
    while read -r line && script_is_running; do
        case $line in
            *' role: '*) role=${line#* role: } error='' report=$role ;;
            *) error=${error:-$line} report=gone ;;  # a warning, as of a changed collation, is followed by the next report
        esac
        echo "$2 $report" >"$1" || true
    done
    echo "$2 gone" >"$1" || true
    case $role in primary*) resume ;; esac
    printf '%s' "$error"
}

watch_node() {  # the file of a node, its name
    failures=0 problem=
    while script_is_running; do
        place=$(awk -v name="$2" '$1 == name { print $2, $3 }' "$HAOP_SECRETS/nodes")
        if [ "$place" ]; then
            begun=$(date +%s)
            statement=$(watch "$(reported_place "${place% *}" "${place#* }")")
            why=$(query "${place% *}" "${place#* }" "$statement" 2>&1 | record_role "$@") || true
            if [ "$why" != "$problem" ]; then log_line LOG "no session on $2: $why"; fi
            if [ "$(($(date +%s) - begun))" -gt 3 ]; then failures=0 problem=; else failures=$((failures + 1)) problem=$why; fi
        fi
        # Each attempt takes processor time from a promotion.
        if [ "$place" ] && [ "$failures" -lt 40 ]; then sleep 0.25; else sleep 1; fi
    done
}

watch_nodes() {  # also the nodes that `haop up` adds: a restart would disconnect all clients
    known=' ' count=0
    while script_is_running; do
        while read -r name _; do
            case $known in *" $name "*) continue ;; esac
            known="$known$name " count=$((count + 1))
            echo "$name gone" >"$HAOP_STATE/$count"
            watch_node "$HAOP_STATE/$count" "$name" </dev/null &
        done <"$HAOP_SECRETS/nodes"
        sleep 1
    done
}

watch_voters() {  # the addresses of etcd's members, for leader.lua
    while script_is_running; do
        while read -r host port; do echo "$(ip_address "$host") $port"; done <"$HAOP_SECRETS/voters" >"$HAOP_STATE/voters.new" &&
            mv "$HAOP_STATE/voters.new" "$HAOP_STATE/voters"
        sleep 5
    done
}
