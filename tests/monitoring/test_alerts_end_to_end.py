"""Every alert, provoked on a real cluster, reaches a webhook through Prometheus and Alertmanager."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import PurePosixPath

import pytest

from haop.backup.config import Archive
from haop.cluster import Cluster
from haop.drills import alerts
from haop.errors import HaopError
from haop.monitoring import prometheus
from haop.monitoring.config import Monitoring
from haop.project import guard_hold
from haop.project.audit import record
from haop.runtimes.hosts.stack import packed
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import take_backup
from tests.conftest import require_compose
from tests.guard.conftest import await_primary
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import docker_bridge_address, monitored
from tests.monitoring.test_alerts import ALERTS, RULES

# Lower the thresholds that need hours or gigabytes; the rest of each rule stays unchanged.
SOONER = {
    r"for: \w+": "for: 1s", r"> 900 and": "> 1 and",
    r"64 \* 1024 \* 1024": "1024",
    r"2 \* 1024 \* 1024 \* 1024": "1024",
    r"> 500e6": "> 10", r"26 \* 3600": "1", r"> 300$": "> 8", r"(21|3) \* 86400": "1e10", r"< 0\.[13]$": "< 1.1",
    r"\) < 0 and": ") < 1e18 and",  # whether this machine's disk fills depends on all other tests
}  # fmt: skip
TABLES = """
[pooler]
port = {port}

[backup]
repository = "{folder}"
times = ["03:00"]

[drills]
every = "1d"
"""


@pytest.mark.matrix_only
def test_every_alert_reaches_a_webhook() -> None:
    require_compose()
    with Receiver(docker_bridge_address()).running() as receiver, support.folder() as folder, ExitStack() as until:
        tables = TABLES.format(port=support.free_ports(1), folder=folder)
        settings = {"archive_mode": "on", "archive_command": "true"}
        shop = until.enter_context(monitored(receiver, tables, durability="sync", parameters=settings))
        take_backup(shop)
        lower_thresholds(shop)
        for provoke in (drill_alerts, failover_alerts, operator_mistakes, two_primaries):
            until.enter_context(provoke(shop))
        wait_until(lambda: delivered_alerts(shop) >= {*ALERTS}, deadline=240, pause=1, waiting_for="all alerts")


def lower_thresholds(shop: Cluster) -> None:
    """Reload the rules with thresholds of seconds instead of hours."""
    text, containers = RULES.read_text(), support.containers(shop).stack.containers
    for long, short in SOONER.items():
        text, count = re.subn(long, short, text, flags=re.MULTILINE)
        assert count, long
    containers.files.put(Monitoring.name, PurePosixPath("/opt/haop"), packed({RULES.name: text}, 0, 0o444))
    reload = 'for i in /proc/[0-9]*; do if grep -qx prometheus "$i/comm"; then kill -HUP "${i#/proc/}"; fi; done'
    containers.execute(Monitoring.name, "sh", "-c", reload, user="9090")


def delivered_alerts(shop: Cluster) -> set[str]:
    """The alerts that the webhook has accepted."""
    found = set()
    for line in shop.runtime.logs([Monitoring.name]):
        with suppress(ValueError):
            sent = json.loads(line.message.partition("\n")[0].removeprefix("haop: "))
            found |= {sent["alert"]} if any(sent["receivers"].values()) else set()
    return found


@contextmanager
def drill_alerts(shop: Cluster) -> Iterator[None]:
    """Provoke the alerts that `haop drill alert` can provoke."""
    for each in (*alerts.ALERT_DRILLS, alerts.TEST):
        with prometheus.marked_as_drill(shop, each.name), each.fault(shop):
            # The guard refreshes expensive metrics after each event, otherwise once a minute.
            record(shop.project, "test", each.name)
            wait_until(lambda: each.alert in delivered_alerts(shop), deadline=120, pause=0.5, waiting_for=each.alert)  # noqa: B023
    yield


@contextmanager
def failover_alerts(shop: Cluster) -> Iterator[None]:
    """Provoke a failover."""
    wait_until(lambda: shop.engine.observe().streams(support.standby_of(shop)), deadline=90, waiting_for="the standby")
    old = support.primary_of(shop)
    shop.runtime.kill(old)
    await_primary(shop, but=old)
    wait_until(lambda: shop.engine.observe().streams(old), deadline=90, waiting_for=f"{old} to stream")
    yield


@contextmanager
def operator_mistakes(shop: Cluster) -> Iterator[None]:
    """Provoke the alerts for an operator's mistakes and omissions, all at once."""
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    guard_hold.pause(shop.project, None, "a test")
    with support.connect(shop, primary, shop.accounts.application) as idle_session:
        idle_session.execute("BEGIN")
        signal_replay(shop, standby, "STOP")
        for statement in (
            "SELECT pg_create_physical_replication_slot('left', true)",
            "ALTER SYSTEM SET archive_command = 'false'",
            "SELECT pg_reload_conf()",
            "SELECT pg_logical_emit_message(false, 'test', repeat('x', 10000))",
            "SELECT pg_switch_wal()",
            "CHECKPOINT",
            "ALTER ROLE shop NOLOGIN",
        ):
            support.sql(shop, primary, statement)
        shop.runtime.pause(Archive.name)
        yield
        with suppress(HaopError):
            shop.runtime.resume(Archive.name)


@contextmanager
def two_primaries(shop: Cluster) -> Iterator[None]:
    """Promote a standby by hand while the guard is paused."""
    others = {*ALERTS} - {"HaopTwoPrimaries"}
    wait_until(lambda: delivered_alerts(shop) >= others, deadline=200, pause=1, waiting_for="the others")
    signal_replay(shop, standby := support.standby_of(shop), "CONT")
    support.sql(shop, standby, "SELECT pg_promote()")
    yield


def signal_replay(shop: Cluster, standby: str, name: str) -> None:
    """Signal the startup process: a replay that an operator has paused does not count as lag."""
    script = f'for i in /proc/[0-9]*; do if grep -aq "[s]tartup" $i/cmdline; then kill -{name} ${{i#/proc/}}; fi; done'
    support.containers(shop).stack.containers.execute(standby, "sh", "-c", script)
