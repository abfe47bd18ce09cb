"""A switchover in whose middle haop, the guard or the pooler is killed: clients go on, and lose no write."""

import random
import signal
from collections.abc import Iterator

import psutil
import pytest

from haop.cluster import Cluster
from haop.guard import process
from haop.operations.up import up
from haop.pooler.config import Pooler
from haop.project import guard_hold
from haop.system import pids
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import SEED, Haop, only_local
from tests.failure_points import Timer, suspended
from tests.guard.conftest import await_watching, await_whole
from tests.pooler.support import answers, await_writes, clients, pooled, through
from tests.support import Quiet

VICTIMS = ({"haop"}, {"pooler"}, {"haop", "guard"}, {"guard"})


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with pooled(runtime, guard=True) as cluster:
        yield cluster


@pytest.mark.parametrize("victims", VICTIMS, ids=lambda victims: "_and_".join(sorted(victims)))
def test_a_killed_switchover_leaves_no_client_waiting(shop, victims):
    """The pooler is paused, the old primary is fenced, and no standby is promoted."""
    kill_beside_clients(shop, victims, "before haop.engines.streaming.members.Members.promote")


@pytest.mark.soak_only
@pytest.mark.repeated(20)
def test_a_switchover_killed_at_a_random_instant_leaves_no_client_waiting(shop, repetition):
    instant = Timer(random.Random(f"{SEED} {repetition}").uniform(0, 0.3), since="after checkpoint")
    kill_beside_clients(shop, VICTIMS[repetition % len(VICTIMS)], r"after db\d follows", instant)


def kill_beside_clients(shop, victims, at, sooner=None):
    before = rows(shop)
    await_whole(shop)
    await_watching(shop)
    with clients(through(shop), 5) as at_work:
        switch_and_kill(shop, victims, at, sooner)
        if victims in ({"haop"}, {"guard"}):  # the other one completes it, without an operator
            await_writes(at_work)
        with guard_hold.hold(shop.project, "up"):
            up(shop, Quiet())
        await_writes(at_work)
    assert rows(shop) - before >= sum(client.written for client in at_work)


@only_local  # the test signals single processes
def test_a_frozen_pgbouncer_holds_up_no_switchover(haop: Haop, shop: Cluster) -> None:
    """The guard waits for the command."""
    await_whole(shop)
    with clients(through(shop), 3) as at_work:
        (frozen := pgbouncer(shop)).suspend()
        try:
            done = haop("-C", str(shop.project.root), "switchover", "--yes")
        finally:
            frozen.resume()
        assert done.code == 0, done.err
        await_writes(at_work)


@only_local  # the same
def test_pgbouncer_runs_exactly_as_long_as_its_script(shop: Cluster) -> None:
    with clients(through(shop), 3) as at_work:
        pgbouncer(shop).kill()
        await_writes(at_work)
        psutil.Process(pgbouncer(shop).ppid()).kill()
        wait_until(lambda: not answers(through(shop)), deadline=30, waiting_for="PgBouncer to end")
        with guard_hold.hold(shop.project, "up"):
            up(shop, Quiet())
        await_writes(at_work)


def pgbouncer(shop: Cluster) -> psutil.Process:
    named = (each for each in psutil.process_iter(["name", "cmdline"]) if each.info["name"] == "pgbouncer")
    return next(each for each in named if str(shop.project.root) in str(each.info["cmdline"]))


def switch_and_kill(shop, victims, at, sooner):
    """The command stands still while the victims are killed."""
    guard = process.running_guard(shop.project)
    assert guard
    with suspended(("-C", shop.project.root, "switchover", "--yes"), at, sooner=sooner) as moving:
        if "guard" in victims:
            pids.signal_to(guard.pid, guard.process, signal.SIGKILL)
        if "pooler" in victims:
            shop.runtime.kill(Pooler.name)
        moving.send_signal(signal.SIGKILL if "haop" in victims else signal.SIGCONT)
        output, _ = moving.communicate(timeout=240)
    assert moving.returncode == (-signal.SIGKILL if "haop" in victims else 0), output


def rows(cluster: Cluster) -> int:
    ((count,),) = support.sql(cluster, support.primary_of(cluster), "SELECT count(*) FROM pooled", database="shop")
    return int(str(count))
