#!/bin/sh
# Runs a statement on this container's server, over its socket. The input is in environment variables, because command
# lines are visible to other users and in `docker events`: HAOP_SQL, HAOP_LOGIN, HAOP_PASSWORD, HAOP_DATA (the data
# directory), HAOP_DATABASES (a line for each), HAOP_NEEDS_SUPERUSER (empty: no).
set -eu
port=$(sed -n 4p "$HAOP_DATA/postmaster.pid" 2>/dev/null || true)
folder=$(sed -n 5p "$HAOP_DATA/postmaster.pid" 2>/dev/null || true)
psql=/usr/lib/postgresql/${PG_MAJOR:-}/bin/psql  # in Debian's images PATH leads to a slow wrapper
if [ ! -x "$psql" ]; then psql=psql; fi
unset PGTZ PGDATESTYLE PGCLIENTENCODING PGGEQO PGAPPNAME PGHOSTADDR PGSERVICE  # of the container's clients
ask() {
    PGPASSWORD=$HAOP_PASSWORD PGDATABASE=$1 "$psql" -XAtqw -v ON_ERROR_STOP=1 -v SHOW_CONTEXT=never \
        -h "${folder:-/var/run/postgresql}" -p "${port:-5432}" -U "$HAOP_LOGIN" -f -
}
# On the advice of `haop doctor`, POSTGRES_USER may have become an ordinary role.
if [ "$HAOP_NEEDS_SUPERUSER" ]; then
    bootstrap="SELECT pg_catalog.pg_get_userbyid(10) WHERE pg_catalog.current_setting('is_superuser') = 'off'"
    other=$(unset PGOPTIONS && echo "$bootstrap" | ask template1)
    HAOP_LOGIN=${other:-$HAOP_LOGIN}
fi
printf '%s\n' "$HAOP_DATABASES" | while IFS= read -r database; do
    printf '%s\n' "$HAOP_SQL" | ask "$database" || exit
done
