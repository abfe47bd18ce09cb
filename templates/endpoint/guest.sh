
# --- In an application's Compose project: its settings are in its volume, and count from its start on.

in_effect=/dev/shm/haop-settings

# `docker compose run db COMMAND`, as with the image of the adopted service. For haop, this script runs as HAProxy's user.
if [ "${HAOP_ADOPTED:-}" ] && [ "${1:-serve}" != serve ] && [ "$(id -u)" != 65534 ]; then
    case $1 in -*) set -- postgres "$@" ;; esac
    unset PGPASSFILE
    exec "$@"
fi

if [ -z "${HAOP_SECRETS:-}" ]; then
    if [ "${1:-serve}" = serve ]; then install -m 0644 "${0%/*}/private/settings" "$in_effect"; fi
    # shellcheck source=/dev/null
    . "$in_effect"
    # The owner may give the service and its clients another port after the adoption.
    case ${PGPORT:-} in '' | 0* | *[!0-9]* | "$HAOP_PORT") ;; *) export HAOP_SECOND_PORT="$PGPORT" ;; esac
fi
