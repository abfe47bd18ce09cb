# shellcheck shell=sh
# A PostgreSQL that haop does not archive; see common.sh.
PGUSER=$(secret POSTGRES_USER)
PGPASSWORD=$(secret POSTGRESQL_POSTGRES_PASSWORD POSTGRES_PASSWORD POSTGRESQL_PASSWORD)
export PGUSER="${PGUSER:-postgres}" PGPASSWORD PGCONNECT_TIMEOUT=10

query() { psql -X --no-password --dbname=template1 --tuples-only --no-align --command="$1"; }

# The settings and keys in the data directory stay in the snapshot, because no dump has them.
prepare() {
    directory=$(query "SELECT current_setting('data_directory') WHERE NOT pg_is_in_recovery()")
    [ "$directory" ] || return 0
    if [ -L "$directory/pg_wal" ] || [ "$(query 'SELECT count(*) FROM pg_tablespace')" != 2 ]; then
        fail 'it has its WAL or a tablespace outside of its data directory'
    fi
    for path in "$directory/base" "$directory/global" "$directory/PG_VERSION" "$directory/postmaster.*" "$directory"/pg_*/; do
        echo "${path%/}"
    done
}

# The image has created roles and databases, and the dump creates them again.
load() {
    echo "SELECT format('DROP DATABASE %I', datname) FROM pg_database WHERE datname <> 'postgres' AND NOT datistemplate \\gexec" |
        psql -X --no-password --quiet --dbname=postgres --set=ON_ERROR_STOP=1
    existing=$(query "SELECT format('/^CREATE ROLE %I;\$/d', rolname) FROM pg_roles")
    # The roles precede the databases, whose rows may have any text.
    LC_ALL=C sed "1,/^.connect /{
$existing
}" | psql -X --no-password --quiet --dbname=postgres --set=ON_ERROR_STOP=1 --output=/dev/null
}

case $1 in
    # The image's temporary server has no address, and is never the container's first process.
    ready) addresses=$(query 'SHOW listen_addresses') && { [ -n "$addresses" ] || grep -qx postgres /proc/1/comm; } ;;
    prepare) prepare ;;
    dump) pg_dumpall --no-password --lock-wait-timeout=60s < /dev/null && cat > /dev/null ;;
    load) load ;;
esac
