# --- The old data. No server runs on them: it would write there.

checksum() { echo "checksum $(cksum <"$HAOP_OLD/global/pg_control")"; }

copy() { cp -a "$HAOP_OLD" "$old" 2>/dev/null || true; }  # the running server deletes files meanwhile

serve() {
    if [ -e "$HAOP_OLD/postmaster.pid" ]; then fail 'the old server was not shut down cleanly'; fi
    checksum
    cp -a "$HAOP_OLD" "$old" 2>"$private/why" || fail 'the old data cannot be copied' "$private/why"
    rm -f "$old/postgresql.conf" "$old/postgresql.auto.conf" "$old/pg_hba.conf" "$old/pg_ident.conf"
    rm -rf "$old"/pg_replslot/*  # they would need the old wal_level
    echo 'host all all 127.0.0.1/32 trust' >"$old/pg_hba.conf"  # this container has no network
    printf '%s\n' "$HAOP_SETTINGS" "port = $HAOP_PORT" "listen_addresses = '127.0.0.1'" "unix_socket_directories = '$private'" \
        'autovacuum = off' 'fsync = off' 'max_worker_processes = 0' 'max_replication_slots = 0' >"$old/postgresql.conf"
    own "$old/pg_hba.conf" "$old/postgresql.conf"
    export PGHOST="$private" PGPORT="$HAOP_PORT"
    start_server "$old" 'no server starts on a copy of the old data'
    until pg_isready -q -h 127.0.0.1; do  # before version 10, pg_ctl does not wait
        if ! kill -0 "$(head -n 1 "$old/postmaster.pid" 2>/dev/null)" 2>/dev/null && grep -q FATAL "$private/log"; then
            fail 'no server starts on a copy of the old data' "$private/log"
        fi
        sleep 0.05
    done
    echo serving
    wait
}

# --- The dump and its restore. The new pg_dumpall knows what has changed since the old version.

from_old() {  # program and arguments
    PGHOST=127.0.0.1 PGPORT=$HAOP_PORT PGUSER=$HAOP_LOGIN \
        PGOPTIONS='-c search_path=pg_catalog -c role=none -c statement_timeout=0 -c idle_in_transaction_session_timeout=0' "$@"
}

in_new() { PGHOST=$private PGUSER=$HAOP_SUPERUSER "$@"; }

dump() {
    exec 7>"$work/dump"
    if from_old pg_dumpall --quote-all-identifiers -w >&7 2>"$work/dump.errors"; then : >"$work/dumped"; fi
    exec 7>&-
}

load() {  # options of initdb
    prepare dump "$@"
    mkfifo "$work/dump"
    dump &
    by_dump
}

# The restore stops at its first error. This finds the others, except for those that depend on rows.
list_errors() {  # options of initdb
    if [ -e "$new/postmaster.pid" ]; then served=$new; stop_server; fi
    rm -rf "$new"
    prepare dump "$@"
    start_server "$new" "PostgreSQL $major does not start"
    from_old pg_dumpall --quote-all-identifiers -w --schema-only 2>/dev/null | without_superuser |
        sql -v ON_ERROR_STOP=0 -v VERBOSITY=terse 2>&1 >/dev/null | sed -n 's/ at character [0-9]*$//; s/.*ERROR:  */detail /p'
}

contents() {  # from_old or in_new
    "$1" psql -XAtqw -d postgres -c 'SELECT datname FROM pg_database WHERE datallowconn' >"$private/names" || return
    while IFS= read -r name; do
        printf '%s\n' "$HAOP_CONTENTS" | PGDATABASE=$name "$1" psql -XAtqw -v ON_ERROR_STOP=1 || return
    done <"$private/names"
}

fill() {  # options of initdb
    export PGOPTIONS="$HAOP_OPTIONS"
    unset PGHOST PGPORT
    set +e
    (set -e; load "$@") >"$private/result"
    loaded=$?
    set -e
    if [ "$loaded" -ne 0 ]; then
        if [ "$action" = rehearse ] && grep -q '^problem the dump' "$private/result"; then
            (list_errors "$@") | grep '^detail ' | awk '!seen[$0]++' | head -n 20 >"$private/errors" || true
        fi
        if [ -s "$private/errors" ]; then grep '^problem ' "$private/result"; cat "$private/errors"; else cat "$private/result"; fi
        exit 1
    fi
    sed -n 's/^pg_dump\(all\)\{0,1\}: warning: /warning /p' "$work/dump.errors"
    start_server "$new" "PostgreSQL $major does not start"
    progress 'count the rows'
    for side in from_old in_new; do
        contents "$side" >"$private/$side" 2>"$private/why" || fail 'the rows cannot be counted' "$private/why"
        sort -o "$private/$side" "$private/$side"
    done
    progress 'make rough statistics'
    PGOPTIONS="$PGOPTIONS -c default_statistics_target=1" in_new vacuumdb --all --analyze-only -q >/dev/null 2>&1 || true
}

rehearse() {
    fill "$@"
    stop_server
    flush "$new"
}

restore() {
    rm -rf "$PGDATA"  # of an interrupted adoption; no node has started on it
    fill "$@"
    comm -23 "$private/from_old" "$private/in_new" >"$private/why"
    if [ -s "$private/why" ]; then fail 'the restored databases do not have what the old ones have' "$private/why"; fi
    printf '%s\n' "$HAOP_SETUP" | sql -v SHOW_CONTEXT=never >/dev/null 2>"$private/why" ||
        fail "haop's roles cannot be created" "$private/why"
    stop_server
    rm -f "$new/temporary_hba.conf" "$new/pg_stat/pgstat.stat"  # `haop adopt --undo` counts the rows written since
    : >"$new/postgresql.auto.conf"
    mkdir -p "${PGDATA%/*}"
    own "$HAOP_VOLUME" "${PGDATA%/*}"
    flush "$new"
    mv "$new" "$PGDATA"
    flush "$PGDATA"
}

# --- The command.

clean_up() {
    status=$?
    trap '' INT TERM PIPE
    for data in "$old" "$new"; do
        if [ -e "$data/postmaster.pid" ] && [ "$action" != copy ]; then
            kill -QUIT "$(head -n 1 "$data/postmaster.pid")" 2>/dev/null || true
        fi
    done
    rm -rf "$work" 2>/dev/null || true
    exit "$status"
}

action=$1
shift
rm -rf "$work"
mkdir -p "$work"
own "$private" "$work"
chmod a+x "$HAOP_VOLUME"
cd "$private"
exec 6<&0
{ cat <&6; kill 0; } >/dev/null 2>&1 &  # the input closes when the caller exits
while sleep 3 >/dev/null 2>&1; do echo .; done &  # or Docker's client would time out
trap 'exit 143' INT TERM PIPE
trap clean_up EXIT
case $action in
    copy | serve | checksum | rehearse | restore) "$action" "$@" ;;
    *) fail "unknown command: $action" ;;
esac
