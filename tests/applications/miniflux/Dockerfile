# Miniflux, a feed reader: Go, with the driver lib/pq.
FROM debian:trixie-slim

# No pinned version (DL3008): it follows its Debian suite; an old one would be gone from the mirror.
# hadolint ignore=DL3008
RUN set -eu; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends dbconfig-no-thanks miniflux; \
    rm -rf /var/lib/apt/lists/*

ENV LISTEN_ADDR=0.0.0.0:8080
USER 65534
CMD ["miniflux"]
