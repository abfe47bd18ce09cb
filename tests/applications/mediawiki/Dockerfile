# MediaWiki behind Apache: PHP, with the extension pgsql.
FROM debian:trixie-slim

# No pinned versions (DL3008): it follows its Debian suite; an old one would be gone from the mirror.
# hadolint ignore=DL3008
RUN set -eu; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
        apache2 libapache2-mod-php php-apcu php-cli php-pgsql mediawiki; \
    rm -rf /var/lib/apt/lists/*

COPY start.sh /usr/local/bin/
CMD ["start.sh"]
