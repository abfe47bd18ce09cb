# Stand-in for the image of an extension, such as PostGIS or TimescaleDB: a library in the sample of postgresql.conf, and
# init scripts that rely on the official entry script.
FROM postgres:17
LABEL org.haop.test-double="true"

RUN sed -i "s/^#shared_preload_libraries = ''/shared_preload_libraries = 'pg_stat_statements'/" \
    /usr/share/postgresql/17/postgresql.conf.sample
COPY initdb.d /docker-entrypoint-initdb.d
RUN chmod 755 /docker-entrypoint-initdb.d && chmod 644 /docker-entrypoint-initdb.d/* && chmod 755 /docker-entrypoint-initdb.d/*-run.sh
