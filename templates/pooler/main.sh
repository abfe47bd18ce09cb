# --- The service and the commands.

pools() { console 5 -c 'SHOW POOLS' --csv -P tuples_only=off; }

# PgBouncer ends with this script: alone it would go on leading clients to a node that is no longer the primary.
start() {
    "$pgbouncer" "$ini" 4<"$state" &
    server=$!
    while kill -0 "$server" 2>/dev/null; do if is_running; then sleep 1; else kill -KILL "$server"; break; fi; done &
}

serve() {
    mkdir -p "$state"
    rm -f "$state"/*
    touch "$state/writes" "$state/reads" "$state/verifiers"
    installed=$(version) lookup=
    if ! is_before 1.21; then lookup=" auth_user=haop_pooler auth_dbname=$HAOP_DATABASE"; fi  # see copy_verifiers
    allow_clients
    apply
    now=$applied
    start
    parts=
    if is_before 1.21; then
        copy_verifiers &
        parts=$!
    fi
    ports=$HAOP_PORTS
    for host in $HAOP_HOSTS; do
        follow "$host" "${ports%% *}" &
        parts="$parts $!"
        ports=${ports#* }
    done
    trap 'kill -INT "$server" 2>/dev/null || true; wait "$server" || true; exit 0' INT TERM
    # shellcheck disable=SC2086 # a list of numbers
    while kill -0 $parts 2>/dev/null; do
        if ! kill -0 "$server" 2>/dev/null; then
            if wait "$server" || [ "$?" -le 128 ]; then break; fi
            say WARNING 'PgBouncer was killed: start it again'
            start
        fi
        before=$now now=$(settings)  # the same twice: nobody is writing them
        if [ "$now" = "$before" ] && [ "$now" != "$applied" ]; then apply; reload; fi
        sleep 1 &
        wait "$!" || true  # a signal ends this wait, not that of a program
    done
    say FATAL 'a part of the pooler has ended' >&2
    # shellcheck disable=SC2086
    kill "$server" $parts 2>/dev/null || true
    exit 1
}

pgbouncer=$(command -v pgbouncer || echo /usr/sbin/pgbouncer)
if [ ! -x "$pgbouncer" ]; then say FATAL 'pgbouncer is missing: install its package' >&2; exit 78; fi
case ${1:-serve} in
    hold | expire | resume | pools | serve | version) action=${1:-serve}; if [ "$#" -gt 0 ]; then shift; fi; "$action" "$@" ;;
    *) say FATAL "unknown command: $1" >&2; exit 78 ;;
esac
