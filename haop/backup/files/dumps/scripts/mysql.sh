# shellcheck shell=sh
# MySQL and MariaDB; see common.sh.
LOCK_SECONDS=120

client=$(command -v mariadb || command -v mysql) || fail 'its image has no client'
dumper=$(command -v mariadb-dump || command -v mysqldump) || fail 'its image has no mysqldump'

query() { "$client" --user="$user" --batch --skip-column-names --execute="$1"; }

log_in() {
    user=$1
    export MYSQL_PWD="$2"
    query 'SELECT 1' > /dev/null 2>&1
}

# The variables apply only when the image creates the data, so each login is tried.
log_in root "$(secret MARIADB_ROOT_PASSWORD)" || log_in root "$(secret MYSQL_ROOT_PASSWORD)" || log_in root '' ||
    log_in "$(secret MARIADB_USER MYSQL_USER)" "$(secret MARIADB_PASSWORD MYSQL_PASSWORD)" ||
    fail 'the server accepts no login with the variables of its container'

own="NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')"
directory=$(query 'SELECT @@datadir')

# The image creates one database and its user again, but no other account.
is_all_of_user() {
    folders=$(find "$directory" -mindepth 1 -maxdepth 1 -type d | grep -cvE '/(mysql|sys|performance_schema|lost\+found|[#.].*)$')
    definers=$(query "SELECT definer FROM information_schema.views WHERE table_schema $own
        UNION SELECT definer FROM information_schema.triggers WHERE trigger_schema $own
        UNION SELECT definer FROM information_schema.routines WHERE routine_schema $own
        UNION SELECT definer FROM information_schema.events" | sed 's/@.*//' | grep -vxF "$user")
    [ "$folders" = 1 ] && [ -z "$definers" ] && ! grep -rqsiE '(create +user|grant) ' /docker-entrypoint-initdb.d
}

dump() {
    set -- --user="$user" --routines --events --triggers --hex-blob --no-tablespaces --skip-dump-date \
        --default-character-set=utf8mb4 --max-allowed-packet=1G
    if "$dumper" --help | grep -q set-gtid-purged; then set -- "$@" --set-gtid-purged=OFF; fi
    if [ "$user" = root ]; then
        set -- "$@" --all-databases
        lock=--lock-all-tables
    else
        database=$(query "SELECT schema_name FROM information_schema.schemata WHERE schema_name $own")
        is_all_of_user || fail "root cannot log in, and a dump by $user would lack other databases or accounts"
        set -- "$@" --databases "$database"
        lock=--lock-tables
    fi
    if [ "$(query "SELECT count(*) FROM information_schema.tables WHERE table_schema $own AND engine <> 'InnoDB'")" = 0 ]; then
        "$dumper" "$@" --single-transaction
        return
    fi
    # A transaction covers only InnoDB. The file keeps a slow upload from prolonging the lock.
    file=$(mktemp)
    trap 'rm -f "$file"' EXIT
    timeout "$LOCK_SECONDS" "$dumper" "$@" "$lock" > "$file" || case $? in
        124 | 143) fail "it has tables that are not InnoDB's, and writers would wait for over $LOCK_SECONDS s" ;;
        *) exit 1 ;;
    esac
    cat "$file"
}

# The dump has the lost server's password for the image's health check, and the new files have another.
renew_health_check() {
    password=$(sed -n 's/^password=//p' "$directory/.my-healthcheck.cnf")
    echo 'FLUSH PRIVILEGES;'
    for host in localhost 127.0.0.1 ::1; do
        printf "ALTER USER IF EXISTS healthcheck@'%s' IDENTIFIED BY '%s';\n" "$host" "$password"
    done
}

load() {
    if [ "$user" = root ]; then query 'SET GLOBAL max_allowed_packet = 1073741824'; fi
    {
        cat
        if [ "$user" = root ] && [ -r "$directory/.my-healthcheck.cnf" ]; then renew_health_check; fi
    } | "$client" --user="$user" --binary-mode --max-allowed-packet=1G
}

# The settings of SET PERSIST stay in the snapshot, because no dump has them. A pattern cannot leave one name out.
prepare() {
    if [ ! -e "$directory/mysqld-auto.cnf" ]; then
        echo "${directory%/}/*"
        return
    fi
    find "${directory%/}" -mindepth 1 -maxdepth 1 ! -name mysqld-auto.cnf ! -name '*.[0-9]*'
    echo "${directory%/}/*.[0-9]*" # The numbered logs come and go.
}

case $1 in
    ready) [ "$(query 'SELECT @@skip_networking')" = 0 ] ;;
    prepare) prepare ;;
    dump)
        dump < /dev/null
        cat > /dev/null
        ;;
    load) load ;;
esac
