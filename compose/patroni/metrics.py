"""The metrics of a cluster over several hosts, named as on one machine (docs/metrics.md).

The watcher of each host measures its own nodes, and leaves that in etcd. The one beside Prometheus gathers it there,
and asks each Patroni at every scrape.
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
from typing import Any, Protocol

import docker
import requests

LOG = logging.getLogger("haop")
PAUSE_SECONDS, STALE_SECONDS = 30, 120
# In the container of a node, as the user of its server; port and query are the arguments.
MEASURE = """
timeout 10 df -PB1 "$PGDATA" | tail -n 1
export PGPASSWORD="$(cat /etc/haop/superuser_password)" PGOPTIONS='-c statement_timeout=5s' PGCONNECT_TIMEOUT=3
timeout 10 psql -XAtqw -h /var/run/postgresql -p "$0" -U postgres -c "$1"
"""

Document = dict[str, Any]  # JSON
Series = tuple[str, dict[str, str], float]  # name, labels, value


class Watcher(Protocol):
    """What this module needs of watch.py, which imports it."""

    session: requests.Session

    def ask(self, what: str, document: Document) -> Document:
        """The answer of etcd; empty if no member answers."""

    def run_in(self, service: str, *command: str, user: str = "") -> str:
        """What a command prints in the container of a service."""


class Measuring:
    """Leaves in etcd how the services of this host are."""

    def __init__(self, watcher: Watcher, settings: Document) -> None:
        self.watcher = watcher
        self.folder = settings["folder"]  # of etcd
        self.nodes = settings["nodes"]  # of this host, with their ports
        self.query = settings["query"]
        self.archive = settings["archive"]  # the service with the backups, if it is here
        self.scheduled = settings["scheduled"]  # whether it takes them by itself

    def run(self) -> None:
        """Twice a minute."""
        while True:
            for name in (*self.nodes, *filter(None, [self.archive])):
                try:
                    series = [*(self.of_archive() if name == self.archive else self.of_node(name))]
                except (docker.errors.DockerException, requests.RequestException, LookupError, ValueError) as error:
                    LOG.info("%s: %s", name, error)  # it may be stopped; if it is not, `Gathering` says so
                    continue
                self.watcher.ask("put", {"key": encoded(self.folder + name), "value": encoded(json.dumps(series))})
            time.sleep(PAUSE_SECONDS)

    def of_node(self, node: str) -> Iterator[Series]:
        """The disk of a node, and what its server says; nothing of that if it does not answer."""
        printed = self.watcher.run_in(node, "sh", "-c", MEASURE, str(self.nodes[node]), self.query)
        disk, _, said = printed.partition("\n")
        size, _, free = disk.split()[1:4]
        yield "haop_disk_free_bytes", {"node": node}, int(free)
        yield "haop_disk_size_bytes", {"node": node}, int(size)
        if not said:
            return
        found = json.loads(said)
        for name, value in found["vitals"][0].items():
            yield f"haop_{name}{'_total' if name in {'commits', 'deadlocks'} else ''}", {"node": node}, value
        for cause, value in found["checkpoints"][0].items():
            yield "haop_checkpoints_total", {"node": node, "cause": cause}, value
        for slot in found["slots"] or ():
            yield "haop_slot_active", {"node": node, "slot": slot["name"]}, slot["active"]
            yield "haop_slot_retained_bytes", {"node": node, "slot": slot["name"]}, slot["retained_bytes"]
        for archiver in found["archiver"] or ():
            yield "haop_archive_command_failing", {"node": node}, archiver["failing"]

    def of_archive(self) -> Iterator[Series]:
        """What `backup.sh health` prints."""
        for line in self.watcher.run_in(
            self.archive, "sh", "/etc/haop/backup.sh", "health", user="postgres"
        ).splitlines():
            match line.split():
                case ["current", at, *_]:
                    yield "haop_archive_timestamp_seconds", {}, float(at)
                case ["free", kibibytes, _]:
                    yield "haop_archive_free_bytes", {}, int(kibibytes) * 1024
                case ["restorable", newest] if self.scheduled:
                    begun = datetime.strptime(newest, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
                    yield "haop_last_backup_timestamp_seconds", {}, begun.timestamp()


class Gathering:
    """Answers Prometheus, on this host only."""

    def __init__(self, watcher: Watcher, settings: Document) -> None:
        self.watcher = watcher
        self.port = settings["port"]
        self.secret = settings["secret"].encode()
        self.folder = settings["folder"]
        self.rest = settings["rest"]  # the URL of each node's Patroni
        self.watchers = settings["watchers"]  # who measures each service
        self.sync = settings["sync"]  # whether commits are to wait for a standby
        self.pool = ThreadPoolExecutor(len(self.rest) + 1)
        # Of each service: its revision in etcd, and when that was new.
        self.newest: dict[str, tuple[str | None, float]] = dict.fromkeys(self.watchers, (None, time.monotonic()))

    def run(self) -> None:
        """Until an error."""
        outer = self

        class Handler(BaseHTTPRequestHandler):
            timeout = 5  # for a client that says nothing

            def do_GET(self) -> None:
                """All metrics."""
                body = "".join(map(line, outer.series())).encode()
                self.send_response(200)
                self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
                self.send_header("Content-Length", str(len(body)))
                # Any user of this host could listen here while the watcher restarts.
                asked = self.headers.get("Nonce", "").encode("latin-1")
                self.send_header("Proof", hmac.new(outer.secret, asked + body, "sha256").hexdigest())
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                """Nothing: there is a request every few seconds."""

        with ThreadingHTTPServer(("127.0.0.1", self.port), Handler) as server:
            server.serve_forever()

    def series(self) -> Iterator[Series]:
        """Name, labels and value of each."""
        last = self.folder[:-1] + chr(ord(self.folder[-1]) + 1)
        # Also from a member without a majority: then the metrics matter most.
        wanted = {"key": encoded(self.folder), "range_end": encoded(last), "serializable": True}
        measured = self.pool.submit(self.watcher.ask, "range", wanted)  # meanwhile
        found = dict(zip(self.rest, self.pool.map(self.ask_patroni, self.rest), strict=True))
        yield from self.of_patroni(found)
        yield from self.of_watchers(measured.result().get("kvs", []), found)

    def of_watchers(self, measured: Sequence[Document], found: Mapping[str, Document]) -> Iterator[Series]:
        """What they have left in etcd, and which of them leave nothing new. The clocks of the hosts may differ."""
        now = time.monotonic()
        for each in measured:
            name = b64decode(each["key"]).decode().removeprefix(self.folder)
            if self.newest.get(name, (None,))[0] != each["mod_revision"]:
                self.newest[name] = each["mod_revision"], now
            # What the archive has left are times: that they grow old is what its alerts wait for.
            if now - self.newest[name][1] < STALE_SECONDS or name in self.watchers.keys() - self.rest.keys():
                yield from json.loads(b64decode(each["value"]))
        silent = {
            watcher
            for name, watcher in self.watchers.items()
            if now - self.newest[name][1] > STALE_SECONDS and "xlog" in found.get(name, {})
        }
        for watcher in silent:
            yield "haop_finding", {"code": "guard-stalled", "severity": "error", "node": watcher}, 1

    def of_patroni(self, found: Mapping[str, Document]) -> Iterator[Series]:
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
            yield from self.of_standbys(up, up[primaries[0]])
            for *_, at, _leader in (self.ask_patroni(primaries[0], "history") or [])[-1:]:
                yield "haop_last_failover_timestamp_seconds", {}, datetime.fromisoformat(at).timestamp()

    def of_standbys(self, up: Mapping[str, Document], primary: Document) -> Iterator[Series]:
        """The lag of each standby, and the number of synchronous ones."""
        end = primary["xlog"]["location"]
        for node, status in up.items():
            if status is not primary and not status["xlog"]["paused"]:
                yield "haop_replication_lag_bytes", {"node": node}, max(0, end - status["xlog"]["replayed_location"])
        if self.sync:
            senders = [each for each in primary.get("replication", []) if each["application_name"] in self.rest]
            confirm = [each["state"] == "streaming" and each["sync_state"] in {"sync", "quorum"} for each in senders]
            yield "haop_synchronous_standbys", {}, sum(confirm)

    def ask_patroni(self, node: str, what: str = "patroni") -> Any:
        """What it says, by default of its server; nothing if it does not answer."""
        try:
            return self.watcher.session.get(f"{self.rest[node]}/{what}", timeout=2).json()
        except (requests.RequestException, ValueError):
            return {}


def line(series: Series) -> str:
    """In Prometheus' text format."""
    name, labels, value = series
    return f"{name}{{{','.join(f'{key}={json.dumps(text)}' for key, text in labels.items())}}} {float(value)!r}\n"


def encoded(text: str) -> str:
    """As etcd's gateway wants it."""
    return b64encode(text.encode()).decode()


def begin(make_watcher: Callable[[], Watcher], settings: Document) -> None:
    """Measure, and gather beside Prometheus; the threads end with the process."""
    for work in (Measuring, *([Gathering] if "port" in settings else [])):
        Thread(target=go_on, args=(work, make_watcher, settings), daemon=True).start()


def go_on(work: type[Measuring | Gathering], make_watcher: Callable[[], Watcher], settings: Document) -> None:
    """Begin again after every error: Docker may restart, too."""
    while True:
        try:
            work(make_watcher(), settings).run()
        except Exception as error:  # noqa: BLE001 - whatever it was
            LOG.warning("metrics: %s", error)
        time.sleep(PAUSE_SECONDS)
