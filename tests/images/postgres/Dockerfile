# A test double of the official postgres image, for machines that reach a Debian mirror but no image registry.
# One file for every major: .ci/docker gives the base that has it, and where that major keeps its data.
ARG BASE=debian:bookworm-slim
FROM $BASE
LABEL org.haop.test-double="true"

ARG PG_MAJOR=15
ARG DATA=/var/lib/postgresql/data
ARG VOLUME=/var/lib/postgresql/data
ENV PG_MAJOR=$PG_MAJOR PGDATA=$DATA LANG=en_US.utf8 PATH=$PATH:/usr/lib/postgresql/$PG_MAJOR/bin

# The user before the package, which would give it another uid. The packages' own cluster is not wanted.
# No pinned versions (DL3008): a double follows its Debian suite; an old one would be gone from the mirror.
# hadolint ignore=DL3008
RUN set -eu; \
    groupadd --system --gid 999 postgres; \
    useradd --system --uid 999 --gid postgres --home-dir /var/lib/postgresql --shell /bin/bash postgres; \
    apt-get update -qq; \
    export DEBIAN_FRONTEND=noninteractive; \
    apt-get install -y -qq --no-install-recommends gosu locales postgresql-common zstd; \
    localedef -i en_US -f UTF-8 en_US.UTF-8; \
    sed -i 's/^#* *create_main_cluster.*/create_main_cluster = false/' /etc/postgresql-common/createcluster.conf; \
    apt-get install -y -qq --no-install-recommends "postgresql-$PG_MAJOR"; \
    rm -rf /var/lib/apt/lists/*; \
    sed -i "s/^#listen_addresses = 'localhost'/listen_addresses = '*'/" \
        "/usr/share/postgresql/$PG_MAJOR/postgresql.conf.sample"; \
    grep -q "^listen_addresses = '\*'" "/usr/share/postgresql/$PG_MAJOR/postgresql.conf.sample"; \
    install -d -o postgres -g postgres -m 3777 /var/run/postgresql; \
    install -d -o postgres -g postgres -m 755 /var/lib/postgresql; \
    install -d -o postgres -g postgres -m 1777 "$VOLUME"; \
    mkdir /docker-entrypoint-initdb.d

COPY docker-entrypoint.sh /usr/local/bin/
# Whom the machine trusts that builds this: an image that is made from it may need a package index.
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
ENV PIP_CERT=/etc/ssl/certs/ca-certificates.crt
VOLUME $VOLUME
STOPSIGNAL SIGINT
EXPOSE 5432
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["postgres"]
