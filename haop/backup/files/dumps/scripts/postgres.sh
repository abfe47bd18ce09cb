# shellcheck shell=sh
# A PostgreSQL that haop does not archive; see common.sh.
PGUSER=$(secret POSTGRES_USER)
PGPASSWORD=$(secret POSTGRESQL_POSTGRES_PASSWORD POSTGRES_PASSWORD POSTGRESQL_PASSWORD)
export PGUSER="${PGUSER:-postgres}" PGPASSWORD PGCONNECT_TIMEOUT=10

query() { psql -X --no-password --dbname=template1 --tuples-only --no-align --command="$1"; }

# The image has created the first database and its owner, and the dump creates both again.
load() {
    database=$(secret POSTGRES_DB)
    if [ "${database:-$PGUSER}" != postgres ]; then dropdb --no-password --if-exists -- "${database:-$PGUSER}"; fi
    # The roles precede the databases, whose rows may have any text.
    LC_ALL=C sed "1,/^.connect /{/^CREATE ROLE \"\{0,1\}$PGUSER\"\{0,1\};\$/d;}" |
        psql -X --no-password --quiet --dbname=postgres --set=ON_ERROR_STOP=1 --output=/dev/null
}

case $1 in
    ready) [ -n "$(query 'SHOW listen_addresses')" ] ;;
    files) query "SELECT current_setting('data_directory') || '/*' WHERE NOT pg_is_in_recovery()" ;;
    dump) exec pg_dumpall --no-password --lock-wait-timeout=60s ;;
    load) load ;;
esac
