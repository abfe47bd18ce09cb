"""A primary whose processes are frozen, for example by a snapshot tool."""

import sys
import time

import psutil
import pytest

from haop.core.cluster import Cluster
from haop.core.project import load
from haop.core.runtimes.local import processes
from haop.system import pids
from haop.system.waiting import wait_until
from tests import support
from tests.guard.conftest import await_primary, await_watching
from tests.guard.events import await_event


def test_frozen_primary_fails_over_only_after_stopped_after(runtime: str) -> None:
    with support.folder() as folder:
        config = support.make_project(folder / "shop", runtime=runtime, guard=True).project.root / "haop.toml"
        config.write_text(config.read_text().replace('# stopped_after = "0.5s"', 'stopped_after = "5s"'))
        with support.running(Cluster.of(load(config.parent))) as shop:
            await_watching(shop)
            old, begun = support.primary_of(shop), time.monotonic()
            shop.runtime.pause(old)
            await_primary(shop, but=old)
            assert time.monotonic() - begun >= 5
            assert "all its processes are stopped" in await_event(shop, "guard failover")


@pytest.mark.quick
def test_zombie_child_counts_as_stopped() -> None:
    """A frozen postmaster does not reap a backend that has just exited."""
    with psutil.Popen((sys.executable, "-c", "import os, time; os.fork() and time.sleep(600)")) as parent:
        try:
            wait_until(
                lambda: [child.status() for child in parent.children()] == [psutil.STATUS_ZOMBIE],
                deadline=60,
                waiting_for="the end of the child",
            )
            known = pids.identity(parent.pid)
            assert not processes.all_paused(parent)
            assert pids.is_awake(parent.pid, known)
            assert not pids.is_awake(parent.pid, f"{known}1"), "another process with this ID"
            processes.freeze(parent, "the parent")
            assert processes.all_paused(parent)
            assert not pids.is_awake(parent.pid, known)
        finally:
            parent.kill()
