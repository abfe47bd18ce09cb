# Prometheus and Alertmanager, and Apprise, which sends the alerts. postgres_exporter is only for existing dashboards.
FROM debian:trixie-slim
# No pinned version: it follows the Debian release, and gets its fixes.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install --yes --no-install-recommends \
        apprise ca-certificates prometheus prometheus-alertmanager prometheus-postgres-exporter python3-bcrypt \
    && rm -rf /var/lib/apt/lists/* && install -d -o 9090 -g 9090 /data
COPY alerts.yml /opt/haop/
COPY agent/__init__.py agent/monitor.py /opt/haop/haop/agent/
# The launcher has the same path in the image of every release: stack/monitoring.sh runs it.
RUN printf 'from haop.agent.monitor import main\nmain()\n' >/opt/haop/monitor.py && chmod 644 /opt/haop/monitor.py
# hadolint ignore=DL3066
USER 9090
ENTRYPOINT ["python3", "/opt/haop/monitor.py"]
