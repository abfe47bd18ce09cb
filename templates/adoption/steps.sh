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
    PGHOST=127.0.0.1 PGPORT=$HAOP_PORT PGUSER=$HAOP_LOGIN PGPASSWORD=${HAOP_PASSWORD:-} \
        PGOPTIONS='-c search_path=pg_catalog -c role=none -c standard_conforming_strings=on -c statement_timeout=0 -c idle_in_transaction_session_timeout=0' "$@"
}

load() {  # options of initdb
    create_cluster "$@"
    mkfifo "$work/dump"
    dump &
    restore_dump
}

# The restore stops at its first error. This finds the others, except for those that depend on rows.
list_errors() {  # options of initdb
    if [ -e "$new/postmaster.pid" ]; then served=$new; stop_server; fi
    rm -rf "$new"
    create_cluster "$@"
    start_server "$new" "PostgreSQL $major does not start"
    from_old pg_dumpall --quote-all-identifiers -w --schema-only 2>/dev/null | without_superuser | sql -v ON_ERROR_STOP=0 >/dev/null 2>&1
    server_errors | sed 's/^/detail /'
}

fill() {  # options of initdb
    unset PGHOST PGPORT
    set +e
    (set -e; load "$@") >"$private/result"
    loaded=$?
    set -e
    if [ "$loaded" -ne 0 ]; then
        if [ "$action" = rehearse ] && grep -q '^problem the dump' "$private/result"; then
            (list_errors "$@") | grep '^detail ' >"$private/all" || true
        fi
        if [ -s "$private/all" ]; then grep '^problem ' "$private/result"; cat "$private/all"; else cat "$private/result"; fi
        exit 1
    fi
    served=$new
    sed -n 's/^pg_dump\(all\)\{0,1\}: warning: /warning /p' "$work/dump.errors"
    progress 'count the rows'
    list_contents from_old
    list_contents in_new
    progress 'make rough statistics'
    more_options='-c default_statistics_target=1' in_new vacuumdb --all --analyze-only -q >/dev/null 2>&1 || true
}

rehearse() {  # clients still write to the old server, so the counts may differ
    fill "$@"
    stop_server
    flush "$new"
}

restore() {
    rm -rf "$PGDATA"  # of an interrupted adoption; no node has started on it
    fill "$@"
    compare_contents
    printf '%s\n' "$HAOP_SETUP" | sql -v SHOW_CONTEXT=never >/dev/null 2>"$private/why" ||
        fail "haop's roles cannot be created" "$private/why"
    end_restore
    rm -f "$new/temporary_hba.conf"
    : >"$new/postgresql.auto.conf"
    mkdir -p "${PGDATA%/*}"
    own "$HAOP_VOLUME" "${PGDATA%/*}"
    flush "$new"
    mv "$new" "$PGDATA"
    flush "$PGDATA"
}

# --- The command.

action=$1
shift
rm -rf "$work"
mkdir -p "$work"
own "$work"
chmod a+x "$HAOP_VOLUME"
begin_job delete
case $action in
    copy | serve | checksum | rehearse | restore) "$action" "$@" ;;
    *) fail "unknown command: $action" ;;
esac
