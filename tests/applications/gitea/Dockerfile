# Gitea, a forge: Go, with the driver lib/pq. Debian lacks it; `build_gitea` puts conda-forge's program into the context.
FROM debian:trixie-slim

# No pinned version (DL3008): it follows its Debian suite; an old one would be gone from the mirror.
# hadolint ignore=DL3008
RUN set -eu; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends git; \
    rm -rf /var/lib/apt/lists/*; \
    useradd --uid 1000 --home-dir /data git

COPY bin/gitea start.sh /usr/local/bin/
ENV GITEA_WORK_DIR=/data HOME=/data USER=git
CMD ["start.sh"]
