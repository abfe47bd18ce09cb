#!/bin/sh
# The entry of the one server of tests/core/seams/single.py, in a container and as a process.
set -eu
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$HAOP_SECRETS"
    cp /run/secrets/password "$HAOP_SECRETS/password"
    chown postgres "$HAOP_SECRETS/password"
    exec setpriv --reuid=postgres --regid=postgres --init-groups sh "$0"
fi
bin=${HAOP_BINDIR:+$HAOP_BINDIR/}
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    "${bin}initdb" -D "$PGDATA" -U postgres -A scram-sha-256 --pwfile="$HAOP_SECRETS/password" --no-sync
    printf 'host all all samenet scram-sha-256\n' >>"$PGDATA/pg_hba.conf"
fi
exec "${bin}postgres" -D "$PGDATA" -h "$HAOP_LISTEN" -p "$HAOP_PORT" -k ''
