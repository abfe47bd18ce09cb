# --- The temporary server.

side=$1
scripts=/docker-entrypoint-initdb.d
work=$(mktemp -d)

refuse() {
    log_line FATAL "refuse: $1"
    if [ "$patroni" ]; then printf '%s\n' "$1" >"$HAOP_FAILURE"; fi
    exit 78
}

superuser_psql() {  # with options that override settings of haop.toml, such as a read-only default
    PGOPTIONS=$session_options \
        psql -XAtqw -v ON_ERROR_STOP=1 -v SHOW_CONTEXT=never -h /var/run/postgresql -U postgres -d postgres "$@"
}

# The server reads the data directory's postgresql.conf, which the image and its scripts change, then haop's.
server_options="-c config_file=$work/postgresql.conf -c hba_file=$work/pg_hba.conf -c listen_addresses= -c port=5432 \
    -c unix_socket_directories=/var/run/postgresql -c ssl=off -c fsync=off"

start_server() {
    if ! pg_ctl -D "$side" -w -s start -o "$server_options"; then
        refuse "PostgreSQL does not start with the settings of the image and its init scripts; the lines above have the reason"
    fi
}

stop_server() { if [ -e "$side/postmaster.pid" ]; then pg_ctl -D "$side" -w -s -m fast stop; fi; }
