# --- In a container: signals, secrets, the switch from root to the user postgres, and the lock on the volume.

# Copies the secrets for the server. Each file is replaced atomically, because the server may be running. The folder
# belongs to root: in a folder of its own, the server's user could create links that root would follow.
copy_secrets() {
    copies=$(mktemp -d "$HAOP_SECRETS/.new.XXXXXX")
    cp /run/secrets/* "$copies/"
    chmod 0600 "$copies"/*
    chown postgres:postgres "$copies"/*
    mv "$copies"/* "$HAOP_SECRETS/"
    rmdir "$copies"
    # The password is everything after the fourth colon; it may contain colons.
    awk -F: -v user="$HAOP_MONITOR_USER" '$4 == user {
        sub(/^[^:]*:[^:]*:/, ""); print "127.0.0.1:5432:" $0; exit }' \
        "$HAOP_SECRETS/passfile" >"$HAOP_SECRETS/health_passfile"
    chown postgres:postgres "$HAOP_SECRETS/health_passfile"
}

if [ "${1:-}" = secrets ]; then copy_secrets; exit; fi # for haop, after a change of a password in .env
if [ "$#" -gt 0 ] && [ "$1" != postgres ]; then exec "$@"; fi # docker compose run db1 psql ...

# `haop adopt` tries a node on throwaway data, in a container that it removes afterwards.
if [ -e /haop-rehearsal ]; then
    place=/var/lib/haop-rehearsal first=$HAOP_NODE
    export PGDATA=$place/data HAOP_CLUSTER=$place HAOP_REHEARSAL=yes
fi

# Root changes the owner of the volumes, copies the secrets, and switches to the user postgres.
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$HAOP_SECRETS" "$(dirname "$PGDATA")"
    chmod 0755 "$HAOP_SECRETS"
    copy_secrets
    # For haop, which restarts a server whose variables have changed since.
    (umask 077 && { cat /run/secrets/environment 2>/dev/null || true; } >"$HAOP_SECRETS/environment.started")
    : >"$HAOP_SECRETS/output"
    chown postgres:postgres "$HAOP_SECRETS/output"
    chown postgres:postgres "$HAOP_CLUSTER"  # not recursive: other nodes may be writing to it
    find "$place" ! -user postgres -exec chown -h postgres:postgres {} +
    become postgres sh "$0"
fi

# PostgreSQL ignores a lock file with its own process ID, which repeats in containers. So only this lock stops a
# second server on the same volume, for example of `docker compose run db1`. It is held until the server's last process
# exits.
exec 9>"$PGDATA.lock"
if command -v flock >/dev/null && ! flock -n 9; then
    echo "$(date -u '+%Y-%m-%d %H:%M:%S.%3N') UTC [$$] FATAL:  haop: refuse: another container uses this volume"
    exit 78
fi
# No server runs here yet. These lock files are left by a killed one. In a container process IDs repeat, so PostgreSQL
# could take another program for that server, and refuse to start.
rm -f "$PGDATA/postmaster.pid" /var/run/postgresql/.s.PGSQL.*.lock

child=
stop_child() { if [ "$child" ]; then kill "$child"; fi; exit 143; }
trap stop_child INT TERM
