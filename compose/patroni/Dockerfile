# A node of a cluster over several hosts: the PostgreSQL image of the user, with Patroni. Its C library, and with it the
# order of texts, stays the same. haop passes BASE.
ARG BASE=postgres:17

# hadolint ignore=DL3006
FROM $BASE AS made
# The image may have another user. This stage is never run.
# hadolint ignore=DL3002
USER 0
# No pinned version: it follows the Debian release of that image.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --yes --no-install-recommends python3-venv && rm -rf /var/lib/apt/lists/*
COPY requirements.txt /
RUN python3 -m venv /opt/patroni \
    && /opt/patroni/bin/pip install --no-cache-dir --require-hashes --requirement /requirements.txt

# hadolint ignore=DL3006
FROM $BASE
USER 0
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --yes --no-install-recommends nftables python3 && rm -rf /var/lib/apt/lists/* \
    && install -d -m 755 /etc/haop
COPY --from=made /opt/patroni /opt/patroni
COPY fault.py metrics.py rewind.py watch.py /opt/haop/
RUN chmod 755 /opt/haop/rewind.py
ENV PATRONI_POSTGRESQL_BIN_PG_REWIND=/opt/haop/rewind.py
USER 999
STOPSIGNAL SIGTERM
ENTRYPOINT ["/opt/patroni/bin/patroni", "/etc/haop/patroni.yml"]
