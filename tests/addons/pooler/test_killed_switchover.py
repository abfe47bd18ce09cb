"""haop is killed during a switchover, or PgBouncer is: clients resume and lose no write."""

import signal
from collections.abc import Iterator

import psutil
import pytest

from haop.addons.pooler.config import Pooler
from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import guard_hold
from haop.system.waiting import wait_until
from tests import support
from tests.addons.pooler.support import answers, await_writes, clients, pooled, pooler_dsn
from tests.failure_points import suspended
from tests.guard.conftest import await_healthy, await_watching
from tests.support import Quiet


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with pooled(runtime, guard=True) as cluster:
        yield cluster


@pytest.mark.parametrize("victim", ["haop", "pooler"])
def test_a_killed_switchover_leaves_no_client_waiting(shop, victim):
    """The pooler is paused, the old primary is fenced, and no standby is promoted."""
    before = rows(shop)
    await_healthy(shop)
    await_watching(shop)
    with clients(pooler_dsn(shop), 5) as writers:
        switch_and_kill(shop, victim)
        if victim == "haop":  # the guard completes the switchover
            await_writes(writers)
        with guard_hold.hold(shop.project, "up"):
            up(shop, Quiet())
        await_writes(writers)
    assert rows(shop) - before >= sum(client.written for client in writers)


def test_pgbouncer_is_restarted_by_and_exits_with_its_script(shop: Cluster) -> None:
    with clients(pooler_dsn(shop), 3) as writers:
        pgbouncer(shop).kill()
        await_writes(writers)
        psutil.Process(pgbouncer(shop).ppid()).kill()
        wait_until(lambda: not answers(pooler_dsn(shop)), deadline=30, waiting_for="PgBouncer to end")
        with guard_hold.hold(shop.project, "up"):
            up(shop, Quiet())
        await_writes(writers)


def test_pgbouncer_that_outlives_its_script_gives_up_the_port(shop: Cluster) -> None:
    """The guard may start the script again before the former PgBouncer has ended."""
    former = pgbouncer(shop)
    script = former.parent()
    with guard_hold.hold(shop.project, "up"):
        script.suspend()
        for loop in set(script.children()) - {former}:  # one of them would kill PgBouncer within a second
            loop.kill()
        script.kill()
        up(shop, Quiet())
    wait_until(lambda: not former.is_running(), deadline=30, waiting_for="the former PgBouncer to end")
    with clients(pooler_dsn(shop), 3) as writers:
        await_writes(writers)


def pgbouncer(shop: Cluster) -> psutil.Process:
    named = (each for each in psutil.process_iter(["name", "cmdline"]) if each.info["name"] == "pgbouncer")
    return next(each for each in named if str(shop.project.root) in str(each.info["cmdline"]))


def switch_and_kill(shop, victim):
    """Suspend the switchover command, and kill the victim meanwhile."""
    with suspended(
        ("-C", shop.project.root, "switchover", "--yes"), "before haop.core.engines.streaming.members.Members.promote"
    ) as moving:
        if victim == "pooler":
            shop.runtime.kill(Pooler.name)
        moving.send_signal(signal.SIGKILL if victim == "haop" else signal.SIGCONT)
        output, _ = moving.communicate(timeout=240)
    assert moving.returncode == (-signal.SIGKILL if victim == "haop" else 0), output


def rows(cluster: Cluster) -> int:
    ((count,),) = support.sql(cluster, support.primary_of(cluster), "SELECT count(*) FROM pooled", database="shop")
    return int(str(count))
