"""Backup, offsite copy and the restore of a lost machine at 1, 5 and 10 GB.

At 5 GB the same run also restores with `pg_restore --jobs=2`. It needs what `benchmarks.survival` needs, and five
times the largest size on the disk.
"""

import argparse
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import psutil

from benchmarks.figures import Cell, record
from benchmarks.side import TABLE
from benchmarks.survival import faults, name_server
from benchmarks.survival.deployments import Plain, WithHaop
from benchmarks.survival.machine import BACKUPS, Machine, three_machines
from benchmarks.survival.store import start_store
from haop.restore.nodes import WRITABLE
from haop.system.waiting import wait_until

_SIZES, _BESIDE_DUMP = (1, 5, 10), 5  # GB
_TABLES, ROWS = 4, 1_170_000  # together 1 GB, of which the indexes have half
FILL = """
CREATE TABLE {0} AS
    SELECT n::bigint AS id, gen_random_uuid() AS token, (random() * 1e5)::int AS customer,
        timestamptz '2020-01-01' + n * interval '61 s' AS created,
        'order ' || n || ' ' || left(md5(n::text), 20) AS note
    FROM generate_series(1, {1}) AS n;
ALTER TABLE {0} ADD PRIMARY KEY (id);
CREATE UNIQUE INDEX ON {0} (token);
CREATE INDEX ON {0} (customer, created);
CREATE INDEX ON {0} (created);
"""
_BYTES = "SELECT sum(pg_database_size(oid)) FROM pg_database WHERE datname LIKE 'shop%'"
_INDEXES = "SELECT sum(pg_indexes_size(relid)) / sum(pg_total_relation_size(relid)) FROM pg_stat_user_tables"
_DUMP = f"{BACKUPS}/shop.dump"
# The beginnings of the processes' names.
_NOT_COUNTED = ("postgres", "docker", "containerd", "sshd", "haproxy", "runc", name_server.NAME)
_WAIT_SECONDS = 1800
_EXITED = "haop-has-exited-with"


def _copies(gigabytes: int) -> list[str]:
    return [f"shop_{number}" for number in range(2, gigabytes + 1)]


@dataclass(frozen=True)
class Data:
    """The first database. It is filled once, and each further machine gets a copy of its files."""

    rows: int
    copy: Path

    def provide(self, machine: Machine) -> None:
        machine.start_database()
        volume, is_filled = machine.host.volume("shop_data"), self.copy.exists()
        if not is_filled:
            self._fill(machine)
        machine.run("docker", "compose", "stop", "--timeout=300", "db")
        source, target = (self.copy, volume) if is_filled else (volume, self.copy)
        shutil.rmtree(target, ignore_errors=True)
        subprocess.run(("cp", "--archive", source, target), check=True)
        machine.start_database()
        machine.start_application()

    def _fill(self, machine: Machine) -> None:
        machine.start_application()
        tables = [f"orders_{number}" for number in range(_TABLES)]
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda table: machine.sql(FILL.format(table, self.rows)), tables))
        machine.sql("VACUUM (FREEZE, ANALYZE)")
        machine.sql(TABLE)


class Dumped(Plain):
    """The databases are equal, so one dump serves for all."""

    def take_over(self) -> None:
        second, options = self.second, ("docker", "exec", "--env=PGUSER=shop", "shop-db-1")
        second.start_database()
        second.run("docker", "cp", _DUMP, "shop-db-1:/dump")
        for database in ("shop", *_copies(self.scale)):
            if database != "shop":
                second.run(*options, "createdb", database)
            second.run(*options, "pg_restore", "--jobs=2", f"--dbname={database}", "/dump")
        second.start_application()


class Grown(WithHaop):
    """An adopted stack, whose backups and offsite store are added one after the other.

    The spare machine has the images and the project's folder, so that only the time of the data counts.
    """

    def adopt(self) -> None:
        self.first.haop("adopt", "db", "--yes", "--no-backup")
        for database in _copies(self.scale):
            copy = f"CREATE DATABASE {database} TEMPLATE shop STRATEGY file_copy"
            self.first.in_application("psql", "--dbname=postgres", "-Xqc", copy)
        self.await_health()

    def back_up(self) -> None:
        keys = f'repository = "{BACKUPS}"\naccept_same_disk = true\ntest_every = "0s"\nfiles = false\n#'
        self.first.edit("shop-ha/haop.toml", r"(?<=\n)enabled = false(?= +# false: no backups)", keys)
        self.first.haop("up", "--yes")
        wait_until(
            lambda: any(self.first.file(BACKUPS).glob("backups/*.info")),
            deadline=_WAIT_SECONDS,
            pause=0.2,
            waiting_for="the first backup",
        )

    def copy_offsite(self) -> None:
        first, store = self.first, start_store(self.third)
        first.edit(
            "shop-ha/haop.toml",
            r"\Z",
            f'\n[offsite]\nstore = "{store.url}"\nhost_key = ["{store.host_key}"]\ndrill_every = "0s"\n',
        )
        first.edit("shop-ha/.env", r"\Z", f'OFFSITE_KEY="{store.key}"\nOFFSITE_PASSWORD=of-the-benchmark\n')
        first.haop("up", "--yes")
        newest, copied = max(first.file(BACKUPS).glob("backups/*.info")).stem, first.file(f"{BACKUPS}/offsite.backups")
        wait_until(
            lambda: copied.exists() and newest in copied.read_text(),
            deadline=_WAIT_SECONDS,
            pause=0.2,
            waiting_for="the offsite copy",
        )

    def prepare_loss(self) -> Machine:
        self.second.put(self.first.file(), ".")
        return self.first

    def take_over(self) -> None:
        """The operator starts the application in a second terminal, as soon as haop says that it may.

        The lost machine's files then make room for the clone of the standby.
        """
        command = f"{self.second.python} -m haop restore cluster --yes; echo {_EXITED} $?"
        self.second.run("sh", "-c", f"({command}) >{self.second.home}/screen 2>&1 &")
        screen = self._await_screen(WRITABLE, _EXITED)
        print(screen, flush=True)
        assert WRITABLE in screen
        self.second.start_application()
        for folder in (self.first.host.folder / "docker/volumes", self.first.file(BACKUPS)):
            shutil.rmtree(folder)

    def restore_to_the_end(self) -> float:
        """Lose the machine, wait until the restore has also cloned the standby, and return the write gap."""
        seconds, screen = _outage(self), self._await_screen(_EXITED)
        assert screen.endswith(f"{_EXITED} 0\n"), screen
        return seconds

    def _await_screen(self, *texts: str) -> str:
        def read() -> str:
            screen = file.read_text() if file.exists() else ""
            return screen if any(text in screen for text in texts) else ""

        file = self.second.file(self.second.home / "screen")
        return wait_until(read, deadline=_WAIT_SECONDS, pause=0.05, waiting_for="the restore")


def _with_peak_memory(machine: Machine, action: Callable[[], float | None]) -> tuple[float, float]:
    """Return the seconds of an action, or those that it returns, and the peak RSS in MiB of haop and its programs."""
    done = threading.Event()

    def watch() -> float:
        peak = 0
        while not done.wait(0.5):
            peak = max(peak, _resident(machine.processes()))
        return peak / 2**20

    with ThreadPoolExecutor(1) as pool:
        watching, begun = pool.submit(watch), time.monotonic()
        try:
            seconds = action() or time.monotonic() - begun
        finally:
            done.set()
    return seconds, watching.result()


def _resident(processes: Sequence[psutil.Process]) -> int:
    total = 0
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            if not process.name().startswith(_NOT_COUNTED):
                total += process.memory_info().rss
    return total


def _outage(deployment: Plain) -> float:
    outage = faults.lose_machine(deployment)
    assert outage.seconds, "the application has not come back"
    return outage.seconds


def _measure(gigabytes: int, data: Data, keep: Callable[[Mapping[str, Cell]], None]) -> float:
    """Measure an adopted stack, and return its write gap."""
    with three_machines() as machines:
        stack, first = Grown(machines, gigabytes), machines[0]
        data.provide(first)
        stack.adopt()
        keep({"data": (int(first.sql(_BYTES)) / 1e9, 100 * float(first.sql(_INDEXES)))})
        keep({"backup": _with_peak_memory(first, stack.back_up)})
        keep({"stored": sum(each.stat().st_size for each in first.file(BACKUPS).glob("backups/*/*")) / 1e9})
        keep({"offsite": _with_peak_memory(first, stack.copy_offsite)})
        keep({"restore": (restore := _with_peak_memory(stack.second, stack.restore_to_the_end))})
    return restore[0]


def _gap_of_dump(gigabytes: int, data: Data) -> float:
    with three_machines() as machines:
        data.provide(machines[0])
        return _outage(Dumped(machines, gigabytes))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gigabytes", nargs="+", type=int, choices=_SIZES, default=_SIZES)
    parser.add_argument("--trial", action="store_true", help="both restores with 0.15 GB; records nothing")
    options, begun = parser.parse_args(), time.monotonic()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the hosts are removed

    def keep(column: int, cells: Mapping[str, Cell]) -> None:
        print(f"[{time.monotonic() - begun:4.0f} s] {cells}", file=sys.stderr, flush=True)
        if not options.trial:
            record("size", str(column), cells)

    with tempfile.TemporaryDirectory(prefix="haop-size-", dir="/var/tmp") as folder:
        data = Data(ROWS // 8 if options.trial else ROWS, Path(folder, "data"))
        for gigabytes in (1,) if options.trial else options.gigabytes:
            gap = _measure(gigabytes, data, partial(keep, gigabytes))
            if options.trial or gigabytes == _BESIDE_DUMP:
                dump = _gap_of_dump(gigabytes, data)
                keep(gigabytes, {"dump": dump, "ratio": gap / dump})


if __name__ == "__main__":
    main()
