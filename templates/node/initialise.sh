# --- A new cluster.

initialise() {
    case " $adopted " in
        *" $HAOP_NODE "*) refuse "no data directory at $PGDATA; haop does not create one in an adopted volume: run haop adopt again" ;;
    esac
    log_decision initialise "first node, empty directory, no primary answers"
    # shellcheck disable=SC2086 # several arguments each; POSTGRES_INITDB_ARGS as documented for the image
    "${bin}initdb" -D "$side" -U postgres --pwfile="$HAOP_SECRETS/superuser_password" --auth=scram-sha-256 \
        --data-checksums -E UTF8 $locale_options --no-sync ${in_container:+${POSTGRES_INITDB_ARGS:-}} >/dev/null
    if [ "${HAOP_REHEARSAL:-}" ]; then printf '%s\n' 'archive_mode = off' 'fsync = off' >>"$side/postgresql.auto.conf"; fi
    if [ "$in_container" ]; then
        env -u PGOPTIONS sh "$HAOP_STACK/new_cluster.sh" "$side" &
        child=$!
        wait "$child" || exit 78  # new_cluster.sh has logged the reason
        child=
    fi
    if [ -z "${HAOP_REHEARSAL:-}" ]; then flush "$side"; fi
    record_identity "$(control_value "$side" 'Database system identifier')"
    mv "$side" "$PGDATA"
}

record_identity() {  # system identifier: replaces the file atomically, because all nodes refuse data with another one
    if ! { [ "$1" ] && printf '%s\n' "$1" >"$identity.$HAOP_NODE" && mv "$identity.$HAOP_NODE" "$identity"; }; then
        rm -f "$identity.$HAOP_NODE"
        refuse "cannot write $identity"
    fi
}
