#!/bin/sh
# Installs Gitea at the first start, as its administrator would, and serves it as the user git.
set -eu
settings=/data/custom/conf/app.ini

if [ "$(id -u)" = 0 ]; then
    # Only once, so that a copy with wrong owners fails.
    if [ ! -e $settings ]; then chown git:git /data; fi
    exec setpriv --reuid git --regid git --clear-groups "$0"
fi

if [ ! -e $settings ]; then
    mkdir -p "${settings%/*}"
    cat > $settings <<SETTINGS
[database]
DB_TYPE = postgres
HOST = db
NAME = gitea
USER = gitea
PASSWD = $DB_PASSWORD
[security]
INSTALL_LOCK = true
SETTINGS
    gitea migrate
    gitea admin user create --admin --username owner --password "$ADMIN_PASSWORD" --email owner@example.org
fi
sed -i "s/^PASSWD .*/PASSWD = $DB_PASSWORD/" $settings
exec gitea web
