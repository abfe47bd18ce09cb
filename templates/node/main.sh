# --- Prepare the data directory, then start PostgreSQL.

case " $adopted " in *" $HAOP_NODE "*) sh "$HAOP_STACK/adopted.sh" start ;; esac
read_marker
if [ "$in_container" ]; then
    programs=$("${bin}postgres" --version | sed -n 's/.*(PostgreSQL) \([0-9]*\).*/\1/p')
    if [ "$programs" != "$major" ]; then refuse "the programs are of PostgreSQL $programs; haop.toml says $major: haop up"; fi
fi
complete_renames
if [ "$marker" = restored ]; then
    activate_restored
elif [ -d "$PGDATA.restored" ] && [ "${marker%% *}" != rebuild ] && type flock >/dev/null 2>&1; then
    flock -n "${PGDATA%/*}/restore.lock" rm -rf "$PGDATA.restored" || true  # of a restore that was not completed
fi
raised=
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    prepare_empty
else
    case $marker in rebuild*) rebuild ;; *) prepare_existing ;; esac
fi

set -- -D "$PGDATA" -c "config_file=$(config_of "$PGDATA")" -c "hba_file=$HAOP_STACK/pg_hba.conf" \
    -c "listen_addresses=$HAOP_LISTEN" -c "port=$HAOP_PORT" -c "cluster_name=$HAOP_NODE"
if [ -z "$in_container" ]; then
    # shellcheck disable=SC2154 # process.sh sets log
    set -- "$@" -c "log_directory=${log%/*}" -c "log_filename=${log##*/}" -c log_rotation_age=0 -c log_rotation_size=0
fi
# ssl_ca_file slows each login down a little, but the reset of a forgotten password needs a client certificate.
if [ -f "$HAOP_SECRETS/server.crt" ]; then
    set -- "$@" -c ssl=on -c "ssl_cert_file=$HAOP_SECRETS/server.crt" -c "ssl_key_file=$HAOP_SECRETS/server.key" \
        -c "ssl_ca_file=$HAOP_SECRETS/ca.crt"
fi
for setting in $raised; do set -- "$@" -c "$setting"; done
forget_replay
if [ -e "$saved" ]; then rm "$saved"; fi
unseal  # this node is now a standby, or the primary again
if [ ! -s "$fence.room" ]; then head -c 4096 /dev/zero >"$fence.room" || true; fi  # reserves space for the marker
if [ "$in_container" ]; then (exec 9>&-; { watch_settings || true; } &); fi  # not as a child of the server
unset PGOPTIONS
# shellcheck disable=SC1091 # the keys SERVER_ENV_* of .env
if [ -f "$HAOP_SECRETS/environment" ]; then . "$HAOP_SECRETS/environment"; fi
exec "${bin}postgres" "$@"
