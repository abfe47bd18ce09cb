# A test double of the official image of a PostgreSQL that Debian no longer has: conda-forge's programs, which are the
# build context, on the double of postgres:15. They must stay at the path that they were installed to.
FROM postgres:15
ARG MAJOR
ARG PREFIX
COPY . $PREFIX
ENV PG_MAJOR=$MAJOR PATH=$PREFIX/bin:$PATH PGHOST=/var/run/postgresql
RUN printf '%s\n' "listen_addresses = '*'" "unix_socket_directories = '/var/run/postgresql'" \
    >> "$PREFIX/share/postgresql.conf.sample"
