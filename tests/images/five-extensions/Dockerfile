# PostgreSQL 17 with real TimescaleDB, pgvector, PostGIS, pg_partman and pg_cron, and a library with WAL records of its own.
FROM postgres:17 AS build
WORKDIR /build
# Only the headers: their package depends on LLVM. No pinned versions (DL3008): they follow the Debian suite.
# hadolint ignore=DL3008
RUN apt-get update -qq && apt-get install -y -qq --no-install-recommends gcc libc6-dev \
    && apt-get download -qq postgresql-server-dev-17 && dpkg -x ./*.deb . && rm -rf /var/lib/apt/lists/*
COPY own_wal.c .
RUN gcc -shared -fPIC -I usr/include/postgresql/17/server -o own_wal.so own_wal.c

FROM postgres:17
# hadolint ignore=DL3008
RUN apt-get update -qq && apt-get install -y -qq --no-install-recommends postgresql-17-cron postgresql-17-partman \
    postgresql-17-pgvector postgresql-17-postgis-3 postgresql-17-timescaledb && rm -rf /var/lib/apt/lists/*
COPY --from=build /build/own_wal.so /usr/lib/postgresql/17/lib/

# As in an image whose Debian release has ended, apt finds no package any more.
RUN rm -f /etc/apt/sources.list.d/* && echo 'deb file:/gone stable main' >/etc/apt/sources.list \
    && install -d -o postgres -m 700 /home/postgres

# All of this is meant for the server's container.
# hadolint ignore=DL3064
ENV PGUSER=shop PGDATABASE=shop PGPASSWORD=secret PGHOST=/var/run/postgresql PGSSLMODE=disable PGDATESTYLE=German PGTZ=Asia/Tokyo
LABEL autoheal=true
VOLUME /exports
WORKDIR /home/postgres
# hadolint ignore=DL3066
USER postgres
STOPSIGNAL SIGQUIT
HEALTHCHECK --interval=2s --retries=30 CMD ["sh", "-c", "pg_ctl status && pg_isready --host 127.0.0.1"]
CMD ["postgres", "-c", "shared_preload_libraries=timescaledb,pg_cron,pg_partman_bgw,own_wal", \
    "-c", "timescaledb.telemetry_level=off", "-c", "cron.database_name=shop", "-c", "fsync=off"]
