"""A guard that outlives what goes wrong in itself, is the only one, and says so where it does nothing."""

import errno
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from haop.cluster import Cluster
from haop.errors import HaopError
from haop.guard import process
from haop.guard.actions import Acts
from haop.guard.decide import Decision, FailOver, decide
from haop.guard.loop import Guard
from haop.guard.observations import Answer, Look
from haop.guard.probes import ProbeConnection, Probes, try_connect
from haop.guard.problems import Problems
from haop.operations import status
from haop.operations.up import up
from haop.project import intent
from haop.system import pids
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop, only_local
from tests.guard.clients import clients
from tests.guard.conftest import await_primary, await_whole
from tests.guard.events import events
from tests.postgres.agreement import assert_all_agree
from tests.support import Quiet


@contextmanager
def watching(cluster: Cluster) -> Iterator[None]:
    """A guard in this process, whose functions can be made to fail; the other one has ended."""
    process.stop(cluster.project)
    until = threading.Event()
    with process.hold_lock(cluster.project) as lock:
        made = Guard(cluster, lock)
        thread = threading.Thread(target=made.run, args=(until,))
        thread.start()
        try:
            wait_until(lambda: told(cluster).get("primary"), deadline=60, waiting_for="the guard to see the primary")
            yield
            assert thread.is_alive(), "it has ended"
        finally:
            until.set()
            thread.join()
            print("it saw", told(cluster))
            lock.release()
            process.ensure(cluster.project)


def told(cluster: Cluster) -> dict[str, Any]:
    there = process.running_guard(cluster.project)
    return dict(process.status_of(cluster.project, there)) if there else {}


def failing(times: int, error: Exception, function: Callable[..., Any]) -> Callable[..., Any]:
    """The same function, but that its first calls fail."""
    left = iter(range(times))

    def called(*arguments: Any, **named: Any) -> Any:
        if next(left, None) is not None:
            raise error
        return function(*arguments, **named)

    return called


def test_whatever_fails_in_it_it_goes_on_and_fails_over(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    old, full = support.primary_of(shop), OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), "somewhere")
    refused = iter((True, True))

    def broken(*arguments: Any) -> Decision | None:
        decision = decide(*arguments)
        if isinstance(decision, FailOver) and next(refused, False):
            raise AssertionError(f"a broken invariant: {decision}")
        return decision

    monkeypatch.setattr("haop.guard.loop.decide", broken)
    monkeypatch.setattr("haop.guard.probes.try_connect", failing(1, RuntimeError("a bug"), try_connect))
    monkeypatch.setattr(
        ProbeConnection, "ask", failing(2, OSError(errno.EMFILE, os.strerror(errno.EMFILE)), ProbeConnection.ask)
    )
    monkeypatch.setattr(intent, "begin", failing(9, full, intent.begin))
    its = Cluster.of(shop.project)
    gone = HaopError("cannot look at db1: Connection aborted.")
    vars(its.runtime)["exits"] = failing(1, gone, failing(1, OSError(errno.EIO, "an error"), its.runtime.exits))
    with watching(its), clients(shop) as at_work:
        wait_until(lambda: "Connection aborted" in str(told(shop)), deadline=30, waiting_for="it to say so")
        vars(its.engine)["observe"] = failing(2, ValueError("an unknown answer"), its.engine.observe)
        shop.runtime.kill(old)
        await_primary(shop, but=old)
        at_work.await_writes()
        await_whole(shop)
        # What is over is not shown any more.
        wait_until(lambda: told(shop)["trouble"] == [], deadline=120, waiting_for="the guard to see no trouble")
    assert not at_work.lost()
    assert any("a broken invariant" in detail for detail in events(shop, "guard decide"))


def test_a_primary_that_answers_again_is_not_replaced_on_old_news(
    shop: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A guard that has never heard it replaces it after 20 s, once there is a candidate: no instant earlier counts."""
    old = support.primary_of(shop)
    late = iter([FailOver(old, "no answer for 30 s", candidate_verified=False)])
    monkeypatch.setattr("haop.guard.loop.decide", lambda *arguments: next(late, None) or decide(*arguments))
    with watching(Cluster.of(shop.project)):
        wait_until(lambda: events(shop, "guard failover"), deadline=60, waiting_for="it to be refused")
        assert support.primary_of(shop) == old
        assert not shop.runtime.state(old).fenced
    assert "no answer for 30 s" in events(shop, "guard failover")[-1]


@only_local  # the lock and the process are the same
def test_a_guard_whose_lock_is_removed_takes_it_again_and_of_two_one_remains(shop: Cluster) -> None:
    project, before = shop.project, process.running_guard(shop.project)
    assert before
    shutil.rmtree(project.state / "guard")
    wait_until(lambda: process.running_guard(project), deadline=30, waiting_for="the guard to take the lock again")
    assert running(shop) == [before.pid]
    os.kill(before.pid, signal.SIGSTOP)  # so that it cannot be quicker
    shutil.rmtree(project.state / "guard")
    after = process.ensure(project)
    assert after
    assert {*running(shop)} == {before.pid, after.pid}
    os.kill(before.pid, signal.SIGCONT)
    wait_until(lambda: running(shop) == [after.pid], deadline=30, waiting_for="one of two guards to end")
    os.kill(after.pid, signal.SIGSTOP)
    shutil.rmtree(project.state / "guard")
    process.stop(project)
    assert not running(shop), "a guard without a lock outlived its end"
    process.ensure(project)


def running(cluster: Cluster) -> list[int]:
    return pids.running(process.argv(cluster.project)[1:], cluster.project.root)


@only_local  # the same
def test_a_guard_that_is_stopped_is_a_finding_and_up_starts_another(shop: Cluster, haop: Haop) -> None:
    root, before = str(shop.project.root), process.running_guard(shop.project)
    assert before
    assert haop("-C", root, "guard", "status").code == 0
    os.kill(before.pid, signal.SIGSTOP)
    wait_until(lambda: codes(shop) == {"guard-stalled"}, deadline=60, waiting_for="the finding")
    shown = haop("-C", root, "guard", "status")
    assert shown.code == 3
    assert "stopped by a signal" in shown.out
    assert "guard-stalled" in {code for code, _, _ in assert_all_agree(shop)}
    up(shop, Quiet())
    after = process.running_guard(shop.project)
    assert after
    assert after.pid != before.pid
    assert not codes(shop)


WAITS = """
import signal, threading
from haop.guard.probes import Probes
from haop.guard.problems import Problems

until = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: until.set())
probes = Probes(None, until, Problems())  # nothing is seen
print("waits", flush=True)
while not until.is_set():
    assert not list(probes.news(0.25))
"""


@pytest.mark.quick
def test_what_waits_for_news_ends_though_it_was_stopped_for_longer_than_it_waits() -> None:
    """As a guard that hangs, or a machine that slept, and then is told to end."""
    with subprocess.Popen((sys.executable, "-c", WAITS), stdout=subprocess.PIPE) as child:
        try:
            assert child.stdout
            assert child.stdout.readline() == b"waits\n"
            child.send_signal(signal.SIGSTOP)
            time.sleep(0.5)  # longer than it waits
            child.send_signal(signal.SIGTERM)
            child.send_signal(signal.SIGCONT)
            assert child.wait(timeout=30) == 0
        finally:
            child.kill()


def test_a_healthy_cluster_wakes_no_guard_and_a_node_that_ends_does(shop: Cluster) -> None:
    process.stop(shop.project)
    until = threading.Event()
    probes = Probes(shop, until, Problems())
    probes.start()

    def slept() -> bool:
        begun = time.monotonic()
        return [*probes.news(2.0)] != [] and time.monotonic() - begun >= 2.0

    try:
        wait_until(slept, deadline=60, waiting_for="two seconds without news, in which both nodes answered")
        shop.runtime.kill(next(node.name for node in shop.project.spec.nodes if node.name != support.primary_of(shop)))
        begun = time.monotonic()
        wait_until(
            lambda: any(not isinstance(seen, Answer) for seen in probes.news(60.0)), deadline=60, waiting_for="its end"
        )
        assert time.monotonic() - begun < 30
    finally:
        until.set()
        process.ensure(shop.project)


def test_a_runtime_that_answers_slowly_keeps_no_node_from_coming_back(
    shop: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A fenced node is looked at in each turn; what servers said before such a look is old after it."""
    look = Acts.look

    def slowly(*given: Any, **named: Any) -> Look:
        found = look(*given, **named)
        time.sleep(2.5)
        return found

    old = support.primary_of(shop)
    with watching(shop):
        monkeypatch.setattr(Acts, "look", slowly)
        shop.runtime.kill(old)
        await_primary(shop, but=old)
        await_whole(shop)


def codes(cluster: Cluster) -> set[str]:
    return {found.code for found in status.observe(cluster).findings if found.code.startswith("guard")}


@pytest.mark.quick
def test_a_problem_that_is_not_reported_again_is_forgotten() -> None:
    problems = Problems()
    assert problems.report("db1", "it is gone", lasts=0.2)
    assert not problems.report("db1", "it is gone", lasts=0.2), "logged at intervals"
    problems.report("db2", "it is gone", lasts=3600)
    assert problems.current() == ["db1: it is gone", "db2: it is gone"]
    wait_until(lambda: problems.current() == ["db2: it is gone"], deadline=10, waiting_for="it to be forgotten")
    problems.clear("db2")
    assert not problems.current()
