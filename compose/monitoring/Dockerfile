# Prometheus and Alertmanager, and Apprise, which sends the alerts. The exporter is only for the dashboards that people have.
FROM debian:trixie-slim
# No pinned version: it follows the Debian release, and gets its fixes.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --yes --no-install-recommends \
        apprise ca-certificates prometheus prometheus-alertmanager prometheus-postgres-exporter python3-bcrypt \
    && rm -rf /var/lib/apt/lists/* && install -d -o 9090 -g 9090 /data
COPY alerts.yml monitor.py /opt/haop/
# hadolint ignore=DL3066
USER 9090
ENTRYPOINT ["python3", "/opt/haop/monitor.py"]
