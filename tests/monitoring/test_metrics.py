"""The Prometheus metrics of a real cluster's guard."""

import json
import re
import subprocess
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from unittest.mock import patch

import psycopg
from prometheus_client.parser import text_string_to_metric_families

from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.errors import DeadlineExceeded
from haop.monitoring.metrics import METRICS, ROWS
from haop.monitoring.pages import Pages
from haop.monitoring.snapshot import Sampler
from haop.system.waiting import wait_until
from tests import support
from tests.addons.pooler.support import pooler_table
from tests.backup.support import archived, take_backup
from tests.conftest import OLDEST, require
from tests.guard.conftest import await_primary, await_watching
from tests.monitoring.alert_rules import ALERTS
from tests.monitoring.support import prometheus_of, series
from tests.support import Quiet

# The fields of a drill report that become metrics. A real drill's values would vary on a busy machine.
OF_A_FOLLOWER = (
    "haop_follower_lag_bytes",
    "haop_follower_lag_seconds",
    "haop_follower_files_age_seconds",
    "haop_other_machine_seen_timestamp_seconds",
)
REPORT = {"verdict": "passed", "write_recovery_seconds": 0.25, "lost_writes": 0}


@contextmanager
def cluster_with_all_metrics(runtime: str, major: int) -> Iterator[Cluster]:
    """A cluster with a backup, a drill report and a failover, so that every metric has a value."""
    more = f'times = ["03:00"]\n{pooler_table(runtime)}'
    with archived(runtime, postgres=require(major, runtime), durability="sync", guard=True, more=more) as cluster:
        config = cluster.project.root / "haop.toml"
        config.write_text(re.sub(r"# metrics = \d+", f"metrics = {support.free_ports(1)}", config.read_text()))
        again = Cluster.of(load_folder(cluster.project.root))
        up(again, Quiet())
        await_watching(again)
        take_backup(again)
        (again.project.dot_haop / "drills").mkdir(exist_ok=True)
        (again.project.dot_haop / "drills" / "20260101T000000-failover.json").write_text(json.dumps(REPORT))
        old = support.primary_of(again)
        again.runtime.kill(old)
        await_primary(again, but=old)
        wait_until(lambda: again.engine.observe().streams(old), deadline=90, waiting_for=f"{old} to stream")
        yield again


def scraped(cluster: Cluster) -> dict[str, list[tuple[dict[str, str], float]]]:
    """All series by metric name, as the alert rules spell it."""
    url = f"http://127.0.0.1:{cluster.project.spec.guard.metrics}/metrics"
    with urllib.request.urlopen(url, timeout=10) as answer:
        families = text_string_to_metric_families(answer.read().decode())
        found: dict[str, list[tuple[dict[str, str], float]]] = {}
        for sample in (sample for family in families for sample in family.samples):
            found.setdefault(sample.name, []).append((dict(sample.labels), sample.value))
    return found


def test_scrape_has_every_metric_and_is_cheap(runtime: str) -> None:
    """On the oldest version; test_over_hosts.py reads the statistics views of the newer ones."""
    with cluster_with_all_metrics(runtime, OLDEST) as shop:
        assert_every_metric_has_a_series(shop)
        assert_every_expression_has_a_series(shop)
        assert_scrape_is_cheap(shop)
        standby = support.standby_of(shop)
        shop.runtime.pause(standby)
        try:
            found = scraped(shop)
        finally:
            shop.runtime.resume(standby)
        assert ({"node": standby}, 0.0) in found["haop_node_up"]
        assert ({"node": standby}, 0.0) in found["haop_standby_streaming"]


def assert_every_metric_has_a_series(shop: Cluster) -> None:
    found: dict[str, list[tuple[dict[str, str], float]]] = {}

    def missing() -> set[str]:
        with suppress(OSError):  # the metrics process starts after the guard, at low priority
            found.update(scraped(shop))
        return {metric.name for metric in METRICS} - found.keys() - unavailable_metrics(shop)

    # Expensive metrics are refreshed once a minute, and the archive may still be switching to the new primary.
    with suppress(DeadlineExceeded):
        wait_until(lambda: not missing(), deadline=150, pause=0.5, waiting_for="all metrics")
    assert not missing()
    assert found["haop_last_drill_passed"] == [({}, 1.0)]
    assert found["haop_primaries"] == [({}, 1.0)]
    assert ({"by": "guard", "outcome": "done"}, 1.0) in found["haop_failovers_total"]
    assert time.time() - found["haop_last_failover_timestamp_seconds"][0][1] < 600


def unavailable_metrics(shop: Cluster) -> set[str]:
    """The metrics that this build of PostgreSQL cannot have, and those that need a second machine or an application."""
    of_tls = () if shop.runtime.tls else ("haop_certificate_expiry_timestamp_seconds",)
    of_store = {"haop_offsite_restorable", "haop_offsite_proved_timestamp_seconds", "haop_offsite_lag_seconds"}
    return {*OF_A_FOLLOWER, "haop_file_backup_timestamp_seconds", *of_tls, *of_store}


def assert_every_expression_has_a_series(shop: Cluster) -> None:
    """Query a real Prometheus for the expressions of the alerts, the dashboard and the documentation."""
    wanted = {panel.expression for line in ROWS for panel in line} | {metric.name for metric in METRICS}
    wanted |= {name for rule in ALERTS.values() for name in re.findall(r"haop_\w+", rule["expr"])}
    # haop_finding exists only during a problem.
    wanted -= {"haop_finding", *unavailable_metrics(shop)}
    with prometheus_of(shop) as port:

        def missing() -> set[str]:
            return {expression for expression in wanted if not series(port, expression)}

        with suppress(DeadlineExceeded):
            wait_until(lambda: not missing(), deadline=60, pause=0.5, waiting_for="a series for each expression")
        assert not missing()


def assert_scrape_is_cheap(shop: Cluster) -> None:
    """A scrape uses the sessions that it has, starts no program, and leaves the slow metrics to the background."""
    refreshers: list[threading.Thread] = []
    with closing(Sampler(shop)) as sampler:
        sampler.refresh_slow_metrics()
        pages = Pages(sampler)
        with (
            patch.object(sampler, "refresh_slow_metrics", lambda *_: refreshers.append(threading.current_thread())),
            patch.object(psycopg.Connection, "connect", wraps=psycopg.Connection.connect) as logins,
            patch.object(subprocess, "Popen", wraps=subprocess.Popen) as programs,
        ):
            for _ in range(50):
                pages.page("/metrics")
    assert 0 < logins.call_count < 10, "one for each node, and another after a late answer"
    assert not programs.called
    assert threading.current_thread() not in refreshers
