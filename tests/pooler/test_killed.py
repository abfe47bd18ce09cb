"""A switchover in whose middle haop, the guard or the pooler is killed: clients go on, and lose no write."""

import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator

import psutil
import pytest

from haop.control import guard_hold, guarding
from haop.operations.cluster import Cluster
from haop.operations.up import up
from haop.runtimes import processes
from haop.sidecars.pooler import Pooler
from haop.waiting import wait_until
from tests import support
from tests.conftest import SEED, Haop, only_local
from tests.guard.conftest import await_watching, await_whole
from tests.pooler.support import answers, await_writes, clients, pooled, through
from tests.support import Quiet

VICTIMS = ({"haop"}, {"pooler"}, {"haop", "guard"}, {"guard"})


@pytest.fixture(scope="module")
def shop(runtime: str) -> Iterator[Cluster]:
    with pooled(runtime, guard=True) as cluster:
        yield cluster


@pytest.mark.repeated(20)
def test_a_killed_switchover_leaves_no_client_waiting(shop: Cluster, repetition: int) -> None:
    victims, before = VICTIMS[repetition % len(VICTIMS)], rows(shop)
    await_whole(shop)
    await_watching(shop)
    with clients(through(shop), 5) as at_work:
        switch_and_kill(shop, victims, random.Random(f"{SEED} {repetition}").uniform(0, 0.3))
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


def switch_and_kill(shop: Cluster, victims: set[str], delay: float) -> None:
    """So many seconds after the last step before the pause."""
    guard = guarding.running_guard(shop.project)
    assert guard
    command = (sys.executable, "-m", "haop", "-C", str(shop.project.root), "switchover", "--yes")
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as moving:
        assert moving.stderr
        line = moving.stderr.readline()
        assert "catches up" in line, line
        time.sleep(delay)
        if "guard" in victims:
            processes.signal_to(guard.pid, guard.process, signal.SIGKILL)
        if "haop" in victims:
            moving.kill()
        if "pooler" in victims:
            shop.runtime.kill(Pooler.name)
        rest = moving.stderr.read()
    assert "haop" in victims or moving.returncode == 0, rest


def rows(cluster: Cluster) -> int:
    ((count,),) = support.sql(cluster, support.primary_of(cluster), "SELECT count(*) FROM pooled", database="shop")
    return int(str(count))
