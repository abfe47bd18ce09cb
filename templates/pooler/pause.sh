# --- Pausing clients during a switchover.

# Prints "blocked" if a transaction did not end in time; fails if PgBouncer cannot pause.
hold() {
    while sleep 1 >/dev/null 2>&1 && script_is_running; do echo; done &  # keepalive: the caller takes a silent host for unreachable
    pulse=$!
    trap 'kill "$pulse" 2>/dev/null || true' EXIT
    if ! await_primary || ! names=$(databases); then echo 'it cannot log in to a primary' >&2; return 1; fi
    printf '%s\n' "$names" >>"$state/paused"  # an earlier pause may still be active
    earlier=$(cat "$state/timer" 2>/dev/null) || earlier=  # the timer of a killed command would resume too early
    setsid sh "$0" expire "$2" >/dev/null 2>&1 &  # the caller may be killed with its process group
    echo "$!" >"$state/timer"
    kill "$earlier" 2>/dev/null || true
    if for_paused "$1" PAUSE; then return; else code=$?; fi
    if ! resume || [ "$code" -lt 124 ]; then echo 'PgBouncer does not answer' >&2; return 1; fi
    echo blocked
}

# The primary's databases, quoted. A PAUSE without a name would also stop the reads, and wait for their transactions.
databases() {
    query_primary -c "SELECT format('\"%s\"', replace(datname, '\"', '\"\"')) FROM pg_database
        WHERE datallowconn AND datname NOT IN ('pgbouncer', '${HAOP_DATABASE}_read') AND datname !~ '[[:cntrl:]]'"
}

# Fails only if PgBouncer does not answer in time.
for_paused() { sed "s/.*/$2 &;/" "$state/paused" | console "$1" -f - 2>/dev/null; }  # seconds, PAUSE or RESUME

# A primary that has just started may not be detected yet; its detection would end the pause.
await_primary() {
    for _ in 1 2 3 4 5 6; do if cat "$state"/primary-* >/dev/null 2>&1; then return; fi; sleep 1; done
    return 1
}

expire() {
    sleep "$1"
    if [ "$(cat "$state/timer" 2>/dev/null)" != "$$" ]; then return 0; fi  # a stale timer: the pooler was restarted
    rm -f "$state/timer"
    for_paused 86400 RESUME
}

resume() {  # fails if PgBouncer does not answer; then the timer stays
    if [ ! -f "$state/timer" ]; then return; fi  # leave a manual PAUSE to the operator
    for_paused 5 RESUME || return 1
    kill "$(cat "$state/timer")" 2>/dev/null || true
    rm -f "$state/timer" "$state/paused"
}
