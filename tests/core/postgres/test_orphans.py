"""Fencing kills backends that outlive their postmaster, also if the data directory is reached through a symlink.

Local only: a container stops when its first process exits.
"""

import os
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg
import pytest

from haop.core.cluster import Cluster
from haop.system.privileges import RunAs
from haop.system.waiting import wait_until
from tests import support

_FOR_EVER = "DO $$ BEGIN LOOP PERFORM 1; END LOOP; END $$"


@pytest.fixture
def symlinked_data(runtime: str, folder: Path) -> Iterator[tuple[Cluster, Path]]:
    """A cluster whose primary's data directory is a symlink, and the link's target."""
    cluster = support.make_project(folder / "shop", runtime=runtime, nodes=2)
    data = cluster.project.dot_haop / "local" / "db1" / "data"
    with support.running(cluster):
        cluster.runtime.stop("db1")
        there = data.rename(folder / "disk")
        data.symlink_to(there)
        cluster.runtime.start(cluster.services()["db1"])
        wait_until(lambda: cluster.engine.observe().primary, deadline=60, waiting_for="the primary")
        yield cluster, there


def test_fence_kills_busy_backends_in_symlinked_data_directory(
    symlinked_data: tuple[Cluster, Path],
) -> None:
    """Busy backends notice neither the postmaster's death nor any signal but SIGKILL, and could still commit."""
    cluster, data = symlinked_data
    postmaster = int((data / "postmaster.pid").read_text().splitlines()[0])
    sessions = [support.connect(cluster, "db1", cluster.accounts.admin) for _ in range(10)]
    for session in sessions:
        threading.Thread(target=_busy, args=[session], daemon=True).start()
    busy = "SELECT 1 WHERE (SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'DO %' AND state = 'active') = 10"
    wait_until(lambda: support.sql(cluster, "db1", busy), deadline=60, waiting_for="sessions to be busy")
    os.kill(postmaster, signal.SIGKILL)
    support.streaming(cluster).data.fence("db1")
    assert _pids_with_cwd(data) == []
    for session in sessions:
        session.close()


def _busy(session: psycopg.Connection[tuple[object, ...]]) -> None:
    with suppress(psycopg.Error):
        session.execute(_FOR_EVER)


def _pids_with_cwd(data: Path) -> list[str]:
    found = []
    for entry in Path("/proc").iterdir():
        try:
            if entry.name.isdigit() and (entry / "cwd").samefile(data):
                found.append(entry.name)
        except OSError:
            continue
    return found


@pytest.fixture
def data(folder: Path) -> Iterator[tuple[Cluster, Path]]:
    """A project that is not running, and the data directory of its first node."""
    cluster = support.make_project(folder / "shop")
    data = cluster.project.dot_haop / "local" / "db1" / "data"
    data.mkdir(parents=True)
    support.chown_to_server_user(cluster)
    yield cluster, data
    for pid in _pids_with_cwd(data):
        os.kill(int(pid), signal.SIGKILL)


def test_fence_kills_many_busy_orphans(data: tuple[Cluster, Path]) -> None:
    cluster, where = data
    _start_orphans(where, 100, support.local(cluster).run_as)
    support.streaming(cluster).data.fence("db1")
    assert _pids_with_cwd(where) == []


def test_fence_spares_shell_in_data_directory(data: tuple[Cluster, Path]) -> None:
    cluster, where = data
    with subprocess.Popen(["sleep", "60"], cwd=where) as shell:
        support.streaming(cluster).data.fence("db1")
        assert shell.poll() is None
        shell.kill()


def _start_orphans(folder: Path, count: int, run_as: RunAs) -> None:
    """Start `count` busy processes named postgres whose parent has exited."""
    (folder / "postgres").symlink_to("/bin/sh")
    script = f"i=0; while [ $i -lt {count} ]; do ./postgres -c 'while :; do :; done' & i=$((i+1)); done; kill -9 $$"
    credentials: dict[str, Any] = {"user": run_as.uid, "group": run_as.gid} if run_as.switches else {}
    subprocess.run([str(folder / "postgres"), "-c", script], cwd=folder, check=False, **credentials)
    assert len(_pids_with_cwd(folder)) == count
