# HAProxy on the user's PostgreSQL image: its psql finds the primary, and `docker compose exec db psql` keeps working.
ARG BASE=postgres:18

# The stage has a name because an adopted service may have a build target, which an override cannot remove.
# hadolint ignore=DL3006
FROM $BASE AS endpoint
# The script drops root by itself, after it has read what only root may read.
# hadolint ignore=DL3002
USER 0
# No pinned version: it follows the package sources of that image, and gets their fixes.
# hadolint ignore=DL3008,DL3018
RUN if command -v apk; then apk add --no-cache haproxy; else \
    apt-get update && apt-get install --yes --no-install-recommends haproxy && rm -rf /var/lib/apt/lists/*; fi
