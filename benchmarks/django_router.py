"""Measures a Django application while its primary is killed, and the overhead of haop.django without a fault.

Three applications of one project, each behind gunicorn, on one cluster of two nodes with haop's guard:

    kit       haop.django as docs/django.md has it
    multidb   django-multidb-router 0.11: reads to a replica, writes to the primary; both aliases multi-host
    plain     Django's own backend, multi-host, target_session_attrs=read-write

Cost: `router.db_for_read` in one process, and the request rate of a list page, in turn. Outage: 50 readers and one
writer on the application, one client that writes to the database itself; the primary is killed under them.
"""

import http.client
import json
import math
import os
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

import psycopg

from benchmarks.figures import record
from benchmarks.timing import RUNS
from haop.cluster import Cluster
from haop.postgres.connection import open_connection
from haop.system.waiting import wait_until
from tests import support
from tests.django.conftest import TABLE, restore_health
from tests.django.serving import REPOSITORY, Served, served, urls

READERS, PACE_SECONDS, TIMEOUT_SECONDS = 50, 0.1, 30.0
_RATE_SECONDS, _RATE_CLIENTS = 3.0, 4
_BASELINE_SECONDS, _AFTER_SECONDS = 4.0, 8.0
_PLAIN = {"ENGINE": "django.db.backends.postgresql"}
_WITHOUT = {"INSTALLED_APPS": ["tests.django.trial"], "MIDDLEWARE": []}
SIDES: Mapping[str, Mapping[str, Any]] = {
    "kit": {"settings": {"MIDDLEWARE": ["haop.django.HealthCheckMiddleware"]}},
    "multidb": {
        "databases": _PLAIN,
        "settings": {
            **_WITHOUT,
            "DATABASE_ROUTERS": ["multidb.PinningReplicaRouter"],
            "REPLICA_DATABASES": ["replica"],
            "MIDDLEWARE": ["multidb.middleware.PinningRouterMiddleware"],
        },
    },
    "plain": {"databases": _PLAIN, "settings": _WITHOUT},
}
_TIMED = """
import statistics, timeit, django
django.setup()
from django.db import connections, router
from tests.django.trial.models import Sample
connections["default"].ensure_connection()
runs = timeit.repeat(lambda: router.db_for_read(Sample), number=20000, repeat=9)
print(statistics.median(runs) / 20000 * 1e6)
"""


def main() -> None:
    """Measure the overhead, then one outage for each side and repetition."""
    repetitions = int(sys.argv[1]) if len(sys.argv) > 1 else 3
    with support.folder() as folder, support.running(support.make_project(folder / "shop", guard=True)) as cluster:
        primary = support.primary_of(cluster)
        support.sql(cluster, primary, TABLE, database="shop")
        support.sql(
            cluster,
            primary,
            "INSERT INTO samples (name) SELECT 'sample ' || n FROM generate_series(1, 1000) n",
            database="shop",
        )
        router_cost(cluster)
        request_rate(cluster)
        outages(cluster, repetitions)


def router_cost(cluster: Cluster) -> None:
    """Time `db_for_read` on a healthy cluster, with haop's router and with plain Django."""
    print("router.db_for_read, healthy: median of 9 times 20,000 calls", flush=True)
    found = {}
    for name in ("kit", "plain"):
        done = subprocess.run(
            (sys.executable, "-c", _TIMED),
            cwd=REPOSITORY,
            env=environment(cluster, SIDES[name]),
            capture_output=True,
            text=True,
            check=True,
        )
        found[name] = float(done.stdout)
        print(f"  {name:8} {found[name]:.2f} µs", flush=True)
    added = found["kit"] - found["plain"]
    print(f"  the router adds {added:.2f} µs (at most 2: {'met' if added <= 2 else 'MISSED'})", flush=True)


def environment(cluster: Cluster, side: Mapping[str, Any]) -> dict[str, str]:
    """The environment for running one side's Django project without an application server."""
    variables = {
        "TRIAL_DATABASES": json.dumps(side.get("databases", {})),
        "TRIAL_SETTINGS": json.dumps(side["settings"]),
    }
    return {**os.environ, **urls(cluster), **variables, "DJANGO_SETTINGS_MODULE": "tests.django.trial.settings"}


def request_rate(cluster: Cluster) -> None:
    """Measure requests per second of the list page, the sides in turn."""
    print(f"list page: requests a second, {_RATE_CLIENTS} clients, {_RATE_SECONDS:g} s each, in turn", flush=True)
    taken: dict[str, list[float]] = {name: [] for name in SIDES}
    with ExitStack() as stack:
        sites = {
            name: stack.enter_context(served(cluster, threads=8, live="/list", **side)) for name, side in SIDES.items()
        }
        for number in range(RUNS + 1):
            for name, site in sites.items():
                rate = one_rate(site)
                if number:
                    taken[name].append(rate)
    for name, values in taken.items():
        spread = f"[{min(values):.0f} to {max(values):.0f}], {len(values)} runs"
        print(f"  {name:8} {statistics.median(values):6.0f}/s {spread}", flush=True)
        record("django", name, {"rate": statistics.median(values)})
    pairs = [ours / theirs for ours, theirs in zip(taken["kit"], taken["plain"], strict=True)]
    ratio = statistics.median(pairs)
    print(
        f"  ratio kit / plain, median of pairs: {ratio:.3f} (at least 0.95: {'met' if ratio >= 0.95 else 'MISSED'})",
        flush=True,
    )


def one_rate(site: Served) -> float:
    """Requests per second of closed-loop clients on keep-alive connections."""
    counts, until = [0] * _RATE_CLIENTS, time.monotonic() + _RATE_SECONDS

    def run_client(number: int) -> None:
        link = connection(site)
        while time.monotonic() < until:
            link.request("GET", "/list")
            answer = link.getresponse()
            answer.read()
            assert answer.status == 200
            counts[number] += 1
        link.close()

    threads = [threading.Thread(target=run_client, args=(number,)) for number in range(_RATE_CLIENTS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return sum(counts) / _RATE_SECONDS


def connection(site: Served) -> http.client.HTTPConnection:
    return http.client.HTTPConnection(urlsplit(site.url).netloc, timeout=TIMEOUT_SECONDS)


@dataclass
class RequestLog:
    """The requests to one application: start time, latency, and status (0: no response)."""

    reads: list[tuple[float, float, int]] = field(default_factory=list)
    writes: list[tuple[float, float, int]] = field(default_factory=list)
    direct: list[tuple[float, float, int]] = field(default_factory=list)  # writes that bypass Django

    def run_client(self, site: Served, until: threading.Event, *, write: bool) -> None:
        """Run one client; it reconnects after an error."""
        requests, link = (self.writes if write else self.reads), connection(site)
        pace = 0.01 if write else PACE_SECONDS
        while not until.wait(pace):
            begun = time.monotonic()
            try:
                link.request("POST" if write else "GET", "/save" if write else "/list")
                answer = link.getresponse()
                answer.read()
                status = answer.status
            except (OSError, http.client.HTTPException):
                link.close()
                status = 0
            requests.append((begun, time.monotonic() - begun, status))
        link.close()


@dataclass(frozen=True)
class Outage:
    """The figures of one outage; times are in seconds."""

    failed: int
    total: int
    slowest: float
    p99_normal: float
    p99_back: float | None  # seconds after the fault; None if p99 did not recover during the run
    database: float | None
    application: float | None


def outages(cluster: Cluster, repetitions: int) -> None:
    """Kill the primary under each side in turn."""
    print(f"SIGKILL of the primary under {READERS} readers, {repetitions} repetitions, the sides in turn", flush=True)
    found: dict[str, list[Outage]] = {name: [] for name in SIDES}
    for _ in range(repetitions):
        for name, side in SIDES.items():
            restore_health(cluster)
            found[name].append(one := outage(cluster, side))
            print(f"  {name:8} {summary(one)}", flush=True)
    for name, runs in found.items():
        failed, total = sum(run.failed for run in runs), sum(run.total for run in runs)
        slowest, late = max(run.slowest for run in runs), ", ".join(map(write_delay, runs))
        print(f"  {name:8} {failed} of {total} pages failed, slowest {slowest:.2f} s; saves after the database: {late}")
        # No recovery during the run counts as infinite, so that it replaces the older figure.
        normal = max(math.inf if run.p99_back is None else run.p99_back for run in runs)
        later = [
            math.inf if None in {run.database, run.application} else run.application - run.database for run in runs
        ]
        cells = {"failed": (failed, total), "slowest": (slowest, normal), "writes": (min(later), max(later))}
        record("django", name, cells)


def summary(run: Outage) -> str:
    return (
        f"{run.failed} of {run.total} pages failed, slowest {run.slowest:.2f} s; p99 {run.p99_normal * 1000:.0f} ms, "
        f"normal again after {seconds(run.p99_back)}; writes: database {seconds(run.database)}, "
        f"application {seconds(run.application)}"
    )


def seconds(value: float | None) -> str:
    return "never" if value is None else f"{value:.2f} s"


def write_delay(one: Outage) -> str:
    """The delay between the database's first write and the application's."""
    if one.database is None or one.application is None:
        return "never"
    return f"{one.application - one.database:+.2f} s"


def outage(cluster: Cluster, side: Mapping[str, Any]) -> Outage:
    """Measure one outage: a baseline, the fault, and the recovery."""
    log, until = RequestLog(), threading.Event()
    with served(cluster, threads=READERS + 8, live="/list", **side) as site:
        jobs = [
            threading.Thread(target=log.run_client, args=(site, until), kwargs={"write": False}) for _ in range(READERS)
        ]
        jobs += [threading.Thread(target=log.run_client, args=(site, until), kwargs={"write": True})]
        jobs += [threading.Thread(target=write_directly, args=(cluster, log, until))]
        for job in jobs:
            job.start()
        try:
            wait_until(lambda: len(log.reads) > 10 * READERS, deadline=60, waiting_for="pages")
            time.sleep(_BASELINE_SECONDS)
            primary = support.primary_of(cluster)
            cluster.runtime.kill(primary)
            fault = time.monotonic()
            time.sleep(_AFTER_SECONDS)
        finally:
            until.set()
            for job in jobs:
                job.join()
    return figures(log, fault)


def write_directly(cluster: Cluster, log: RequestLog, until: threading.Event) -> None:
    """Write without Django every 10 ms on one connection; reconnect if a reply takes more than a second."""
    endpoints = tuple(cluster.runtime.endpoint(node.name) for node in cluster.project.spec.nodes)
    link = None
    while not until.wait(0.01):
        begun = time.monotonic()
        try:
            link = link or open_connection(
                endpoints, cluster.accounts.application, answer_seconds=1.0, target_session_attrs="read-write"
            )
            link.execute("INSERT INTO samples (name) VALUES ('direct')")
            log.direct.append((begun, time.monotonic() - begun, 200))
        except psycopg.Error:
            if link:
                link.close()
            link = None
    if link:
        link.close()


def figures(log: RequestLog, fault: float) -> Outage:
    """Compute the figures; times are relative to the fault."""
    baseline = [took for begun, took, _ in log.reads if begun + took < fault]
    normal = p99(baseline)
    slots: dict[int, list[float]] = {}
    for begun, took, _ in log.reads:
        if begun + took >= fault:
            slots.setdefault(int((begun + took - fault) / 0.25), []).append(took)
    # Recovered: no later 0.25 s window has a p99 above both twice the baseline and 50 ms.
    slow = [number for number, took in slots.items() if p99(took) > max(2 * normal, 0.05)]
    back = (max(slow) + 1) * 0.25 if slow else 0.0
    return Outage(
        failed=sum(status != 200 for _, _, status in log.reads),
        total=len(log.reads),
        slowest=max(took for _, took, _ in log.reads),
        p99_normal=normal,
        p99_back=back if back < _AFTER_SECONDS else None,
        database=first_success(log.direct, fault),
        application=first_success(log.writes, fault),
    )


def p99(values: list[float]) -> float:
    """The 99th percentile."""
    return sorted(values)[min(len(values) - 1, int(len(values) * 0.99))]


def first_success(requests: list[tuple[float, float, int]], fault: float) -> float | None:
    """Seconds from the fault to the first success of a request that began after it."""
    return min(
        (begun + took - fault for begun, took, status in requests if begun > fault and status == 200), default=None
    )


if __name__ == "__main__":
    main()
