"""The space of the backups after 120 simulated days on PostgreSQL 16, and a week's uploads.

It makes a new project of local processes with `--backup`. libfaketime sets the clock of the servers back, and that of
the schedule, which this benchmark starts once for each night. At the end it restores three moments.

Needs root, rclone, libfaketime, and the PostgreSQL 16 of .ci/more-postgres.
"""

import argparse
import logging
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import psutil
import psycopg

from benchmarks.figures import record
from haop.core.project import toml_text
from haop.system.waiting import wait_until
from tests import support
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.releases import versions
from tests.releases.versions import Version

_HAOP = Version("this checkout", versions.CHECKOUT, sys.executable)
_DAYS, _ROWS = 120, 150_000
_BINDIR = Path(os.environ.get("HAOP_TEST_POSTGRES", "/var/tmp/haop-postgres"), "16", "bin")  # noqa: S108
_DAY, _NIGHT, _NOON = timedelta(days=1), timedelta(hours=3, seconds=5), timedelta(hours=12)
_DEFAULT_SCHEDULE = {"HAOP_TIMES": "03:00", "HAOP_TRY": str(7 * 86400)}
# Each step of the clock would end the replication's connections.
_PARAMETERS = {"wal_sender_timeout": 0, "wal_receiver_timeout": 0}
# The certificates must be valid on the first day.
_CERTIFY = """import pathlib, sys
from haop.core import cluster, project
cluster.Cluster.of(project.load_folder(pathlib.Path(sys.argv[1]))).services()"""
_TABLE = "CREATE TABLE orders (id bigserial PRIMARY KEY, customer int, amount int, note text)"
_INSERT = """INSERT INTO orders (customer, amount, note)
    SELECT random() * 10000, random() * 1000, concat_ws(' ', 'order', n, 'to', gen_random_uuid(), md5(random()::text))
    FROM generate_series(1, %s) AS n"""
_EDIT = "UPDATE orders SET amount = amount + 1, note = note || ' paid' WHERE id > %s"
_DIGEST = "SELECT count(*), sum(hashtextextended(orders::text, 0)) FROM orders"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--days", type=int, default=_DAYS, help="figures are recorded only for the default")
    parser.add_argument(
        "--libfaketime", type=Path, default=next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)
    )
    options = parser.parse_args()
    if not (options.libfaketime and _BINDIR.is_dir()):
        raise SystemExit("install the package libfaketime, and run .ci/more-postgres")
    logging.getLogger("werkzeug").setLevel(logging.WARNING)  # the store would print each request
    with Store("127.0.0.1").running() as store, _shop(options.libfaketime, options.days) as shop:
        cells = measure(shop, store, options.days)
        print(cells, flush=True)
        verify_restores(shop)
    if options.days == _DAYS:
        record("retention", "measured", cells)


class Shop:
    """A project whose servers and schedule follow a simulated clock."""

    def __init__(self, folder: Path, library: Path, days: int) -> None:
        self.folder = folder
        self.project, self.repository = folder / "shop", folder / "backups"
        self.first_day = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0) - (days + 1) * _DAY
        self.ledger: dict[datetime, object] = {}  # the digest of the rows from each moment on
        self._offset = folder / "clock"
        self._faked = {
            "LD_PRELOAD": str(library),
            "FAKETIME_TIMESTAMP_FILE": str(self._offset),
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "NO_FAKE_STAT": "1",
        }

    def start(self) -> None:
        self.set_clock(self.first_day)
        (bindir := self.folder / "bin").mkdir()
        for program in _BINDIR.iterdir():
            if program.name != "postgres":
                (bindir / program.name).symlink_to(program)
        variables = " ".join(f"{name}={value}" for name, value in self._faked.items())
        (bindir / "postgres").write_text(f'#!/bin/sh\n{variables} exec {_BINDIR}/postgres "$@"\n')
        (bindir / "postgres").chmod(0o755)
        options = ("--runtime=local", "--postgres=16", f"--pg-bindir={bindir}", f"--backup={self.repository}")
        _HAOP.run(self.folder, "init", "shop", *options, f"--first-port={support.free_ports(2)}")
        environment = {**os.environ, **self._faked, "FAKETIME_DONT_FAKE_MONOTONIC": "0"}  # else Python cannot sleep
        subprocess.run((sys.executable, "-c", _CERTIFY, self.project), env=environment, check=True)
        self.configure("backup", {"times": [], "test_every": "0s"})  # the running service has the real clock
        self.configure("guard", {"enabled": False})
        self.configure("postgres.parameters", _PARAMETERS)
        _HAOP.run(self.project, "up", "--yes", code=None)

    def configure(self, table: str, values: dict[str, object]) -> None:
        config = self.project / "haop.toml"
        config.write_text(toml_text.with_table(config.read_text(), table, values))

    def set_clock(self, moment: datetime) -> None:
        (new := self._offset.with_suffix(".new")).write_text(f"{moment.timestamp() - time.time():+.0f}\n")
        new.chmod(0o644)
        new.replace(self._offset)

    def connect(self, project: Path | None = None) -> psycopg.Connection:
        return psycopg.connect(
            _HAOP.run(project or self.project, "dsn", "--show-password").out.strip(), autocommit=True
        )

    def service(self, script: str) -> psutil.Process:
        """Return the first process of a service: its subshells have the same arguments, and may end at any time."""
        found = {
            each.pid: each
            for each in psutil.process_iter(["cmdline", "ppid", "create_time"])
            if len(words := each.info["cmdline"] or ()) == 2
            and Path(words[1]).is_relative_to(self.folder)
            and words[1].endswith(script)
        }
        roots = (each for each in found.values() if each.info["ppid"] not in found)
        return min(roots, key=lambda each: each.info["create_time"] or time.time())

    def store_program(self) -> psutil.Process:
        """Return the process of the offsite service."""
        return next(
            process
            for process in psutil.process_iter(["cmdline"])
            if (process.info["cmdline"] or [""])[-1] == "haop.backup.store.worker"
            and Path(process.environ()["HAOP_SECRETS"]).is_relative_to(self.folder)
        )

    def run_night(self, day: datetime) -> None:
        """Run what the backup service runs at its scheduled time."""
        self.set_clock(day + _NIGHT)
        service, done = self.service("backup.sh"), self.repository / "scheduled"
        environment = {**service.environ(), **_DEFAULT_SCHEDULE, **self._faked}

        def run(*arguments: str) -> None:
            argv, user, group = (*service.cmdline(), *arguments), service.uids().real, service.gids().real
            subprocess.run(argv, env=environment, user=user, group=group, cwd="/", check=True)

        def is_done() -> bool:  # the running service may hold the lock
            (self.repository / "checked").unlink(missing_ok=True)
            run("tend")
            return done.exists() and done.stat().st_mtime > day.timestamp()

        wait_until(is_done, deadline=120, pause=0.2, waiting_for="the schedule")
        run("try", "due")
        self._date_new_files(day + _NIGHT + timedelta(minutes=5))

    def run_day(self, link: psycopg.Connection, day: datetime) -> None:
        """Add 1 % of new rows, and edit the newest 1 %."""
        self.set_clock(day + _NOON)
        ((newest,),) = link.execute("SELECT max(id) FROM orders")
        link.execute(_EDIT, [newest - newest // 100])
        link.execute(_INSERT, [newest // 100])
        link.execute("CHECKPOINT")  # a real day has many, and a standby's backup needs the WAL from the last one
        self.ledger[day + _NOON + timedelta(hours=1)] = link.execute(_DIGEST).fetchone()
        self._date_new_files(day + _NOON)

    def _date_new_files(self, moment: datetime) -> None:
        """The kernel dates files by the real clock."""
        for path in (*self.repository.glob("wal/0*"), self.repository / "tried"):
            try:
                if path.stat().st_mtime > time.time() - 3600:
                    os.utime(path, (moment.timestamp(),) * 2)
            except FileNotFoundError:  # compressed meanwhile
                continue

    def add_store(self, store: Store) -> None:
        self.configure("offsite", {"store": f"s3://{BUCKET}/shop", "endpoint": store.url, "region": "us-east-1"})
        versions.append(
            self.project / ".env", f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=benchmark"
        )
        _HAOP.run(self.project, "up", "--yes", code=None)

    def await_upload(self) -> None:
        """End the offsite service's pauses until the store has all backups and WAL."""
        since, service = time.time(), self.store_program()
        newest = max(path.stem for path in self.repository.glob("backups/*.info"))

        def is_complete() -> bool:
            copied, stored = (self.repository / f"offsite.{name}" for name in ("copied", "backups"))
            if (
                copied.exists()
                and stored.exists()
                and int(copied.read_text()) > since
                and stored.read_text().strip() == newest
            ):
                return True
            service.send_signal(signal.SIGUSR1)
            return False

        wait_until(is_complete, deadline=900, pause=1, waiting_for="the upload")


@contextmanager
def _shop(library: Path, days: int) -> Iterator[Shop]:
    with support.folder() as folder:
        shop = Shop(folder, library, days)
        try:
            shop.start()
            yield shop
        finally:
            for config in folder.glob("*/haop.toml"):
                _HAOP.run(config.parent, "down", "--volumes", "--yes", code=None)


def measure(shop: Shop, store: Store, days: int) -> dict[str, float]:
    link, requests = shop.connect(), 0
    _HAOP.run(shop.project, "psql", "--superuser", "-c", f"GRANT pg_checkpoint TO {link.info.user}")
    link.execute(_TABLE)
    link.execute(_INSERT, [_ROWS])
    shop.ledger[shop.first_day] = link.execute(_DIGEST).fetchone()
    for number in range(days + 1):
        shop.run_night(day := shop.first_day + number * _DAY)
        shop.run_day(link, day)
        if number == days - 7:
            link.close()
            shop.add_store(store)
            shop.await_upload()
            link, requests = shop.connect(), len(store.requests)
        elif number > days - 7:
            shop.await_upload()
    link.close()
    listed = _HAOP.json(shop.project, "backup", "list")
    newest = listed["backups"][-1]["stored_bytes"]
    print("the database has", listed["backups"][-1]["bytes"] >> 20, "MiB", flush=True)
    return {
        "backups": len(listed["backups"]),
        "period": (day - datetime.fromisoformat(listed["ranges"][-1]["begin"])) / _DAY + _NIGHT / _DAY,
        "repository": sum(path.stat().st_size for path in shop.repository.rglob("*") if path.is_file()) / 2**20,
        "uploaded": sum(sent for *_, sent in store.requests[requests:]) / 2**20,
        "full": newest / 2**20,
    }


def verify_restores(shop: Shop) -> None:
    """Restore the oldest moment, a day without a backup and the oldest monthly backup, and compare the rows."""
    listed = _HAOP.json(shop.project, "backup", "list")
    oldest = datetime.fromisoformat(listed["ranges"][-1]["begin"]) + timedelta(seconds=1)
    dates = {datetime.fromisoformat(each["at"]).date() for each in listed["backups"]}
    between = max(moment for moment in shop.ledger if moment.date() not in dates and moment < max(shop.ledger))
    monthly = next(each for each in listed["backups"] if each["monthly"])
    targets = {
        "oldest": (oldest, f"--to-time={oldest.isoformat()}"),
        "between": (between, f"--to-time={between.isoformat()}"),
        "monthly": (datetime.fromisoformat(monthly["at"]), f"--to-name={monthly['id']}"),
    }
    shop.set_clock(datetime.now(UTC))
    for name, (moment, option) in targets.items():
        copy = shop.folder / name
        _HAOP.run(shop.project, "copy", str(copy), option, "--yes", f"--first-port={support.free_ports(2)}")
        with shop.connect(copy) as link:
            found = link.execute(_DIGEST).fetchone()
        if found != (expected := shop.ledger[max(each for each in shop.ledger if each <= moment)]):
            raise SystemExit(f"the restore {option} has {found}, and the database had {expected}")
        print(f"the restore {option} has the right rows: {found}", flush=True)
        _HAOP.run(copy, "down", "--volumes", "--yes")


if __name__ == "__main__":
    main()
