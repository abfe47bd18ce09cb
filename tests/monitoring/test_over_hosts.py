"""Prometheus with Patroni: the same alerts and the same alert drill, with metrics from the watchers."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress

import pytest

from haop.cluster import Cluster
from haop.errors import DeadlineExceeded
from haop.monitoring import prometheus
from haop.monitoring.metrics import ROWS
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import take_backup
from tests.conftest import Haop, require_compose
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import monitored
from tests.monitoring.test_alerts import ALERTS

# Metrics that no watcher has (commands run on the operators' machines, and certificates last for ten years), and
# metrics that exist only after a failover.
UNKNOWN = {
    "haop_finding",
    "haop_certificate_expiry_timestamp_seconds",
    "haop_last_failover_timestamp_seconds",
    "haop_last_drill_timestamp_seconds",
    "haop_replication_lag_seconds",
}


@pytest.fixture(scope="module")
def receiver() -> Iterator[Receiver]:
    require_compose()
    with Receiver().running() as running:
        yield running


@pytest.fixture(scope="module")
def shop(receiver: Receiver) -> Iterator[Cluster]:
    with support.folder() as folder:
        tables = f'exporter = true\n[backup]\nrepository = "{folder}"\ntimes = ["03:00"]'
        settings = {"archive_mode": "on", "archive_command": "true"}
        with monitored(receiver, tables, runtime="hosts", durability="sync", parameters=settings) as cluster:
            take_backup(cluster)
            yield cluster


def test_every_expression_has_a_series(shop: Cluster) -> None:
    expressions = {panel.expression for line in ROWS for panel in line} | {rule["expr"] for rule in ALERTS.values()}
    wanted = {name for expression in expressions for name in re.findall(r"haop_\w+", expression)} - UNKNOWN
    wanted |= {"pg_up == 1", "pg_stat_database_xact_commit"}

    def missing() -> set[str]:
        return {expression for expression in wanted if not prometheus.query(shop, expression)}

    with suppress(DeadlineExceeded):
        wait_until(lambda: not missing(), deadline=90, pause=5, waiting_for="a series for each expression")
    assert missing() == set()


def test_standby_not_streaming_alert_is_delivered_and_resolved(haop: Haop, shop: Cluster, receiver: Receiver) -> None:
    done = haop("-C", str(shop.project.root), "drill", "alert", "standby-not-streaming", "--yes", "--json")
    (test, result) = json.loads(done.out)["alerts"]
    assert (done.code, test["word"], result["word"]) == (0, "passed", "passed"), done.out
    standby = support.standby_of(shop)
    assert f"{shop.project.spec.name}: drill: {standby} does not receive what the primary writes" in receiver.titles()


def test_heartbeat_url_is_pinged(receiver: Receiver, shop: Cluster) -> None:
    assert shop.project.spec.hosts
    wait_until(lambda: receiver.beats, deadline=90, waiting_for="a heartbeat")


def test_switchover_is_notified(haop: Haop, shop: Cluster, receiver: Receiver) -> None:
    assert haop("-C", str(shop.project.root), "switchover", "--yes").code == 0
    title = f"{shop.project.spec.name}: A standby has replaced the primary; see haop events"
    wait_until(lambda: title in receiver.titles(), deadline=90, waiting_for="the message")
