# The base of a double of a PostgreSQL that Debian has not released: Debian's newer suite, and only the server from experimental.
ARG BASE=debian:forky-slim
FROM $BASE
RUN set -eu; \
    mirror=$(awk '{ print $2; exit }' /etc/apt/sources.list); \
    echo "deb $mirror experimental main" >> /etc/apt/sources.list; \
    printf '%s\n' 'Package: postgresql-[0-9]* postgresql-client-[0-9]* libpq5' 'Pin: release a=experimental' 'Pin-Priority: 990' \
        > /etc/apt/preferences.d/postgresql
