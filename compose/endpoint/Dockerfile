# HAProxy on the user's PostgreSQL image: its psql finds the primary, and `docker compose exec db psql` keeps working.
ARG BASE=postgres:18

# HAProxy comes with its libraries and their loader. So it runs in any image, also on Alpine, and needs no package source
# of that image. The loader gets its name, which the list of processes then shows. HAProxy opens libgcc_s by itself.
FROM haproxy:3.2 AS haproxy
# Only files of this stage are used.
# hadolint ignore=DL3002
USER 0
# hadolint ignore=DL4006,SC2046
RUN set -eu; \
    mkdir -p /opt/haproxy/lib; \
    cp "$(command -v haproxy)" /opt/haproxy/program; \
    cp -L $(ldd /opt/haproxy/program | sed -n 's/.* => \(\/[^ ]*\) .*/\1/p') /opt/haproxy/lib/; \
    cp -L /usr/lib/*/libgcc_s.so.1 /opt/haproxy/lib/; \
    cp -L "$(ldd /opt/haproxy/program | grep -o '/[^ ]*/ld[^ /]*[.]so[^ ]*' | head -n 1)" /opt/haproxy/haproxy; \
    /opt/haproxy/haproxy --library-path /opt/haproxy/lib /opt/haproxy/program -v

# The stage has a name because an adopted service may have a build target, which an override cannot remove.
# hadolint ignore=DL3006
FROM $BASE AS endpoint
# The script drops root by itself, after it has read what only root may read.
# hadolint ignore=DL3002
USER 0
COPY --from=haproxy /opt/haproxy /opt/haproxy
