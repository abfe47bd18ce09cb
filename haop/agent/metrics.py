"""The metrics of a cluster over several hosts, with the same names as on one machine (docs/metrics.md).

The watcher of each host collects the metrics of its own services, and stores them in etcd. The watcher on Prometheus'
host also exports them: at every scrape it reads etcd, and queries the REST API of each Patroni.
"""

import hmac
import json
import logging
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any, Protocol, TypedDict, cast

import docker
import requests

LOG = logging.getLogger("haop")
INTERVAL_SECONDS, STALE_SECONDS = 30, 120
# Runs in the container of a node, as the user of its server; the arguments are the port and the query.
NODE_SCRIPT = """
timeout 10 df -PB1 "$PGDATA" | tail -n 1
export PGPASSWORD="$(cat /etc/haop/superuser_password)" PGOPTIONS='-c statement_timeout=5s' PGCONNECT_TIMEOUT=3
timeout 10 psql -XAtqw -h /var/run/postgresql -p "$0" -U postgres -c "$1"
"""

Document = dict[str, Any]  # JSON
Series = tuple[str, dict[str, str], float]  # name, labels, value


class Settings(TypedDict):
    """The key `metrics` of watch.json."""

    folder: str  # the prefix of the keys in etcd
    nodes: dict[str, int]  # the port of each node of this host
    query: str
    archive: str | None  # the backup service, if it runs on this host
    scheduled: bool  # whether that service takes backups on a schedule


class ExporterSettings(Settings):
    """The key `metrics` of watch.json on Prometheus' host."""

    port: int
    secret: str  # the key of the HMAC in each response
    rest: dict[str, str]  # the URL of each node's Patroni
    watchers: dict[str, str]  # the watcher that collects the metrics of each service
    sync: bool  # whether commits must wait for a standby


class Clients(Protocol):
    """The watcher's access to Patroni, etcd and Docker. A protocol, because `watcher` imports this module."""

    session: requests.Session

    def etcd_kv(self, method: str, document: Document) -> Document: ...

    def execute(self, service: str, *command: str, user: str = "") -> str: ...


class Collector:
    """Stores the metrics of this host's services in etcd."""

    def __init__(self, clients: Clients, settings: Settings) -> None:
        self.clients = clients
        self.prefix = settings["folder"]
        self.nodes = settings["nodes"]
        self.query = settings["query"]
        self.archive = settings["archive"]
        self.scheduled = settings["scheduled"]

    def run(self) -> None:
        """Collect twice a minute."""
        while True:
            for name in (*self.nodes, *filter(None, [self.archive])):
                try:
                    series = [*(self.archive_series(name) if name == self.archive else self.node_series(name))]
                except (docker.errors.DockerException, requests.RequestException, LookupError, ValueError) as error:
                    LOG.info("%s: %s", name, error)  # the service may be stopped; otherwise `Exporter` reports the gap
                    continue
                self.clients.etcd_kv("put", {"key": encoded(self.prefix + name), "value": encoded(json.dumps(series))})
            time.sleep(INTERVAL_SECONDS)

    def node_series(self, node: str) -> Iterator[Series]:
        """The disk space of a node, and the statistics of its server if the server answers."""
        output = self.clients.execute(node, "sh", "-c", NODE_SCRIPT, str(self.nodes[node]), self.query)
        disk, _, answer = output.partition("\n")
        size, _, free = disk.split()[1:4]
        yield "haop_disk_free_bytes", {"node": node}, int(free)
        yield "haop_disk_size_bytes", {"node": node}, int(size)
        if not answer:
            return
        found = json.loads(answer)
        for name, value in found["vitals"][0].items():
            yield f"haop_{name}{'_total' if name in {'commits', 'deadlocks'} else ''}", {"node": node}, value
        for cause, value in found["checkpoints"][0].items():
            yield "haop_checkpoints_total", {"node": node, "cause": cause}, value
        for slot in found["slots"] or ():
            yield "haop_slot_active", {"node": node, "slot": slot["name"]}, slot["active"]
            yield "haop_slot_retained_bytes", {"node": node, "slot": slot["name"]}, slot["retained_bytes"]
        for archiver in found["archiver"] or ():
            yield "haop_archive_command_failing", {"node": node}, archiver["failing"]

    def archive_series(self, service: str) -> Iterator[Series]:
        """The state of the backup repository, from `backup.sh health`."""
        output = self.clients.execute(service, "sh", "/etc/haop/backup.sh", "health", user="postgres")
        for line in output.splitlines():
            match line.split():
                case ["current", at, *_]:
                    yield "haop_archive_timestamp_seconds", {}, float(at)
                case ["free", kibibytes, _]:
                    yield "haop_archive_free_bytes", {}, int(kibibytes) * 1024
                case ["restorable", newest] if self.scheduled:
                    started = datetime.strptime(newest, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
                    yield "haop_last_backup_timestamp_seconds", {}, started.timestamp()


class Exporter:
    """Serves the metrics of the whole cluster on this host's loopback interface."""

    def __init__(self, clients: Clients, settings: ExporterSettings) -> None:
        self.clients = clients
        self.port = settings["port"]
        self.secret = settings["secret"].encode()
        self.prefix = settings["folder"]
        self.rest = settings["rest"]
        self.watchers = settings["watchers"]
        self.sync = settings["sync"]
        self.pool = ThreadPoolExecutor(len(self.rest) + 1)
        # For each service: the revision of its key in etcd, and when that revision was first seen.
        self.newest: dict[str, tuple[str | None, float]] = dict.fromkeys(self.watchers, (None, time.monotonic()))

    def run(self) -> None:
        outer = self

        class Handler(BaseHTTPRequestHandler):
            timeout = 5  # for a client that sends no request

            def do_GET(self) -> None:
                body = "".join(map(sample_line, outer.series())).encode()
                self.send_response(200)
                self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
                self.send_header("Content-Length", str(len(body)))
                # Sign the response: any user of this host could bind the port while the watcher restarts.
                nonce = self.headers.get("Nonce", "").encode("latin-1")
                self.send_header("Proof", hmac.new(outer.secret, nonce + body, "sha256").hexdigest())
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                """Log nothing: there is a request every few seconds."""

        with ThreadingHTTPServer(("127.0.0.1", self.port), Handler) as server:
            server.serve_forever()

    def series(self) -> Iterator[Series]:
        """All series of one scrape."""
        last = self.prefix[:-1] + chr(ord(self.prefix[-1]) + 1)
        # A serializable read also works without a quorum, when the metrics matter most.
        wanted = {"key": encoded(self.prefix), "range_end": encoded(last), "serializable": True}
        stored = self.pool.submit(self.clients.etcd_kv, "range", wanted)  # in parallel with Patroni's answers
        found = dict(zip(self.rest, self.pool.map(self.query_patroni, self.rest), strict=True))
        yield from self.patroni_series(found)
        yield from self.collected_series(stored.result().get("kvs", []), found)

    def collected_series(self, stored: Sequence[Document], found: Mapping[str, Document]) -> Iterator[Series]:
        """The series in etcd, and a finding for each stalled watcher.

        Staleness is judged by revisions and the local clock, because the clocks of the hosts may differ.
        """
        now = time.monotonic()
        for each in stored:
            name = b64decode(each["key"]).decode().removeprefix(self.prefix)
            if self.newest.get(name, (None,))[0] != each["mod_revision"]:
                self.newest[name] = each["mod_revision"], now
            # The archive's series never expire: they are timestamps, and its alerts fire on their age.
            if now - self.newest[name][1] < STALE_SECONDS or name in self.watchers.keys() - self.rest.keys():
                yield from json.loads(b64decode(each["value"]))
        stalled = {
            watcher
            for name, watcher in self.watchers.items()
            if now - self.newest[name][1] > STALE_SECONDS and "xlog" in found.get(name, {})
        }
        for watcher in stalled:
            yield "haop_finding", {"code": "guard-stalled", "severity": "error", "node": watcher}, 1

    def patroni_series(self, found: Mapping[str, Document]) -> Iterator[Series]:
        """The role and the WAL position of each node."""
        up = {node: status for node, status in found.items() if "xlog" in status}
        primaries = [node for node, status in up.items() if "location" in status["xlog"]]
        yield "haop_primaries", {}, len(primaries)
        yield "haop_guard_paused", {}, any(status.get("pause") for status in found.values())
        for node, status in found.items():
            yield "haop_node_up", {"node": node}, node in up
            if node not in primaries:
                yield "haop_standby_streaming", {"node": node}, status.get("replication_state") == "streaming"
        for node, status in up.items():
            wal = status["xlog"]
            yield "haop_node_primary", {"node": node}, node in primaries
            yield "haop_wal_position_bytes_total", {"node": node}, wal.get("location", wal.get("replayed_location"))
        if len(primaries) == 1:
            yield from self.standby_series(up, up[primaries[0]])
            for *_, at, _leader in (self.query_patroni(primaries[0], "history") or [])[-1:]:
                yield "haop_last_failover_timestamp_seconds", {}, datetime.fromisoformat(at).timestamp()

    def standby_series(self, up: Mapping[str, Document], primary: Document) -> Iterator[Series]:
        """The lag of each standby, and the number of synchronous ones."""
        end = primary["xlog"]["location"]
        for node, status in up.items():
            if status is not primary and not status["xlog"]["paused"]:
                yield "haop_replication_lag_bytes", {"node": node}, max(0, end - status["xlog"]["replayed_location"])
        if self.sync:
            senders = [each for each in primary.get("replication", []) if each["application_name"] in self.rest]
            synchronous = [
                each["state"] == "streaming" and each["sync_state"] in {"sync", "quorum"} for each in senders
            ]
            yield "haop_synchronous_standbys", {}, sum(synchronous)

    def query_patroni(self, node: str, path: str = "patroni") -> Any:
        """The JSON at a path of Patroni's REST API, by default the node's status; empty if Patroni does not answer."""
        try:
            return self.clients.session.get(f"{self.rest[node]}/{path}", timeout=2).json()
        except (requests.RequestException, ValueError):
            return {}


def sample_line(series: Series) -> str:
    """One line of Prometheus' text format."""
    name, labels, value = series
    return f"{name}{{{','.join(f'{key}={json.dumps(text)}' for key, text in labels.items())}}} {float(value)!r}\n"


def encoded(text: str) -> str:
    """Base64, which etcd's gRPC gateway requires for keys and values."""
    return b64encode(text.encode()).decode()


def start(connect: Callable[[], Clients], settings: Settings) -> None:
    """Start the collector, and on Prometheus' host the exporter, in daemon threads."""
    workers = [lambda: Collector(connect(), settings).run()]
    if "port" in settings:
        workers.append(lambda: Exporter(connect(), cast("ExporterSettings", settings)).run())
    for worker in workers:
        Thread(target=run_forever, args=(worker,), daemon=True).start()


def run_forever(worker: Callable[[], None]) -> None:
    """Restart a worker after any error: Docker may restart, too."""
    while True:
        try:
            worker()
        except Exception as error:  # noqa: BLE001 - no error may stop the thread
            LOG.warning("metrics: %s", error)
        time.sleep(INTERVAL_SECONDS)
