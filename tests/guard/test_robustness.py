"""The guard survives internal errors, runs only once per cluster, and is reported when it stalls."""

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

from haop.clients.postgres.connection import Unanswered
from haop.core.cluster import Cluster
from haop.core.engines.nodes import observe_servers
from haop.core.operations import status
from haop.core.operations.up import up
from haop.core.project import guard_hold, intent
from haop.errors import HaopError
from haop.guard import process
from haop.guard.actions import Actions
from haop.guard.decide import CleanUp, Decision, FailOver, decide
from haop.guard.loop import Guard
from haop.guard.probes import ProbeConnection, try_connect
from haop.guard.problems import Problems
from haop.system import pids
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.postgres.agreement import assert_all_agree
from tests.guard.clients import clients
from tests.guard.conftest import await_healthy, await_primary
from tests.guard.events import events
from tests.support import Quiet


@contextmanager
def guard_in_process(cluster: Cluster) -> Iterator[None]:
    """Replace the guard with one in this process, so that its functions can be patched."""
    process.stop(cluster.project)
    until = threading.Event()
    with process.hold_lock(cluster.project) as lock:
        made = Guard(cluster, lock)
        thread = threading.Thread(target=made.run, args=(until,))
        thread.start()
        try:
            wait_until(
                lambda: guard_status(cluster).get("primary"), deadline=60, waiting_for="the guard to see the primary"
            )
            yield
            assert thread.is_alive(), "it has ended"
        finally:
            until.set()
            thread.join()
            print("it saw", guard_status(cluster))
            lock.release()
            process.ensure(cluster.project)


def guard_status(cluster: Cluster) -> dict[str, Any]:
    there = process.running_guard(cluster.project)
    return dict(process.status_of(cluster.project, there)) if there else {}


def failing(times: int, error: Exception, function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a function so that its first `times` calls raise `error`."""
    left = iter(range(times))

    def called(*arguments: Any, **named: Any) -> Any:
        if next(left, None) is not None:
            raise error
        return function(*arguments, **named)

    return called


def test_answer_of_another_node_on_a_nodes_port_is_no_sign_of_life(shop: Cluster) -> None:
    endpoint = shop.runtime.endpoint("db1")
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(shop.runtime, "endpoint", lambda _name: endpoint)
        with ProbeConnection(shop, "db2") as server, pytest.raises(Unanswered, match="its port leads to db1"):
            server.probe(5)
        with pytest.raises(Unanswered, match="its port leads to db1"):
            try_connect(shop, "db2")
        observed = observe_servers(shop.project.spec, shop.runtime, shop.accounts.admin)
    assert [node.name for node in observed.reachable] == ["db1"]


def test_guard_fails_over_despite_internal_errors(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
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
        ProbeConnection, "probe", failing(2, OSError(errno.EMFILE, os.strerror(errno.EMFILE)), ProbeConnection.probe)
    )
    monkeypatch.setattr(intent, "begin", failing(9, full, intent.begin))
    patched = Cluster.of(shop.project)
    gone = HaopError("cannot look at db1: Connection aborted.")
    vars(patched.runtime)["exits"] = failing(1, gone, failing(1, OSError(errno.EIO, "an error"), patched.runtime.exits))
    with guard_in_process(patched), clients(shop) as writers:
        wait_until(
            lambda: "Connection aborted" in str(guard_status(shop)), deadline=30, waiting_for="the problem report"
        )
        vars(patched.engine)["observe"] = failing(2, ValueError("an unknown answer"), patched.engine.observe)
        shop.runtime.kill(old)
        await_primary(shop, but=old)
        writers.await_writes()
        await_healthy(shop)
        # Resolved problems are no longer shown.
        wait_until(lambda: guard_status(shop)["trouble"] == [], deadline=120, waiting_for="the guard to see no trouble")
    assert not writers.lost()
    assert any("a broken invariant" in detail for detail in events(shop, "guard decide"))


def test_no_failover_on_stale_observations(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A guard that never reached the primary fails over after 20 s, once it has a candidate; it must probe again."""
    old = support.primary_of(shop)
    late = iter([FailOver(old, "no answer for 30 s", candidate_verified=False)])
    monkeypatch.setattr("haop.guard.loop.decide", lambda *arguments: next(late, None) or decide(*arguments))
    with guard_in_process(Cluster.of(shop.project)):
        wait_until(lambda: events(shop, "guard failover"), deadline=60, waiting_for="the failover to be refused")
        assert support.primary_of(shop) == old
        assert not shop.runtime.state(old).fenced
    assert "no answer for 30 s" in events(shop, "guard failover")[-1]


def test_actions_without_end_leave_the_lock_to_a_waiting_command(shop, monkeypatch):
    again, actions = CleanUp(support.primary_of(shop), 1), []

    def clean_up(*_):
        actions.append(time.monotonic())
        time.sleep(0.3)

    monkeypatch.setattr("haop.guard.loop.decide", lambda *_: again)
    monkeypatch.setattr(Actions, "clean_up", clean_up)
    with guard_in_process(Cluster.of(shop.project)):
        for _ in range(3):
            actions.clear()
            wait_until(lambda: actions, deadline=60, waiting_for="an action")
            before = len(actions)
            with guard_hold.hold(shop.project):
                assert len(actions) <= before + 1  # one may begin before the command waits


def test_deleted_guard_lock_is_retaken_and_one_guard_remains(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    project, before = shop.project, process.running_guard(shop.project)
    assert before
    shutil.rmtree(project.dot_haop / "guard")
    wait_until(lambda: process.running_guard(project), deadline=30, waiting_for="the guard to take the lock again")
    assert guard_pids(shop) == [before.pid]
    os.kill(before.pid, signal.SIGSTOP)  # so that it cannot retake the lock first
    shutil.rmtree(project.dot_haop / "guard")
    with monkeypatch.context() as patch:  # as systemd starts one: it does not look for a guard without a lock
        patch.setattr(process, "stop", lambda _: None)
        after = process.ensure(project)
    assert after
    assert {*guard_pids(shop)} == {before.pid, after.pid}
    os.kill(before.pid, signal.SIGCONT)
    wait_until(lambda: guard_pids(shop) == [after.pid], deadline=30, waiting_for="one of two guards to end")
    os.kill(after.pid, signal.SIGSTOP)
    shutil.rmtree(project.dot_haop / "guard")
    process.stop(project)
    assert not guard_pids(shop), "a guard without a lock outlived its end"
    process.ensure(project)


def guard_pids(cluster: Cluster) -> list[int]:
    return pids.find_by_arguments(process.argv(cluster.project)[1:], cluster.project.root)


def test_frozen_guard_is_reported_and_replaced_by_up(shop: Cluster, haop: Haop) -> None:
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
    assert not list(probes.drain(0.25))
"""


@pytest.mark.quick
def test_probe_loop_handles_sigterm_after_sigstop() -> None:
    """As when a guard was frozen, or its machine suspended, and then receives SIGTERM."""
    with subprocess.Popen((sys.executable, "-c", WAITS), stdout=subprocess.PIPE) as child:
        try:
            assert child.stdout
            assert child.stdout.readline() == b"waits\n"
            child.send_signal(signal.SIGSTOP)
            time.sleep(0.5)  # longer than the loop's timeout
            child.send_signal(signal.SIGTERM)
            child.send_signal(signal.SIGCONT)
            assert child.wait(timeout=30) == 0
        finally:
            child.kill()


def codes(cluster: Cluster) -> set[str]:
    found = {finding.code for finding in status.observe(cluster).findings if finding.code.startswith("guard")}
    return found - {"guard-not-installed"}


@pytest.mark.quick
def test_problem_expires_unless_reported_again() -> None:
    problems = Problems()
    assert problems.report("db1", "it is gone", ttl=3600)
    problems.report("db2", "it is gone", ttl=3600)
    assert problems.current() == ["db1: it is gone", "db2: it is gone"]
    assert not problems.report("db1", "it is gone", ttl=0.2), "logged at intervals"
    wait_until(lambda: problems.current() == ["db2: it is gone"], deadline=10, waiting_for="the problem to expire")
    problems.clear("db2")
    assert not problems.current()
