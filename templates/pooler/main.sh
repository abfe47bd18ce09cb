# --- The service and the commands.

pools() { console 5 -c 'SHOW POOLS' --csv -P tuples_only=off; }

# PgBouncer is killed when this script exits: it would keep routing clients to a former primary.
start() {
    rm -f "$state/.s.PGSQL.$HAOP_PORT"  # see stop
    "$pgbouncer" "$ini" 4<"$state" &
    server=$!
    while kill -0 "$server" 2>/dev/null; do if script_is_running; then sleep 1; else kill -KILL "$server"; break; fi; done &
}

# A program in the background ignores SIGINT until it has a handler. PgBouncer has one when it listens, and no client before.
stop() {
    if [ -S "$state/.s.PGSQL.$HAOP_PORT" ]; then signal=INT; else signal=KILL; fi
    kill -s "$signal" "$server" 2>/dev/null || true
    wait "$server" || true
    exit 0
}

# The PgBouncer of a killed script may still have the port. A new one could then run with only its Unix socket.
stop_former() {
    while console 5 -c 'SHOW VERSION' >/dev/null 2>&1; do
        console 5 -c SHUTDOWN >/dev/null 2>&1 || true  # it may exit without an answer
        sleep 0.1
    done
}

serve() {
    mkdir -p "$state"
    stop_former
    rm -f "$state"/*
    touch "$state/writes" "$state/reads" "$state/verifiers"
    installed=$(version) lookup=
    if ! version_is_before 1.21; then lookup=" auth_user=haop_pooler auth_dbname=haop_maintenance"; fi  # see copy_verifiers
    raise_file_limit
    apply_settings
    now=$applied
    start
    watch_connections &
    parts=$!
    if version_is_before 1.21; then
        copy_verifiers &
        parts="$parts $!"
    fi
    ports=$HAOP_PORTS
    for host in $HAOP_HOSTS; do
        watch_node "$host" "${ports%% *}" &
        parts="$parts $!"
        ports=${ports#* }
    done
    trap stop INT TERM
    # shellcheck disable=SC2086 # a list of numbers
    while kill -0 $parts 2>/dev/null; do
        if ! kill -0 "$server" 2>/dev/null; then
            if wait "$server" || [ "$?" -le 128 ]; then break; fi
            log_line WARNING 'PgBouncer was killed: start it again'
            start
        fi
        before=$now now=$(reloadable_settings)  # two equal reads: no write is in progress
        if [ "$now" = "$before" ] && [ "$now" != "$applied" ]; then apply_settings; reload; route_reads || true; fi
        sleep 1 &
        wait "$!" || true  # a signal interrupts wait, but not a foreground program
    done
    log_line FATAL 'a part of the pooler has ended' >&2
    # shellcheck disable=SC2086
    kill "$server" $parts 2>/dev/null || true
    exit 1
}

check() {  # as the application; prints whether its transactions are read-only
    PGUSER=$(sed -n 1p "$HAOP_SECRETS/application") PGPASSWORD=$(sed -n 2p "$HAOP_SECRETS/application") \
        PGDATABASE=$HAOP_DATABASE PGOPTIONS='' PGSSLMODE=verify-full PGSSLROOTCERT=$HAOP_SECRETS/ca.crt \
        timeout 5 "$(find_psql)" -XAtqw -h 127.0.0.1 -p "$HAOP_PORT" -c 'SHOW transaction_read_only'
}

pgbouncer=$(command -v pgbouncer || echo /usr/sbin/pgbouncer)
if [ ! -x "$pgbouncer" ]; then log_line FATAL 'pgbouncer is missing: install its package' >&2; exit 78; fi
case ${1:-serve} in
    check | hold | expire | forget | resume | pools | serve | version) action=${1:-serve}; if [ "$#" -gt 0 ]; then shift; fi; "$action" "$@" ;;
    *) log_line FATAL "unknown command: $1" >&2; exit 78 ;;
esac
