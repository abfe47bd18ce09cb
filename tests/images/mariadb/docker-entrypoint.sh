#!/bin/sh
# The entry script of the test double of the mariadb image: our own, after the official image's documentation.
#
#   each variable begins with MARIADB_ or MYSQL_, and may name a file with _FILE; they apply only to an empty folder;
#   a temporary server without a network then creates the accounts, and runs /docker-entrypoint-initdb.d/*.sql;
#   the account healthcheck gets a random password, which is in .my-healthcheck.cnf beside the data.
set -eu
data=/var/lib/mysql

setting() {
    for name in "MARIADB_$1" "MYSQL_$1"; do
        if printenv "$name"; then return; fi
        if file=$(printenv "${name}_FILE"); then cat "$file" && return; fi
    done
}

random() { od -An -N16 -tx1 /dev/urandom | tr -d ' '; }

initialise() {
    root=$(setting ROOT_PASSWORD) database=$(setting DATABASE) user=$(setting USER) check=$(random)
    if [ "$(setting RANDOM_ROOT_PASSWORD)" ]; then root=$(random); fi
    [ "$root" ] || { echo 'You need to specify a password for root' >&2 && exit 1; }
    mariadb-install-db --auth-root-authentication-method=normal --skip-test-db --skip-name-resolve > /dev/null
    "$@" --skip-networking &
    until mariadb-admin --user=root ping > /dev/null 2>&1; do sleep 0.2; done
    printf '[mariadb-client]\nuser=healthcheck\npassword=%s\n' "$check" > "$data/.my-healthcheck.cnf"
    {
        echo "ALTER USER root@localhost IDENTIFIED BY '$root'; CREATE USER healthcheck@localhost IDENTIFIED BY '$check';"
        [ -z "$database" ] || echo "CREATE DATABASE \`$database\`; USE \`$database\`;"
        [ -z "$user" ] || echo "GRANT ALL ON \`$database\`.* TO '$user'@'%' IDENTIFIED BY '$(setting PASSWORD)';"
        find /docker-entrypoint-initdb.d -name '*.sql' -exec cat {} +
    } | mariadb --user=root
    kill $!
    wait
}

case ${1:-} in -*) set -- mariadbd "$@" ;; esac
if [ "$1" = mariadbd ]; then
    if [ "$(id -u)" = 0 ]; then
        chown mysql: "$data"
        exec setpriv --reuid=mysql --regid=mysql --clear-groups "$0" "$@"
    fi
    [ -d "$data/mysql" ] || initialise "$@"
fi
exec "$@"
