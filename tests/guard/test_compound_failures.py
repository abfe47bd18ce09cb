"""Compound failures: the guard is killed during a failover, or the primary during a restart."""

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import restart
from haop.core.project import guard_hold, intent
from haop.errors import NoPrimary
from haop.guard import process
from haop.model.service import Service, State
from haop.system.waiting import wait_until
from tests import support
from tests.guard.clients import Clients, clients
from tests.guard.conftest import await_healthy, await_primary
from tests.support import Quiet


@contextmanager
def guard_that_dies(cluster: Cluster, moment: str) -> Iterator[Callable[[], None]]:
    """Replace the guard with one that kills itself at `moment`; yield a function that waits for its death."""
    process.stop(cluster.project)
    (cluster.project.dot_haop / "guard" / "state.json").unlink(missing_ok=True)
    primary = support.primary_of(cluster)
    argv = (sys.executable, str(Path(__file__).with_name("crashing_guard.py")), str(cluster.project.root), moment)
    with subprocess.Popen(argv, cwd=Path.cwd()) as doomed:

        def await_death() -> None:
            assert doomed.wait(90) == -9

        try:
            wait_until(
                lambda: guards_primary(cluster) == primary, deadline=60, waiting_for="the guard that will be killed"
            )
            wait_until(lambda: has_probed_all_nodes(cluster), deadline=60, waiting_for="the guard to probe each node")
            yield await_death
        finally:
            doomed.kill()


def guards_primary(cluster: Cluster) -> str | None:
    """The primary according to the guard. A guard that never saw it would restart it instead of failing over."""
    path = cluster.project.dot_haop / "guard" / "state.json"
    if not path.exists():
        return None
    primary: str | None = json.loads(path.read_text())["primary"]
    return primary


def has_probed_all_nodes(cluster: Cluster) -> bool:
    answered = (
        "SELECT 1 FROM pg_stat_activity "
        "WHERE application_name = 'haop guard' AND state = 'idle' AND query LIKE '%pulse%'"
    )
    return all(support.sql(cluster, node.name, answered) for node in cluster.project.spec.nodes)


def recover_with_new_guard(cluster: Cluster, writers: Clients) -> None:
    """Start another guard and wait until it has completed the interrupted action."""
    process.ensure(cluster.project)
    writers.await_writes()
    await_healthy(cluster)
    assert intent.read(cluster.project) is None


@pytest.mark.parametrize("moment", ["fencing", "promoted"])
def test_interrupted_failover_is_completed_by_next_guard(shop: Cluster, moment: str) -> None:
    with clients(shop) as writers, guard_that_dies(shop, moment) as await_death:
        shop.runtime.kill(support.primary_of(shop))
        await_death()
        recover_with_new_guard(shop, writers)
    assert not writers.lost()


def test_failover_interrupted_after_salvage_is_completed_by_next_guard(shop: Cluster) -> None:
    old, standby = support.primary_of(shop), support.standby_of(shop)
    with clients(shop) as writers, guard_that_dies(shop, "salvaged") as await_death:
        support.cut_stream(shop, standby)
        writers.await_writes()  # the standby never receives these
        shop.runtime.kill(old)
        await_death()
        assert shop.runtime.state(old).fenced
        assert support.sql(shop, standby, "SELECT pg_is_in_recovery()") == [(True,)]
        recover_with_new_guard(shop, writers)
    assert not writers.lost()


@pytest.mark.parametrize("moment", ["readmitted", "started"])
def test_interrupted_rejoin_is_completed_by_next_guard(shop: Cluster, moment: str) -> None:
    old = support.primary_of(shop)
    with clients(shop) as writers, guard_that_dies(shop, moment) as await_death:
        shop.runtime.kill(old)
        await_death()
        await_primary(shop, but=old)
        assert moment == "started" or shop.runtime.state(old).state is State.STOPPED
        recover_with_new_guard(shop, writers)
    assert not writers.lost()


def test_restart_that_loses_the_primary_ends_and_starts_it_again(
    shop: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The restarted standby has no primary to stream from, and the guard is held."""
    old, standby, start = support.primary_of(shop), support.standby_of(shop), shop.runtime.start

    def start_alone(service: Service) -> None:
        shop.runtime.kill(old)
        start(service)

    monkeypatch.setattr(shop.runtime, "start", start_alone)
    with guard_hold.hold(shop.project, "restart"):
        with pytest.raises(NoPrimary, match="no primary answers"):
            restart.restart_node(shop, standby, Quiet())
        assert support.primary_of(shop) == old
