# --- Temporary servers.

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
            'max_worker_processes = 0' 'max_logical_replication_workers = 0' "log_line_prefix = '%qdatabase %d: '"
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

# Runs a client of this step's server. The options override what a database or a role sets, such as a statement_timeout.
client() { PGHOST=$private PGUSER=$HAOP_SUPERUSER PGOPTIONS="$HAOP_OPTIONS ${more_options:-}" "$@"; }

sql() { client "${bin}psql" -XAtqw -v ON_ERROR_STOP=1 -d postgres "$@"; }

# Runs psql in each database that can be opened, with its name in a URI: it may have any bytes.
in_each_database() {  # the function that runs a client of the server, arguments of psql
    run=$1
    shift
    "$run" "${bin}psql" -XAtqw -d postgres -c "SELECT regexp_replace(encode(textsend(datname::text), 'hex'), '..', '%\&', 'g')
        FROM pg_database WHERE datallowconn AND datconnlimit <> -2" >"$private/databases" || return
    while read -r address; do
        "$run" "${bin}psql" -XAtqw -v ON_ERROR_STOP=1 -d "postgresql:///$address" "$@" </dev/null || return
    done <"$private/databases"
}

# The server's errors, each with its database and its statement up to the first value, which may be secret.
server_errors() {
    awk '/^database .*: (ERROR|FATAL):  / { if (last) print last; last = $0; sub(/: (ERROR|FATAL):  /, ": ", last); sub(/ at character [0-9]+$/, "", last) }
        last && /^database .*: STATEMENT:  / { sub(/.*: STATEMENT:  /, ""); sub(/ *([(\047;].*)?$/, ""); print last ", in " $0; last = "" }
        END { if (last) print last }' "$private/log" | awk '!seen[$0]++' | head -n 20
}

fail_in_server() {  # reason; $private/why has the client's words
    server_errors >"$private/errors"
    if [ -s "$private/errors" ]; then fail "$1" "$private/errors"; fi
    fail "$1" "$private/why"
}

create_cluster() {  # options of initdb
    if [ "$HAOP_CHECKSUMS" ]; then
        set -- "$@" --data-checksums
    elif "${bin}initdb" --help | grep -q -e --no-data-checksums; then
        set -- "$@" --no-data-checksums
    fi
    mkdir "$new"
    own "$new"
    as_postgres "${bin}initdb" -D "$new" -U "$HAOP_SUPERUSER" --auth=reject --no-sync "$@" >/dev/null 2>"$private/why" ||
        fail 'initdb fails with the encoding and the locale of the old cluster, or with that of --ctype' "$private/why"
    isolate "$new"
}
