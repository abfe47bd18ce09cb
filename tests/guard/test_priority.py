"""The guard raises its scheduling priority, and its child processes do not inherit it."""

import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

import psutil
import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.guard import process
from haop.guard.loop import Guard
from haop.system import priority
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.guard.conftest import await_healthy, await_primary

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only on Linux the guard raises its priority")
WITHOUT_RIGHTS = """
import os, resource
from haop.system import priority
for limit in (resource.RLIMIT_RTPRIO, resource.RLIMIT_NICE):
    resource.setrlimit(limit, (0, 0))
most = resource.getrlimit(resource.RLIMIT_MEMLOCK)[1] % 2**40
resource.setrlimit(resource.RLIMIT_MEMLOCK, (most, most))
os.setpriority(os.PRIO_PROCESS, 0, 19)
if not os.geteuid():
    os.setuid(65534)
with priority.raise_priority() as (got, _):
    print(got, resource.getrlimit(resource.RLIMIT_MEMLOCK) == (most, most))
"""


def priority_of(task: int) -> tuple[object, ...]:
    return os.sched_getscheduler(task), os.getpriority(os.PRIO_PROCESS, task), psutil.Process(task).ionice()


def postmaster(cluster: Cluster, node: str) -> psutil.Process:
    return psutil.Process(
        int((cluster.project.dot_haop / "local" / node / "data/postmaster.pid").read_text().split()[0])
    )


def test_guard_priority_is_not_inherited(haop: Haop, shop: Cluster) -> None:
    reported = json.loads(haop("-C", str(shop.project.root), "guard", "status", "--json").out)
    guard, got = psutil.Process(reported["pid"]), priority.Priority(**reported["priority"])
    assert f"priority: {got}\n" in haop("-C", str(shop.project.root), "guard", "status").out
    may = not subprocess.run(("chrt", "--rr", "1", "true"), capture_output=True, check=False).returncode
    assert (got.cpu == "real-time") == (os.sched_getscheduler(guard.pid) == os.SCHED_RR) == may
    assert got.memory_locked == bool(int(Path(f"/proc/{guard.pid}/status").read_text().split("VmLck:")[1].split()[0]))
    assert priority_of(guard.pid) != priority_of(os.getpid())
    shop.runtime.kill(old := support.primary_of(shop))
    await_primary(shop, but=old)
    await_healthy(shop)
    assert postmaster(shop, old).ppid() == guard.pid
    assert priority_of(postmaster(shop, old).pid) == priority_of(os.getpid())


@pytest.mark.quick
def test_unprivileged_user_gets_best_effort_priority() -> None:
    done = subprocess.run((sys.executable, "-c", WITHOUT_RIGHTS), capture_output=True, text=True, check=False)
    assert done.stdout == "CPU nice 19, I/O best-effort 0, memory not locked True\n", done.stderr


@pytest.mark.quick
def test_scheduling_delay_is_reported_until_next_wakeup(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(priority, "monotonic", iter((0.0, 2.5, 3.5, 3.6, 4.0, 4.1)).__next__)
    lateness = priority.SchedulingDelay()
    assert lateness.seconds() == 2
    lateness.wake()
    assert lateness.seconds() == 3
    lateness.wake()
    assert lateness.seconds() == 0


def test_no_failover_on_timeout_while_machine_is_overloaded(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The scheduling delay is faked: a machine that is really so busy would break the other tests."""
    monkeypatch.setattr(shop.runtime, "frozen", lambda _: False)  # the node only appears unresponsive
    process.stop(shop.project)
    old, until, late = support.primary_of(shop), threading.Event(), [1.0]
    with process.hold_lock(shop.project) as lock:
        thread = threading.Thread(target=Guard(shop, lock, lambda: late[0]).run, args=(until,))
        thread.start()
        try:
            wait_until(
                lambda: [process.last_status(shop.project)[key] for key in ("pid", "primary")] == [os.getpid(), old],
                deadline=60,
                waiting_for="the guard to see the primary",
            )
            shop.runtime.pause(old)
            time.sleep(3)  # no failover may happen meanwhile
            assert not shop.runtime.state(old).fenced
            late[0] = 0.0
            await_primary(shop, but=old)
        finally:
            until.set()
            thread.join()
    process.ensure(shop.project)


@pytest.mark.quick
def test_guard_run_in_the_test_process_leaves_its_priority(haop: Haop, folder: Path) -> None:
    before = priority_of(os.getpid())
    haop("init", "shop", "--runtime", "local", "--no-backup")
    with process.hold_lock(load(folder / "shop")):
        assert "a guard is already running" in haop("-C", "shop", "guard", "run").err
    assert priority_of(os.getpid()) == before
