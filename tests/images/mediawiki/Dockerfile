# Debian's MediaWiki, on PHP's own web server. Like the official image, it has its settings in a file that is mounted.
FROM debian:trixie-slim
LABEL org.haop.test-double="true"

# No pinned versions (DL3008): a double follows its Debian suite; an old one would be gone from the mirror.
# hadolint ignore=DL3008
RUN set -eu; \
    apt-get update -qq; \
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends mediawiki php-cli php-cgi php-mysql; \
    rm -rf /var/lib/apt/lists/*

WORKDIR /var/lib/mediawiki
EXPOSE 80
CMD ["php", "-S", "0.0.0.0:80"]
