#!/bin/sh
# Installs the wiki at the first start, as its administrator would, and serves it.
set -eu

if [ ! -e /etc/mediawiki/LocalSettings.php ]; then
    php /usr/share/mediawiki/maintenance/run.php install --confpath /etc/mediawiki --scriptpath /mediawiki \
        --dbtype postgres --dbserver "$DB_HOST" --dbname "$DB_NAME" --dbuser "$DB_USER" --dbpass "$DB_PASSWORD" \
        --pass "$ADMIN_PASSWORD" Wiki Admin
    cat >> /etc/mediawiki/LocalSettings.php <<'SETTINGS'
$wgPingback = false;
$wgRateLimits = [];
// A request whose server is killed sometimes loops without a connection, also without haop. These are
// seconds of CPU time, so a request that waits for the endpoint is not ended.
set_time_limit( 4 );
$wgTransactionalTimeLimit = 4;
SETTINGS
fi
exec apache2ctl -D FOREGROUND
