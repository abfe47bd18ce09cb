"""Runs Prometheus and Alertmanager; brings them the metrics, and their alerts to an operator.

On one machine the metrics are the guard's. It listens on a socket in a folder: a firewall may keep containers from the
ports of their own machine. Over several hosts they are those of the watcher beside this.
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
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from datetime import UTC, datetime
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import TypedDict

import apprise
import bcrypt

HERE, SECRETS, STATE = Path(__file__).parent, Path("/run/secrets"), Path("/dev/shm")  # noqa: S108 - nobody else is here
SOCKET = Path("/guard/socket")
# On one machine these are only in the container. Over several hosts all are on the loopback interface of one.
PORT = int(os.environ["HAOP_PORT"])
ALERTMANAGER, BETWEEN, WATCHER, EXPORTERS = range(PORT + 1, PORT + 5)
NODES = dict(
    node.split("=") for node in os.environ["HAOP_NODES"].split()
)  # those that get an exporter, with their places
NEWEST: dict[str, "Alert"] = {}  # what Alertmanager has said last of each alert
POOL = ThreadPoolExecutor(32)
TOKEN = secrets.token_urlsafe()  # over several hosts others can reach these ports, too


class Alert(TypedDict):
    """An alert in the payload of Alertmanager's webhook."""

    status: str
    fingerprint: str
    labels: dict[str, str]
    annotations: dict[str, str]


class Guard(http.client.HTTPConnection):
    """A connection to the guard of this machine."""

    def connect(self) -> None:
        """Through its socket."""
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(SOCKET))


class Between(BaseHTTPRequestHandler):
    """Answers Prometheus and Alertmanager."""

    timeout = 5  # for a client that says nothing

    def do_GET(self) -> None:
        """The metrics; an error if nobody has them."""
        drill, *_ = drilled() or [""]
        if drill == "guard-absent":
            self.answer(503, b"a drill of the alerts")
            return
        try:
            found = metrics()
        except (OSError, ValueError, http.client.HTTPException) as error:
            self.answer(502, f"no metrics: {error}".encode())
        else:
            self.answer(200, found + f"haop_alert_test {int(drill == 'test')}\n".encode())

    def do_POST(self) -> None:
        """Send alerts; Alertmanager repeats what nobody has received."""
        if not hmac.compare_digest((self.headers["Authorization"] or "").encode(), f"Bearer {TOKEN}".encode()):
            self.answer(403, b"")
            return
        told = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        received = [tell(alert) for alert in told["alerts"]]
        self.answer(200 if all(received) else 502, b"")

    def answer(self, status: int, body: bytes) -> None:
        """Send a response in plain text."""
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Nothing: there is a request every few seconds."""


def metrics() -> bytes:
    """What the guard says, or the watcher of this host."""
    guarded, nonce = SOCKET.parent.is_dir(), secrets.token_hex()
    found = Guard("guard", timeout=10) if guarded else http.client.HTTPConnection("127.0.0.1", WATCHER, timeout=10)
    try:
        found.request("GET", "/metrics", headers={"Nonce": nonce})
        answer = found.getresponse()
        text = answer.read()
        proof = hmac.new(secret("metrics").encode(), nonce.encode() + text, "sha256").hexdigest()
        if not guarded and not hmac.compare_digest(proof, answer.getheader("Proof", "")):
            raise ValueError(f"somebody else listens on port {WATCHER}")
        if b"haop_primaries" not in text:
            raise ValueError("the cluster cannot be observed")
        return text
    finally:
        found.close()


def tell(alert: Alert) -> bool:
    """Send it to all addresses at once; whether anybody has received it. After 10 s Alertmanager tries again."""
    over, notes = alert["status"] == "resolved", alert["annotations"]
    provoked = alert["labels"]["alertname"] in drilled()  # any other is real, also during a drill
    title = f"{os.environ['HAOP_CLUSTER']}: {'drill: ' if provoked else ''}{'no longer seen: ' if over else ''}"
    mood = "success" if over else "failure" if alert["labels"]["severity"] == "critical" else "warning"
    body = "The alert has ended." if over else notes["description"]

    def send(address: str) -> bool:
        service = apprise.Apprise.instantiate(address)
        return bool(service and service.notify(title=title + notes["summary"], body=body, notify_type=mood))

    def kind(address: str) -> str:
        return address.partition(":")[0] if apprise.Apprise.instantiate(address) else "no URL of Apprise"

    addresses = {  # the rest of an address may be a secret
        f"{kind(address)} (address {number})": address
        for number, address in enumerate(secret("addresses").split(), start=1)
    }
    NEWEST[alert["fingerprint"]] = alert
    sending = {name: POOL.submit(send, address) for name, address in addresses.items()}
    wait(sending.values(), timeout=8)
    receivers = {name: sent.done() and not sent.exception() and sent.result() for name, sent in sending.items()}
    say(json.dumps({"alert": alert["labels"]["alertname"], "status": alert["status"], "receivers": receivers}))
    if not any(receivers.values()):
        return not receivers
    for name, sent in sending.items():
        Thread(target=repeat, args=(alert, sent, partial(send, addresses[name])), daemon=True).start()
    return True


def repeat(alert: Alert, sent: Future[bool], send: Callable[[], bool]) -> None:
    """For an hour, to an address that has missed what others got; until there is newer news of the same alert."""
    end = time.monotonic() + 3600
    while (sent.exception() or not sent.result()) and time.monotonic() < end:
        time.sleep(10)
        if NEWEST[alert["fingerprint"]] is not alert:
            return
        sent = POOL.submit(send)


def drilled() -> list[str]:
    """What `haop drill alert` does now, then the alerts that this causes; nothing also after one that was killed."""
    drill = STATE / "drill"
    try:
        return drill.read_text(encoding="utf-8").split() if time.time() - drill.stat().st_mtime < 300 else []
    except OSError:
        return []


def beat() -> None:
    """Ping HEARTBEAT_URL once a minute, while the metrics can be read."""
    while url := secret("heartbeat"):
        try:
            metrics()
            urllib.request.urlopen(url, timeout=10).close()  # noqa: S310 - the operator's own address
            time.sleep(60)
        except (OSError, ValueError, http.client.HTTPException) as error:  # its text may have the address, a secret
            say(f"no heartbeat: {type(error).__name__}")
            time.sleep(10)


def secret(name: str) -> str:
    """A text that only this service has; "" if there is none."""
    file = SECRETS / name
    return file.read_text(encoding="utf-8").strip() if file.exists() else ""


def say(text: str) -> None:
    """A line for `haop logs`."""
    at = datetime.now(UTC).isoformat(" ", "milliseconds").partition("+")[0]
    sys.stdout.write(f"{at} UTC [{os.getpid()}] LOG:  haop: {text}\n")
    sys.stdout.flush()


def written(name: str, settings: Mapping[str, object]) -> Path:
    """A file with them, and its path; JSON is YAML, too."""
    (STATE / name).write_text(json.dumps(settings), encoding="utf-8")
    return STATE / name


def prometheus() -> tuple[str, ...]:
    """Its command; it asks every five seconds."""
    exporters = [
        {"targets": [f"127.0.0.1:{EXPORTERS + index}"], "labels": {"node": node}} for index, node in enumerate(NODES)
    ]
    settings = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [str(HERE / "alerts.yml")],
        "scrape_configs": [
            {"job_name": "haop", "static_configs": [{"targets": [f"127.0.0.1:{BETWEEN}"]}]},
            {"job_name": "postgres", "static_configs": exporters},
        ],
        "alerting": {
            "alertmanagers": [
                {
                    "static_configs": [{"targets": [f"127.0.0.1:{ALERTMANAGER}"]}],
                    "basic_auth": {"username": "haop", "password": TOKEN},
                }
            ]
        },
    }
    return (
        "prometheus",
        f"--config.file={written('prometheus.yml', settings)}",
        "--storage.tsdb.path=/data",
        f"--web.listen-address={os.environ['HAOP_LISTEN']}:{PORT}",
        "--log.level=warn",
        "--rules.alert.resend-delay=10s",  # an alert that Alertmanager has missed, because it was starting
        "--query.lookback-delta=30s",  # after a restart the last samples are those from before it
    )


def alertmanager() -> tuple[str, ...]:
    """Its command. It forgets with the container whom it has told: an alert that goes on is told again."""
    webhook = {
        "url": f"http://127.0.0.1:{BETWEEN}/",
        "send_resolved": True,
        "http_config": {"authorization": {"credentials": TOKEN}},
    }
    settings = {
        "route": {
            "receiver": "haop",
            "group_by": ["..."],  # each alert by itself: a group is sent again whenever one joins
            "group_wait": "0s",
            "group_interval": "10s",  # until somebody is told that it is over
            "repeat_interval": "12h",
        },
        "receivers": [{"name": "haop", "webhook_configs": [webhook]}],
    }
    users = {"basic_auth_users": {"haop": bcrypt.hashpw(TOKEN.encode(), bcrypt.gensalt(4)).decode()}}
    return (
        "prometheus-alertmanager",
        f"--config.file={written('alertmanager.yml', settings)}",
        f"--storage.path={STATE}/alertmanager",
        f"--web.listen-address=127.0.0.1:{ALERTMANAGER}",
        f"--web.config.file={written('users.yml', users)}",
        "--cluster.listen-address=",
        "--log.level=warn",
    )


def export(index: int, place: str) -> None:
    """Run the exporter of a node; the alerts do not need it."""
    proof = "sslmode=verify-full&sslrootcert=/run/secrets/ca.crt" if secret("ca.crt") else "sslmode=disable"
    own = {
        "DATA_SOURCE_URI": f"{place}/postgres?{proof}&connect_timeout=3",
        "DATA_SOURCE_USER": "haop_exporter",
        "DATA_SOURCE_PASS_FILE": str(SECRETS / "exporter"),
    }
    command = (
        "prometheus-postgres-exporter",
        f"--web.listen-address=127.0.0.1:{EXPORTERS + index}",
        "--log.level=error",
    )
    while True:
        subprocess.run(command, env={**os.environ, **own}, check=False)
        time.sleep(10)


def main() -> None:
    """Until one of the programs ends: Docker then starts the container again."""
    try:
        server = ThreadingHTTPServer(("127.0.0.1", BETWEEN), Between)
    except OSError as error:
        sys.exit(f"cannot listen on port {BETWEEN}: {error.strerror}")
    for work in (server.serve_forever, beat):
        Thread(target=work, daemon=True).start()
    for node in enumerate(NODES.values()):
        Thread(target=export, args=node, daemon=True).start()
    running = [subprocess.Popen(program) for program in (prometheus(), alertmanager())]
    while all(program.poll() is None for program in running):
        time.sleep(1)
    sys.exit("one of the programs has ended")


if __name__ == "__main__":
    main()
