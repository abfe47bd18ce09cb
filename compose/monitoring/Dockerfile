# The libraries of haop's guard and notifier; for [monitoring] also Prometheus, with postgres_exporter for existing dashboards.
# The tag names Debian's release: python:3.15-slim may be of another one, and Debian 12's restic 0.14 is too old.
FROM python:3.15-slim-trixie
COPY requirements.txt /opt/haop/
RUN pip install --no-cache-dir --require-hashes --requirement /opt/haop/requirements.txt && install -d -o 9090 -g 9090 /data
# Each release changes this line, so that neither the tag nor the build cache keeps Debian's fixes out.
ENV BUILT_FOR_HAOP=0.7.0
# rsync copies an application's files to a second machine. restic backs them up; for some stores it needs ssh.
# No pinned versions: they follow the Debian release, and get its fixes.
# hadolint ignore=DL3008
RUN apt-get update && apt-get upgrade --yes && apt-get install --yes --no-install-recommends \
        ca-certificates openssh-client restic rsync \
    && rm -rf /var/lib/apt/lists/*
ARG PROMETHEUS=yes
# hadolint ignore=DL3008
RUN if [ "$PROMETHEUS" = yes ]; then \
        apt-get update && apt-get install --yes --no-install-recommends prometheus prometheus-postgres-exporter \
        && rm -rf /var/lib/apt/lists/*; \
    fi
# hadolint ignore=DL3066
USER 9090
