# PgBouncer beside the servers' programs: the PostgreSQL image of the user, whose package sources have its newest version.
ARG BASE=postgres:18

# hadolint ignore=DL3006
FROM $BASE
USER 0
# No pinned version: it follows the package sources of that image, and gets their fixes.
# hadolint ignore=DL3008,DL3018
RUN if command -v apk; then apk add --no-cache pgbouncer; else \
    apt-get update && apt-get install --yes --no-install-recommends pgbouncer && rm -rf /var/lib/apt/lists/*; fi \
    && (useradd --uid 6432 --no-create-home pooler || adduser -D -H -u 6432 pooler)
# hadolint ignore=DL3066
USER 6432
