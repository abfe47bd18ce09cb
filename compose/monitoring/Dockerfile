# The libraries of haop's notifier, and Prometheus. postgres_exporter is only for existing dashboards.
FROM python:3.13-slim
# No pinned version: it follows the Debian release, and gets its fixes.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --yes --no-install-recommends prometheus prometheus-postgres-exporter \
    && rm -rf /var/lib/apt/lists/* && install -d -o 9090 -g 9090 /data
COPY requirements.txt /opt/haop/
RUN pip install --no-cache-dir --require-hashes --requirement /opt/haop/requirements.txt
# hadolint ignore=DL3066
USER 9090
