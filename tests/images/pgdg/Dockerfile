# The base of the double of postgres:15. The official image has the apt source of PostgreSQL's developers (PGDG), with a
# current PgBouncer; Debian 12 has 1.18. A local apt source takes its place, with that of Debian 13 built for Debian 12.
FROM debian:bookworm-slim AS build
WORKDIR /build

# Only the program, and not optimised: Debian's own rules need pandoc and debhelper, and take minutes.
# No pinned versions (DL3008): it follows its Debian suite. The pipe (DL4006) fails with its last program.
# hadolint ignore=DL3008,DL4006,SC2016
RUN set -eu; \
    apt-get update -qq; \
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Codename: bookworm' | grep -m 1 .); \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
        dpkg-dev gcc libc6-dev libc-ares-dev libevent-dev libssl-dev pkgconf; \
    echo "deb-src $mirror trixie main" > /etc/apt/sources.list.d/trixie.list; \
    apt-get update -qq; \
    apt-get source -qq --download-only pgbouncer; \
    dpkg-source --extract pgbouncer_*.dsc source; \
    env -C source ./configure --quiet --with-cares --disable-debug CFLAGS=-O0; \
    make -s -j 2 -C source pgbouncer; \
    install -D source/pgbouncer package/usr/sbin/pgbouncer; \
    mkdir package/DEBIAN /pgdg; \
    printf '%s\n' 'Package: pgbouncer' "Version: $(dpkg-parsechangelog -l source/debian/changelog -S Version)" \
        "Architecture: $(dpkg --print-architecture)" 'Depends: libc-ares2, libevent-2.1-7, libssl3' \
        'Maintainer: the tests of haop' 'Description: PgBouncer of Debian 13' > package/DEBIAN/control; \
    dpkg-deb --build package /pgdg; \
    env -C /pgdg dpkg-scanpackages . > /pgdg/Packages

FROM debian:bookworm-slim
LABEL org.haop.test-double="true"
COPY --from=build /pgdg /usr/local/share/pgdg
RUN echo 'deb [trusted=yes] file:/usr/local/share/pgdg ./' > /etc/apt/sources.list.d/pgdg.list
