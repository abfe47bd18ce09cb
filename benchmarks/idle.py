"""The processor time and memory that haop adds to an idle stack with alerts and a store.

The figures come from the containers' cgroups, and include the database's share. With --stacks, so many protected
stacks idle together. Afterwards each must archive a new row, and send an alert when its database stops.

Needs root, and Docker on this machine's kernel.
"""

import argparse
import json
import logging
import os
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

from benchmarks import stack
from benchmarks.figures import record
from benchmarks.stack import Stack
from haop.system.waiting import wait_until
from tests import support
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.bridge import docker_bridge

_AUTOVACUUM_SECONDS, _UPLOAD_SECONDS, _IDLE_SECONDS = 75, 180, 300
_AT_ONCE, _MEMORY_SAMPLES = 3, 5
_ARCHIVED = """SELECT count(*) FROM pg_stat_replication
    WHERE application_name = 'haop_archive' AND write_lsn >= pg_current_wal_flush_lsn()"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stacks", type=int, default=1, help="protected ones; figures are recorded only for 1")
    parser.add_argument("--seconds", type=int, default=_IDLE_SECONDS, help="figures are recorded only for the default")
    options = parser.parse_args()
    logging.getLogger("werkzeug").setLevel(logging.WARNING)  # the store would print each request
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed haop has its bytecode
    with ExitStack() as everything:
        store, inbox = everything.enter_context(Store(docker_bridge()).running()), everything.enter_context(_inbox())
        names = ["plain", *(f"protected{number}" for number in range(options.stacks))]
        sides = everything.enter_context(_stacks(names, store, inbox, shares_network=options.stacks > 1))
        settle([*sides.values()], min(1, options.seconds / _IDLE_SECONDS))
        shares = idle(sides, options.seconds)
        del sides["plain"]
        for name, side in sides.items():
            print(name, "MiB:", {service: round(size, 1) for service, size in memory(side).items()}, flush=True)
        verify([*sides.values()], inbox)
    plain = shares.pop("plain")["db"]
    cells = {
        name: {**each, "db": each["db"] - plain, "added": sum(each.values()) - plain} for name, each in shares.items()
    }
    for name, each in cells.items():
        print(name, {row: round(share, 3) for row, share in each.items()})
    print(f"the plain container: {plain:.3f}")
    if (options.stacks, options.seconds) == (1, _IDLE_SECONDS):
        record("idle", "measured", cells["protected0"])


@contextmanager
def _stacks(names: Sequence[str], store: Store, inbox: Inbox, *, shares_network: bool) -> Iterator[dict[str, Stack]]:
    """Run a stack for each name, and protect all but the plain one. Some are made at once: each waits much."""
    contexts = {name: ExitStack() for name in names}

    def make(name: str) -> Stack:
        folder = contexts[name].enter_context(support.folder()) / f"idle{os.getpid()}{name}"
        side = contexts[name].enter_context(stack.running(folder, shares_network=shares_network))
        if name != "plain":
            protect(side, store, inbox)
        print(f"{side.name} runs", flush=True)
        return side

    try:
        with ThreadPoolExecutor(_AT_ONCE) as pool:
            sides = dict(zip(names, pool.map(make, names), strict=True))
        yield sides
    finally:
        with ThreadPoolExecutor(_AT_ONCE) as pool:
            list(pool.map(ExitStack.close, contexts.values()))


class Inbox(ThreadingHTTPServer):
    """Receives the alerts; `first_at` has for each path the time of the first one about a stopped database."""

    def __init__(self) -> None:
        first_at = self.first_at = dict[str, float]()

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                title = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["title"]
                print(f"alert: {title}", flush=True)
                if "does not answer" in title:
                    first_at.setdefault(self.path, time.monotonic())
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        super().__init__(("127.0.0.1", 0), Handler)


@contextmanager
def _inbox() -> Iterator[Inbox]:
    with Inbox() as inbox:
        threading.Thread(target=inbox.serve_forever, daemon=True).start()
        try:
            yield inbox
        finally:
            inbox.shutdown()


def protect(side: Stack, store: Store, inbox: Inbox) -> None:
    offsite = f'[offsite]\nstore = "s3://{BUCKET}/{side.name}"\nendpoint = "{store.url}"\nregion = "us-east-1"'
    offsite += '\ndrill_every = "0s"'
    keys = f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=benchmark"
    side.protect(f"json://127.0.0.1:{inbox.server_port}/{side.name}", config=offsite, env=keys)


def settle(sides: Sequence[Stack], share: float) -> None:
    """Wait until the servers are idle, or for a share of that time.

    A new server writes WAL by itself: autovacuum analyses its catalogues, and that causes one more checkpoint.
    """
    time.sleep(share * _AUTOVACUUM_SECONDS)
    for side in sides:
        with psycopg.connect(side.conninfo, autocommit=True) as link:
            link.execute("CHECKPOINT")
    time.sleep(share * _UPLOAD_SECONDS)


def idle(sides: Mapping[str, Stack], seconds: int) -> dict[str, dict[str, float]]:
    """Return for each stack the per cent of a core that each of its services takes."""
    groups = {
        (name, service): group
        for name, side in sides.items()
        for service in ("db", "guard", "backup", "offsite")
        for group in side.groups(f"{side.name if service == 'db' else side.cluster}-{service}-")
    }
    before = {key: stack.cpu_seconds(group) for key, group in groups.items()}
    time.sleep(seconds)
    shares: dict[str, dict[str, float]] = {name: {} for name in sides}
    for (name, service), group in groups.items():
        shares[name][service] = 100 * (stack.cpu_seconds(group) - before[name, service]) / seconds
    return shares


def memory(side: Stack) -> dict[str, float]:
    """Return the MiB of each of haop's services: the median of some samples, because programs come and go."""
    groups = {service: side.groups(f"{side.cluster}-{service}-")[0] for service in ("guard", "backup", "offsite")}
    samples: dict[str, list[int]] = {service: [] for service in groups}
    for _ in range(_MEMORY_SAMPLES):
        for service, group in groups.items():
            samples[service].append(stack.memory_bytes(group))
        time.sleep(1)
    return {service: statistics.median(sizes) / 2**20 for service, sizes in samples.items()}


def verify(sides: Sequence[Stack], inbox: Inbox) -> None:
    """A service that has failed costs nothing, and would win."""
    for side in sides:
        with psycopg.connect(side.conninfo, autocommit=True) as link:
            link.execute("CREATE TABLE after_idling AS SELECT 1")
            wait_until(
                lambda link=link: link.execute(_ARCHIVED).fetchone() == (1,), deadline=30, waiting_for="the archive"
            )
    written = time.time()
    for side in sides:
        copied = side.folder.parent / "backups" / "offsite.copied"
        wait_until(lambda file=copied: int(file.read_text()) > written, deadline=120, pause=1, waiting_for="the store")
    inbox.first_at.clear()
    subprocess.run(("docker", "kill", *(f"{side.name}-db-1" for side in sides)), check=True, capture_output=True)
    killed = time.monotonic()
    for side in sides:
        path = f"/{side.name}"
        wait_until(partial(inbox.first_at.get, path), deadline=300, pause=0.2, waiting_for=f"the alert of {side.name}")
        print(f"{side.name} archives, uploads, and alerts after {inbox.first_at[path] - killed:.0f} s", flush=True)


if __name__ == "__main__":
    main()
