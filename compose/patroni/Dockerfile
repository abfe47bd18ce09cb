# A node of a cluster over several hosts: the user's PostgreSQL image, with Patroni. The C library stays the same, and
# so do the collations. haop passes BASE.
ARG BASE=postgres:17

# hadolint ignore=DL3006
FROM $BASE AS made
# The image may have another user. This stage is never run.
# hadolint ignore=DL3002
USER 0
# No pinned version: it follows the Debian release of that image. Only Debian's package source has to work, not an extension's.
# hadolint ignore=DL3008
RUN apt-get update; apt-get install --yes --no-install-recommends python3-venv && rm -rf /var/lib/apt/lists/*
COPY requirements.txt /
RUN python3 -m venv /opt/patroni \
    && /opt/patroni/bin/pip install --no-cache-dir --require-hashes --requirement /requirements.txt

# hadolint ignore=DL3006
FROM $BASE
USER 0
# hadolint ignore=DL3008
RUN apt-get update; apt-get install --yes --no-install-recommends nftables python3 && rm -rf /var/lib/apt/lists/* \
    && install -d -m 755 /etc/haop /opt/haop
COPY --from=made /opt/patroni /opt/patroni
# haop's code is not in the image: `haop up` writes it into the volume at /etc/haop.
# The launchers have the same paths in the image of every release.
RUN launcher() { printf '%s\n' '#!/opt/patroni/bin/python' 'import sys' 'sys.path.insert(0, "/etc/haop/haop.zip")' \
        "from haop.agent.$1 import main" 'raise SystemExit(main())'; } \
    && launcher fault >/opt/haop/fault.py \
    && launcher pre_promote >/opt/haop/pre_promote.py \
    && launcher rewind >/opt/haop/rewind.py \
    && launcher start >/opt/haop/start.py \
    && launcher watcher >/opt/haop/watch.py \
    && chmod 755 /opt/haop/*.py
ENV PATRONI_POSTGRESQL_BIN_PG_REWIND=/opt/haop/rewind.py
USER 999
STOPSIGNAL SIGTERM
ENTRYPOINT ["/opt/haop/start.py"]
