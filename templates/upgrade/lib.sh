# --- Paths, the servers' user, and temporary servers.

bin=${HAOP_BINDIR:+$HAOP_BINDIR/}
work=$HAOP_VOLUME/upgrade
old=$work/old
new=$work/new
private=$(mktemp -d /tmp/haop.XXXXXX)  # a socket's path has at most 107 bytes
served='' also_served=''  # the data directories on which this step runs a server

progress() { echo "haop: $1" >&2; }

fail() {  # reason; a file with details, if any
    echo "problem $1"
    if [ -s "${2:-}" ]; then sed -n '/./s/^/detail /p' "$2" | tail -n 20; fi
    exit 1
}

# In a container this script stays root: the user postgres of the two images may have different numbers.
as_postgres() {
    if [ -z "$in_container" ]; then "$@" 9>&-; return; fi
    if command -v gosu >/dev/null; then gosu postgres "$@" 9>&-; return; fi
    if command -v su-exec >/dev/null; then su-exec postgres "$@" 9>&-; return; fi  # older Alpine images
    HOME=/ setpriv --reuid=postgres --regid=postgres --init-groups "$@" 9>&-
}

own() { if [ "$in_container" ]; then chown -h postgres:postgres "$@"; fi; }

control_value() {  # data directory, label of pg_controldata
    "${bin}pg_controldata" -D "$1" | sed -n "s/^$2: *//p"
}

setting() { printf "%s = '%s'\n" "$1" "$(printf '%s' "$2" | sed "s/['\\\\]/&&/g")"; }  # name, value

# Settings of a server that only this script can reach, and that runs no job, subscription or archive_command.
isolate() {  # data directory
    echo 'local all all trust' >"$1/temporary_hba.conf"
    {
        printf '%s\n' "$HAOP_SETTINGS"
        setting hba_file "$1/temporary_hba.conf"
        setting unix_socket_directories "$private"
        setting listen_addresses ''
        printf '%s\n' 'port = 5432' 'ssl = off' 'archive_mode = off' 'autovacuum = off' 'fsync = off' 'jit = off' \
            'logging_collector = off' 'log_destination = stderr' "synchronous_standby_names = ''" \
            'max_worker_processes = 0' 'max_logical_replication_workers = 0'
    } >>"$1/postgresql.auto.conf"
    own "$1/temporary_hba.conf" "$1/postgresql.auto.conf"
}

start_server() {  # data directory, what to say if it fails
    served=$1
    rm -f "$private/log"
    if ! as_postgres "${bin}pg_ctl" start -s -t 86400 -D "$1" -l "$private/log" </dev/null >/dev/null 2>&1; then
        grep -v -e 'LOG:  starting' -e 'LOG:  listening' "$private/log" >"$private/why" || true
        fail "$2" "$private/why"
    fi
}

stop_server() {  # pg_ctl would look only ten times a second
    server=$(head -n 1 "$served/postmaster.pid")
    kill -INT "$server"
    while [ -e "$served/postmaster.pid" ] && kill -0 "$server" 2>/dev/null; do sleep 0.01; done
    served=
}

sql() { as_postgres "${bin}psql" -XAtqw -v ON_ERROR_STOP=1 -h "$private" -U "$HAOP_SUPERUSER" -d postgres "$@"; }

await_file() { until [ -e "$work/$1" ]; do sleep 0.02; done; }
