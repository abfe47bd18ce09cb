# --- The service and the commands.

serve() {
    set -- "$(command -v haproxy || echo /usr/sbin/haproxy)"
    # In the image, or in the volume: see the Dockerfile.
    # The endpoint for reads prefers the adopted service's copy: two processes of one file share its memory.
    for own in /opt/haproxy /adopted/.haproxy "${0%/*}/.haproxy"; do
        if [ "$in_container" ] && [ -d "$own" ]; then set -- "$own/haproxy" --library-path "$own/lib" "$own/program"; fi
    done
    if [ "$in_container" ]; then remedy="run haop up"; else remedy='install its package'; fi
    if [ ! -x "$1" ]; then log_line FATAL "haproxy is missing: $remedy" >&2; exit 78; fi
    # With a short time slice HAProxy need not wait for a backend that exits. It needs Linux 6.12 and util-linux 2.41.
    chrt --other --sched-runtime 100000 --pid 0 "$$" >/dev/null 2>&1 || true
    mkdir -p "$HAOP_STATE"
    end_watchers
    rm -f "$HAOP_STATE"/*
    trap end_watchers EXIT
    if [ "${HAOP_LEADER_KEY:-}" ]; then note_start; fi
    cd "${0%/*}"
    if [ "${HAOP_LEADER_KEY:-}" ]; then watch_voters & fi
    announce
    if [ "${HAOP_REPLICA_PORT:-}" ]; then serve_reads "$@" & fi
    server=
    # HAProxy serves until the primary stops: the guard needs seconds to prepare that.
    trap 'await_nodes; kill "$server" 2>/dev/null || true; note_stop; exit 0' INT TERM
    if [ "${HAOP_ADOPTED:-}" ]; then # PostgreSQL outlives these signals
        trap ': >"$HAOP_STATE/reload"' HUP
        trap : USR1 USR2
    fi
    run_haproxy "$@"
    exit 1
}

# Over hosts Docker restarts a container that dies. That file outlasts it; after a reboot it has another boot's ID.
is_serving=/var/tmp/haop-endpoint-serves
note_start() {
    if [ "$(cat "$is_serving" 2>/dev/null)" = "$(cat /proc/sys/kernel/random/boot_id)" ]; then note_death; fi
    cat /proc/sys/kernel/random/boot_id >"$is_serving" || true
}
note_stop() { if [ "${HAOP_LEADER_KEY:-}" ]; then rm -f "$is_serving"; fi; }
note_death() { date +%s >"$HAOP_STATE/died"; }

serve_reads() {  # in the background: a second HAProxy
    export HAOP_LEADS_TO=standby HAOP_PORT="$HAOP_REPLICA_PORT"
    run_haproxy "$@"
    kill "$$"
}

run_haproxy() {  # its command; returns if it ends by itself
    config=$HAOP_STATE/$HAOP_LEADS_TO.cfg errors=$HAOP_STATE/$HAOP_LEADS_TO.errors
    configure >"$config"
    start_watchers
    while :; do
        # follow.lua logs each change of the route; HAProxy's own log would repeat it.
        HAOP_PARENT=$$ "$@" -db -f "$config" 2>"$errors" &
        server=$!
        if await_haproxy || [ "$?" -le 128 ]; then break; fi
        log_line WARNING 'HAProxy was killed: start it again'
        note_death
    done
    log_line FATAL "HAProxy has ended: $(grep ALERT "$errors" | head -n 2)" >&2
}

await_haproxy() {  # a signal with a trap ends `wait`, too
    until wait "$server"; do
        code=$?
        kill -0 "$server" 2>/dev/null || return "$code"
    done
}

hold() { echo "$(($(date +%s) + $1))" >"$HAOP_STATE/hold"; }
resume() { rm -f "$HAOP_STATE/hold"; }
forget() { date +%s >"$HAOP_STATE/forget"; }
check() {
    query 127.0.0.1 "$HAOP_PORT" -c 'SELECT pg_is_in_recovery()' || return
    if [ "${1:-}" = settings ]; then settings; fi
}
# Docker does not restart a container that `docker kill` has ended.
crash() { if [ "$in_container" ]; then kill -s KILL -- -1; fi; }
died() { if [ -s "$HAOP_STATE/died" ]; then echo "$(($(date +%s) - $(cat "$HAOP_STATE/died")))"; fi; }
settings() { echo "$HAOP_SCRIPT $HAOP_ALLOW ${HAOP_CA_UNTIL:-}"; }

case ${1:-serve} in
    admit | check | crash | died | forget | hold | resume | say | serve | settings | stopped | stopping)
        action=${1:-serve}; if [ "$#" -gt 0 ]; then shift; fi; "$action" "$@" ;;
    *) log_line FATAL "unknown command: $1" >&2; exit 78 ;;
esac
