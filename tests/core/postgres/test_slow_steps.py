"""A step that makes progress is not ended by its deadline, and one that fails names the cause."""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import pytest

from haop.core.cluster import Cluster
from haop.core.engines.streaming import rejoin as rebuilding
from haop.core.operations import rejoin
from haop.core.operations.up import up
from haop.errors import HaopError
from haop.model.health import Health
from haop.system.progress import showing_waits
from haop.system.waiting import wait_until
from tests import support
from tests.support import Quiet


@pytest.fixture(scope="module")
def pair() -> Iterator[Cluster]:
    parameters = {"max_slot_wal_keep_size": "64MB", "wal_keep_size": "0"}
    with (
        support.folder() as folder,
        support.running(support.make_project(folder / "shop", parameters=parameters)) as made,
    ):
        yield made


@pytest.fixture
def slow(pair: Cluster, folder: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """A pair whose clones copy 2 MB a second, and so take over 10 s."""
    runtime, bindir = support.local(pair), folder / "bin"
    bindir.mkdir(mode=0o755)
    for program in runtime._bindir.iterdir():
        options = "--max-rate=2M" if program.name == "pg_basebackup" else ""
        (bindir / program.name).write_text(f'#!/bin/sh\nexec {program} {options} "$@"\n')
        (bindir / program.name).chmod(0o755)
    with monkeypatch.context() as patch:
        patch.setattr(runtime, "_bindir", bindir)
        yield pair
    pair.runtime.stop("db2")
    support.delete_data(pair, "db2")
    assert up(pair, Quiet()).health is Health.HEALTHY


@contextmanager
def frozen_clone(cluster: Cluster, which: slice) -> Iterator[None]:
    """Freeze pg_basebackup's processes: the first copies the files, the second receives WAL."""

    def both() -> list[psutil.Process] | None:
        script = support.local(cluster).data.process("db2")
        with suppress(psutil.NoSuchProcess):  # the old server has just stopped
            found = [each for each in script.children(recursive=True) if is_clone(each)] if script else []
            return found if len(found) == 2 else None
        return None

    processes = wait_until(both, deadline=60, waiting_for="the clone")[which]
    for process in processes:
        process.suspend()
    try:
        yield
    finally:
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.resume()


def is_clone(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return process.name() == "pg_basebackup"
    return False


def test_slow_clone_outlasts_its_deadline_and_shows_progress(slow: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    fill = "CREATE UNLOGGED TABLE not_cloned AS SELECT repeat('x', 1000) FROM generate_series(1, 100000)"
    support.sql(slow, "db1", fill)  # 110 MB that no base backup has
    monkeypatch.setattr(rebuilding, "REJOIN_SECONDS", 8.0)
    shown: list[str] = []
    with showing_waits(shown.append):
        assert rejoin.rebuild(slow, "db2", Quiet()).startswith("rebuild: ")
    support.sql(slow, "db1", "DROP TABLE not_cloned")
    counts = re.findall(r"clone of db2: ([\d.]+) MiB of about ([\d.]+) MiB", "\n".join(shown))
    assert len(counts) >= 2, shown
    assert all(float(done) <= float(total) < 100 for done, total in counts), shown


def test_clone_that_loses_its_slot_names_the_limit(slow: Cluster) -> None:
    # The checkpoint ends the slot's WAL sender and waits for it, which waits for the frozen receiver to read the error.
    invalidating = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'ReplicationSlotDrop'"
    with ThreadPoolExecutor(2) as pool:
        rebuild = pool.submit(rejoin.rebuild, slow, "db2", Quiet())
        with frozen_clone(slow, slice(1, None)):
            for _ in range(7):
                support.sql(slow, "db1", "SELECT pg_logical_emit_message(true, 'x', 'x'), pg_switch_wal()")
            checkpoint = pool.submit(support.sql, slow, "db1", "CHECKPOINT")
            wait_until(
                lambda: checkpoint.done() or support.sql(slow, "db1", invalidating),
                deadline=20,
                waiting_for="the slot to be invalidated",
            )
        checkpoint.result()
        with pytest.raises(HaopError, match=r"rebuild of db2 failed: .*max_slot_wal_keep_size"):
            rebuild.result(120)
