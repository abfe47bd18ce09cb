# Stand-in for the official haproxy image, from Debian's package: the program and its user.
FROM debian:forky-slim
LABEL org.haop.test-double="true"

# No pinned version (DL3008): it follows its Debian suite; an old one would be gone from the mirror.
# hadolint ignore=DL3008
RUN set -eu; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends haproxy; \
    rm -rf /var/lib/apt/lists/*; \
    groupmod --gid 99 haproxy; \
    usermod --uid 99 --gid 99 haproxy
USER 99
CMD ["haproxy", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]
