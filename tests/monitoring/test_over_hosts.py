"""`[monitoring]` with Patroni: the same metrics and alerts as on one machine."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

import pytest

from haop.backup.records import OffsiteDrill
from haop.backup.store.last_drill import LastDrill, store_digest
from haop.core.cluster import Cluster
from haop.errors import DeadlineExceeded
from haop.monitoring.metrics import METRICS
from haop.system.waiting import wait_until
from tests import support
from tests.backup.store import Store
from tests.backup.support import take_backup
from tests.bridge import docker_bridge
from tests.conftest import require_compose
from tests.monitoring.receiver import Receiver
from tests.monitoring.support import monitored, own_series
from tests.restore.drill.support import with_store

pytestmark = pytest.mark.runtimes("hosts")

# These need a follower, a failover, a pooler, snapshots, a store or a finding; drills report on other machines.
ABSENT = (
    "haop_file_backup_",
    "haop_offsite_",
    "haop_follower_",
    "haop_other_machine_",
    "haop_last_failover",
    "haop_pooler",
    "haop_finding",
    "haop_last_drill",
)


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


def test_every_metric_has_a_series(shop: Cluster) -> None:
    wanted = {metric.name for metric in METRICS if not metric.name.startswith(ABSENT)}
    wanted |= {"pg_up == 1", "pg_stat_database_xact_commit"}

    def missing() -> set[str]:
        return {expression for expression in wanted if not own_series(shop, expression)}

    with suppress(DeadlineExceeded):
        wait_until(lambda: not missing(), deadline=90, pause=5, waiting_for="a series for each expression")
    assert missing() == set()


def test_stopped_backup_service_is_notified(shop: Cluster, receiver: Receiver) -> None:
    """Only the checks of `haop status` find it, which the container runs with haop's code."""
    shop.runtime.stop("backup")
    try:
        wait_until(lambda: "backup is stopped" in str(receiver.titles()), deadline=180, waiting_for="the message")
    finally:
        shop.runtime.start(shop.services()["backup"])
    assert not [line for line in shop.runtime.logs(["monitoring"]) if "Traceback" in line.message]


def test_heartbeat_url_is_pinged(receiver: Receiver, shop: Cluster) -> None:
    assert shop.project.spec.hosts
    wait_until(lambda: receiver.beats, deadline=90, waiting_for="a heartbeat")


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_notifier_without_the_stores_secrets_has_the_result_of_an_offsite_drill(shop, receiver, haop):
    def await_series(expression):
        wait_until(lambda: own_series(shop, expression), deadline=240, pause=5, waiting_for=expression)

    with Store(docker_bridge()).running() as store:
        project = with_store(shop, store, haop).project
        await_series('haop_offsite_restorable{answer="not yet proved"} == 1')
        passed = OffsiteDrill(id="1", at=1000, store=store_digest(project), is_restored=True)
        LastDrill.of(project).change(lambda _: passed)
        await_series("haop_offsite_proved_timestamp_seconds == 1000")
        LastDrill.of(project).change(lambda _: replace(passed, problems=("a table is missing",)))
        wait_until(lambda: "a table is missing" in str(receiver.messages), deadline=240, waiting_for="the message")
