"""Runs Prometheus and Alertmanager, proxies the metrics to Prometheus, and delivers the alerts with Apprise.

On one machine the metrics come from the guard, through a Unix socket in a mounted folder: a firewall may block
containers from the ports of their own machine. Over several hosts they come from the watcher of this host.
"""

import hmac
import http.client
import json
import os
import secrets
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from datetime import UTC, datetime
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import TypedDict

import apprise

RULES, SECRETS = Path("/opt/haop/alerts.yml"), Path("/run/secrets")
STATE = Path("/dev/shm")  # noqa: S108 - private to the container
SOCKET = Path("/guard/socket")
# Offsets from HAOP_PORT. On one machine the ports are private to the container; over several hosts they are on the
# host's loopback interface.
PROMETHEUS, ALERTMANAGER, PROXY, WATCHER, EXPORTERS = range(5)
LATEST: dict[str, "Alert"] = {}  # the latest notification of each alert, by fingerprint
POOL = ThreadPoolExecutor(32)
TOKEN = secrets.token_urlsafe()  # over several hosts, other users of the host can reach these ports, too


class Alert(TypedDict):
    """An alert in the payload of Alertmanager's webhook."""

    status: str
    fingerprint: str
    labels: dict[str, str]
    annotations: dict[str, str]


class GuardConnection(http.client.HTTPConnection):
    """HTTP over the guard's Unix socket."""

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(SOCKET))


class ProxyHandler(BaseHTTPRequestHandler):
    """Serves Prometheus' scrapes and Alertmanager's webhook."""

    timeout = 5  # for a client that sends no request

    def do_GET(self) -> None:
        """Proxy the metrics; 502 if they are unavailable."""
        drill, *_ = running_drill() or [""]
        if drill == "guard-absent":
            self.answer(503, b"a drill of the alerts")
            return
        try:
            found = fetch_metrics()
        except (OSError, ValueError, http.client.HTTPException) as error:
            self.answer(502, f"no metrics: {error}".encode())
        else:
            self.answer(200, found + f"haop_alert_test {int(drill == 'test')}\n".encode())

    def do_POST(self) -> None:
        """Deliver alerts; 502 makes Alertmanager retry if an alert has reached no address."""
        if not hmac.compare_digest((self.headers["Authorization"] or "").encode(), f"Bearer {TOKEN}".encode()):
            self.answer(403, b"")
            return
        payload = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        received = [notify(alert) for alert in payload["alerts"]]
        self.answer(200 if all(received) else 502, b"")

    def answer(self, status: int, body: bytes) -> None:
        """Send a response in plain text."""
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Log nothing: there is a request every few seconds."""


def fetch_metrics() -> bytes:
    """The metrics of the guard, or of this host's watcher, which must sign them."""
    has_guard, nonce = SOCKET.parent.is_dir(), secrets.token_hex()
    connection = (
        GuardConnection("guard", timeout=10)
        if has_guard
        else http.client.HTTPConnection("127.0.0.1", port(WATCHER), timeout=10)
    )
    try:
        connection.request("GET", "/metrics", headers={"Nonce": nonce})
        answer = connection.getresponse()
        text = answer.read()
        proof = hmac.new(secret("metrics").encode(), nonce.encode() + text, "sha256").hexdigest()
        if not has_guard and not hmac.compare_digest(proof, answer.getheader("Proof", "")):
            raise ValueError(f"another program listens on port {port(WATCHER)}")
        if b"haop_primaries" not in text:
            raise ValueError("the cluster cannot be observed")
        return text
    finally:
        connection.close()


def notify(alert: Alert) -> bool:
    """Send an alert to all addresses in parallel.

    Returns False if every address has failed; Alertmanager then retries after 10 s. If only some have failed, a thread
    for each of them retries.
    """
    resolved, annotations = alert["status"] == "resolved", alert["annotations"]
    provoked = alert["labels"]["alertname"] in running_drill()  # any other alert is real, even during a drill
    title = f"{os.environ['HAOP_CLUSTER']}: {'drill: ' if provoked else ''}{'no longer seen: ' if resolved else ''}"
    notify_type = "success" if resolved else "failure" if alert["labels"]["severity"] == "critical" else "warning"
    body = "The alert has ended." if resolved else annotations["description"]

    def send(address: str) -> bool:
        service = apprise.Apprise.instantiate(address)
        return bool(
            service and service.notify(title=title + annotations["summary"], body=body, notify_type=notify_type)
        )

    def scheme(address: str) -> str:
        return address.partition(":")[0] if apprise.Apprise.instantiate(address) else "no URL of Apprise"

    addresses = {  # the rest of an address may be a secret
        f"{scheme(address)} (address {number})": address
        for number, address in enumerate(secret("addresses").split(), start=1)
    }
    LATEST[alert["fingerprint"]] = alert
    sending = {name: POOL.submit(send, address) for name, address in addresses.items()}
    wait(sending.values(), timeout=8)
    receivers = {name: sent.done() and not sent.exception() and sent.result() for name, sent in sending.items()}
    log(json.dumps({"alert": alert["labels"]["alertname"], "status": alert["status"], "receivers": receivers}))
    if not any(receivers.values()):
        return not receivers
    for name, sent in sending.items():
        Thread(target=retry, args=(alert, sent, partial(send, addresses[name])), daemon=True).start()
    return True


def retry(alert: Alert, sent: Future[bool], send: Callable[[], bool]) -> None:
    """Retry one address every 10 s for an hour, unless a later notification of the same alert supersedes this one."""
    end = time.monotonic() + 3600
    while (sent.exception() or not sent.result()) and time.monotonic() < end:
        time.sleep(10)
        if LATEST[alert["fingerprint"]] is not alert:
            return
        sent = POOL.submit(send)


def running_drill() -> list[str]:
    """The name of the running `haop drill alert`, then the alerts that it causes; empty if none runs.

    The file expires after five minutes, because a killed drill leaves it behind.
    """
    drill = STATE / "drill"
    try:
        return drill.read_text(encoding="utf-8").split() if time.time() - drill.stat().st_mtime < 300 else []
    except OSError:
        return []


def send_heartbeats() -> None:
    """Ping HEARTBEAT_URL once a minute, while the metrics can be read."""
    while url := secret("heartbeat"):
        try:
            fetch_metrics()
            urllib.request.urlopen(url, timeout=10).close()  # noqa: S310 - the operator's own address
            time.sleep(60)
        except (OSError, ValueError, http.client.HTTPException) as error:  # the message may contain the secret URL
            log(f"no heartbeat: {type(error).__name__}")
            time.sleep(10)


def port(offset: int) -> int:
    return int(os.environ["HAOP_PORT"]) + offset


def secret(name: str) -> str:
    """The content of a secret of this service; "" if there is none."""
    file = SECRETS / name
    return file.read_text(encoding="utf-8").strip() if file.exists() else ""


def log(text: str) -> None:
    """Write a line in the format that `haop logs` reads."""
    at = datetime.now(UTC).isoformat(" ", "milliseconds").partition("+")[0]
    sys.stdout.write(f"{at} UTC [{os.getpid()}] LOG:  haop: {text}\n")
    sys.stdout.flush()


def write_config(name: str, settings: Mapping[str, object]) -> Path:
    """Write a configuration file, and return its path. JSON is valid YAML."""
    (STATE / name).write_text(json.dumps(settings), encoding="utf-8")
    return STATE / name


def prometheus_command(nodes: Iterable[str]) -> tuple[str, ...]:
    """Write the configuration of Prometheus, and return its command. `nodes` are those with a postgres_exporter."""
    exporters = [
        {"targets": [f"127.0.0.1:{port(EXPORTERS + index)}"], "labels": {"node": node}}
        for index, node in enumerate(nodes)
    ]
    settings = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [str(RULES)],
        "scrape_configs": [
            {"job_name": "haop", "static_configs": [{"targets": [f"127.0.0.1:{port(PROXY)}"]}]},
            {"job_name": "postgres", "static_configs": exporters},
        ],
        "alerting": {
            "alertmanagers": [
                {
                    "static_configs": [{"targets": [f"127.0.0.1:{port(ALERTMANAGER)}"]}],
                    "basic_auth": {"username": "haop", "password": TOKEN},
                }
            ]
        },
    }
    return (
        "prometheus",
        f"--config.file={write_config('prometheus.yml', settings)}",
        "--storage.tsdb.path=/data",
        f"--web.listen-address={os.environ['HAOP_LISTEN']}:{port(PROMETHEUS)}",
        "--log.level=warn",
        "--rules.alert.resend-delay=10s",  # Alertmanager misses alerts while it starts
        "--query.lookback-delta=30s",  # after a restart, do not evaluate samples from before it
    )


def alertmanager_command() -> tuple[str, ...]:
    """Write the configuration of Alertmanager, and return its command.

    Its notification log is lost with the container, so an alert that still fires is sent again after a restart.
    """
    import bcrypt  # noqa: PLC0415 - only the image has it

    webhook = {
        "url": f"http://127.0.0.1:{port(PROXY)}/",
        "send_resolved": True,
        "http_config": {"authorization": {"credentials": TOKEN}},
    }
    settings = {
        "route": {
            "receiver": "haop",
            "group_by": ["..."],  # no grouping: a group is sent again whenever an alert joins it
            "group_wait": "0s",
            "group_interval": "10s",  # the delay of the notification that an alert is resolved
            "repeat_interval": "12h",
        },
        "receivers": [{"name": "haop", "webhook_configs": [webhook]}],
    }
    users = {"basic_auth_users": {"haop": bcrypt.hashpw(TOKEN.encode(), bcrypt.gensalt(4)).decode()}}
    return (
        "prometheus-alertmanager",
        f"--config.file={write_config('alertmanager.yml', settings)}",
        f"--storage.path={STATE}/alertmanager",
        f"--web.listen-address=127.0.0.1:{port(ALERTMANAGER)}",
        f"--web.config.file={write_config('users.yml', users)}",
        "--cluster.listen-address=",
        "--log.level=warn",
    )


def run_exporter(index: int, address: str) -> None:
    """Run the postgres_exporter of a node, and restart it if it exits. The alerts do not need it."""
    tls = "sslmode=verify-full&sslrootcert=/run/secrets/ca.crt" if secret("ca.crt") else "sslmode=disable"
    source = {
        "DATA_SOURCE_URI": f"{address}/postgres?{tls}&connect_timeout=3",
        "DATA_SOURCE_USER": "haop_exporter",
        "DATA_SOURCE_PASS_FILE": str(SECRETS / "exporter"),
    }
    command = (
        "prometheus-postgres-exporter",
        f"--web.listen-address=127.0.0.1:{port(EXPORTERS + index)}",
        "--log.level=error",
    )
    while True:
        subprocess.run(command, env={**os.environ, **source}, check=False)
        time.sleep(10)


def main() -> None:
    """Run until Prometheus or Alertmanager exits; Docker then restarts the container."""
    nodes = dict(node.split("=") for node in os.environ["HAOP_NODES"].split())  # the address of each exported node
    try:
        server = ThreadingHTTPServer(("127.0.0.1", port(PROXY)), ProxyHandler)
    except OSError as error:
        sys.exit(f"cannot listen on port {port(PROXY)}: {error.strerror}")
    for work in (server.serve_forever, send_heartbeats):
        Thread(target=work, daemon=True).start()
    for node in enumerate(nodes.values()):
        Thread(target=run_exporter, args=node, daemon=True).start()
    running = [subprocess.Popen(program) for program in (prometheus_command(nodes), alertmanager_command())]
    while all(program.poll() is None for program in running):
        time.sleep(1)
    sys.exit("one of the programs has ended")
