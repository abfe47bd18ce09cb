"""The second size of `failover.py`: 5 GB, a saturating pgbench, and a checkpoint that is running at the fault.

The tables are pgbench's, with accounts of 1 kB: they load several times faster than those of 100 bytes, and a
transaction still changes one page at random. `HAOP_BENCH_MEGABYTES` sets the size of a trial, which records nothing.
"""

import os
import re
import shutil
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import NamedTuple

import psycopg

from benchmarks import gaps
from benchmarks.haop_side import MAJOR
from benchmarks.side import Side
from haop.errors import DeadlineExceeded, Refused
from haop.postgres.binaries import installation
from haop.postgres.connection import connected
from haop.system.programs import run
from haop.system.waiting import wait_until

FULL_MEGABYTES = 5120
MEGABYTES = int(os.environ.get("HAOP_BENCH_MEGABYTES", FULL_MEGABYTES))
CELLS = ("switchover", "kill")
# For every side. haop keeps as much WAL for a rewind as it does by default; the peers get `PEER_SETTINGS`.
SETTINGS = {"shared_buffers": "1GB", "max_wal_size": "2GB", "checkpoint_timeout": "5min", "wal_compression": "off"}
# pg_rewind first recovers a crashed node, whose checkpoint would remove the WAL that the rewind reads.
PEER_SETTINGS = {**SETTINGS, "wal_keep_size": "1GB"}
PATIENCE_SECONDS = 300.0

_MEGABYTES_PER_SCALE = 100  # 100,000 accounts, eight in a page, and their index
_RISE_SECONDS, _BASELINE_SECONDS = 4, 7  # of load before the checkpoint begins, and from then to the fault
_SHARE, _WINDOW_SECONDS = 0.9, 3
_WATCH_SECONDS = 20.0  # for the throughput, once the cluster is whole
_PROGRESS = re.compile(r"progress: ([\d.]+) s, ([\d.]+) tps")
_CHECKPOINTING = "SELECT FROM pg_stat_activity WHERE wait_event = 'CheckpointWriteDelay'"
_REPLAYED = "SELECT FROM pg_stat_replication WHERE pg_current_wal_lsn() - replay_lsn < 2^20"


class Second(NamedTuple):
    """One progress line of pgbench."""

    begun: float  # on the monotonic clock
    rate: float


class Throughput(NamedTuple):
    """What pgbench measured in one repetition."""

    before: float  # transactions a second
    back_after: float  # seconds from the old primary's last write; if it was not back, for how long it was watched
    is_back: bool


def require_room() -> None:
    """Exit unless the disk has room for two nodes, a copy that a rebuild makes, and their WAL."""
    needed, folder = 3 * MEGABYTES + 2 * min(MEGABYTES + 1024, 4096), tempfile.gettempdir()
    if (free := shutil.disk_usage(folder).free >> 20) < needed:
        raise SystemExit(f"the real size needs {needed} MB in {folder}, which has {free} MB; free some, or set TMPDIR")


def fill(one: Side) -> None:
    """Generate the data on a new cluster.

    Raises:
        Refused: a node does not have the common settings.
    """
    primary = one.await_ready()
    for name, endpoint in one.nodes.items():
        with connected(endpoint, one.admin) as connection:
            for setting, value in SETTINGS.items():
                if not connection.execute("SELECT WHERE current_setting(%s) = %s", [setting, value]).rowcount:
                    raise Refused(f"{name} does not have {setting} = {value}")
    argv, environment = _pgbench(one, primary)
    initialise = (*argv, "-i", "-q", "-s", str(max(1, round(MEGABYTES / _MEGABYTES_PER_SCALE))), "-I")
    run((*initialise, "dt"), environment=environment)
    with connected(one.nodes[primary], one.application, answer_seconds=30) as connection:
        connection.execute("ALTER TABLE pgbench_accounts ALTER filler TYPE char(960)")
    run((*initialise, "gvp"), environment=environment, timeout=1800)
    os.sync()


class Load:
    """Eight clients of pgbench's default script. pgbench ends with its connections, so it is started again."""

    def __init__(self, one: Side, primary: str) -> None:
        self._side, self._primary = one, primary
        self._seconds: list[Second] = []
        self._before = 0.0
        self._process: subprocess.Popen[str] | None = None
        self._ended = threading.Event()

    def run(self) -> None:
        argv, environment = _pgbench(self._side, self._primary)
        argv = (*argv, "-n", "-c", "8", "-T", "86400", "-P", "1", "--progress-timestamp")
        while not self._ended.wait(0.1):
            with subprocess.Popen(
                argv, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
            ) as self._process:
                assert self._process.stderr
                for line in self._process.stderr:
                    if self._ended.is_set():  # `end` came before this process began
                        self._process.terminate()
                    if found := _PROGRESS.match(line):
                        begun = float(found[1]) - 1 - time.time() + time.monotonic()
                        self._seconds.append(Second(begun, float(found[2])))

    def end(self) -> None:
        self._ended.set()
        if self._process:
            self._process.terminate()

    def await_checkpoint(self) -> None:
        """Begin a spread checkpoint, measure the throughput, and return while the checkpoint is writing.

        Raises:
            DeadlineExceeded: pgbench does not run, or the checkpoint is over.
        """
        self._await_seconds(_RISE_SECONDS)
        with connected(self._side.nodes[self._primary], self._side.admin, answer_seconds=30) as connection:
            # CHECKPOINT would write at full speed. A backup requests an ordinary one, which goes on without it.
            connection.execute("SET statement_timeout = '500ms'")
            with suppress(psycopg.errors.QueryCanceled):
                connection.execute("SELECT pg_backup_start('benchmark', false)")
            connection.execute("RESET statement_timeout")
            self._await_seconds(_RISE_SECONDS + _BASELINE_SECONDS)
            wait_until(lambda: connection.execute(_CHECKPOINTING).rowcount, deadline=5, waiting_for="a checkpoint")
        self._before = statistics.mean(each.rate for each in self._seconds[-_BASELINE_SECONDS:])

    def await_throughput(self, since: float) -> Throughput:
        """Wait until the throughput is back after that moment, or give up."""
        back = partial(back_at, self._seconds, since, self._before)
        try:
            at = wait_until(back, deadline=_WATCH_SECONDS, pause=0.2, waiting_for="the throughput")
        except DeadlineExceeded:
            return Throughput(self._before, time.monotonic() - _WINDOW_SECONDS - since, is_back=False)
        return Throughput(self._before, at - since, is_back=True)

    def _await_seconds(self, count: int) -> None:
        wait_until(lambda: len(self._seconds) >= count, deadline=60, pause=0.1, waiting_for="pgbench")


@contextmanager
def load(one: Side, primary: str) -> Iterator[Load]:
    """Run pgbench during the block; it begins with a standby that has caught up, and without dirty pages."""
    with connected(one.nodes[primary], one.admin, answer_seconds=PATIENCE_SECONDS) as connection:
        connection.execute("CHECKPOINT")
        wait_until(
            lambda: connection.execute(_REPLAYED).rowcount, deadline=PATIENCE_SECONDS, pause=0.2, waiting_for="replay"
        )
    [standby] = one.nodes.keys() - {primary}
    with connected(one.nodes[standby], one.admin, answer_seconds=PATIENCE_SECONDS) as connection:
        connection.execute("CHECKPOINT")
    running = Load(one, primary)
    thread = threading.Thread(target=running.run)
    thread.start()
    try:
        yield running
    finally:
        running.end()
        thread.join()


def back_at(seconds: Sequence[Second], since: float, before: float) -> float | None:
    """When the first three seconds after `since` began whose mean rate is 90 % of `before`.

    >>> rates = [100, 20, 95, 60, 85, 90, 100]
    >>> back_at([Second(float(at), rate) for at, rate in enumerate(rates)], 0.5, 100)
    4.0
    """
    after = [each for each in seconds if each.begun >= since]
    for first in range(len(after) - _WINDOW_SECONDS + 1):
        window = after[first : first + _WINDOW_SECONDS]
        # pgbench prints no line for a second without a transaction.
        if sum(each.rate for each in window) >= _SHARE * before * (window[-1].begun + 1 - window[0].begun):
            return window[0].begun
    return None


def _pgbench(one: Side, primary: str) -> tuple[tuple[str, ...], dict[str, str]]:
    """The program, and an environment with which it finds the primary as the other clients do."""
    order = [one.nodes[primary], *(endpoint for name, endpoint in one.nodes.items() if name != primary)]
    parameters = psycopg.conninfo.conninfo_to_dict(gaps.conninfo(order, one.application, "read-write"))
    variables = {each.keyword.decode(): each.envvar for each in psycopg.pq.Conninfo.get_defaults()}
    environment = {variables[name].decode(): str(value) for name, value in parameters.items() if variables[name]}
    return (str(installation(MAJOR).bindir / "pgbench"),), environment
