# Stand-in for the Alpine variant of the postgres image: the user postgres is 70, and PATH has only BusyBox, PostgreSQL,
# bash, gosu and zstd. Debian builds BusyBox without Alpine's cksum, flock and adduser: Debian's own programs take their
# place. Its C library is not musl.
FROM postgres:18
LABEL org.haop.test-double="true"

# No pinned version (DL3008): it follows its Debian suite; an old one would be gone from the mirror.
# The link /bin/sh (DL4005) is for the containers, not for this build.
# hadolint ignore=DL3008,DL4005
RUN set -eu; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends busybox; \
    rm -rf /var/lib/apt/lists/*; \
    groupmod --gid 70 postgres; \
    usermod --uid 70 --gid 70 postgres; \
    chown -R postgres:postgres /var/lib/postgresql /var/run/postgresql; \
    mkdir /busybox; \
    busybox --install -s /busybox; \
    rm -f /busybox/xz /busybox/dpkg*; \
    for program in bash cksum flock gosu useradd zstd docker-entrypoint.sh; do ln -sf "$(command -v "$program")" /busybox/; done; \
    ln -sf /busybox/sh /bin/sh
COPY apk /busybox/
ENV PATH=/busybox:/usr/lib/postgresql/18/bin
