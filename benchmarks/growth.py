"""Times the commands of a protected stack on several shapes of data, each at a usual size and at ten times that.

Needs root, and Docker on this machine.
"""

import argparse
import json
import os
import shlex
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import psycopg

from benchmarks import stack
from benchmarks.changes import resident
from benchmarks.figures import record
from benchmarks.timing import HAOP
from haop.guard import config as guard
from haop.restore.rows.chosen.runs import PAUSE
from tests import support

_WITHOUT_IMAGES = "--backup-files --exclude 'image of db' --exclude 'image of app'"
_ORDERS = "CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id; ALTER TABLE orders ADD PRIMARY KEY (id)"


class Cost(NamedTuple):
    seconds: float
    mebibytes: float  # the peak of haop's own process


class Shop:
    """A stack, and the costs of the commands that have run in it."""

    def __init__(self, running: stack.Stack) -> None:
        self.stack, self.costs = running, dict[str, Cost]()
        self.backups = running.folder.parent / "backups"

    def sql(self, *statements: str, database: str = "shop") -> object:
        """Commit each text on its own, and return the first value of the last one."""
        with psycopg.connect(self.stack.conninfo, dbname=database, autocommit=True) as link:
            cursors = [link.execute(statement) for statement in statements]
            return cursors[-1].fetchone()[0] if cursors[-1].description else None

    def time(self, command: str, row: str = "") -> str:
        """Run haop, and return its output. The row's name is the command's words, unless they have arguments."""
        os.sync()
        begun, peak = time.perf_counter(), 0
        with (
            tempfile.TemporaryFile("w+") as output,
            subprocess.Popen((HAOP, *shlex.split(command)), cwd=self.stack.folder, stdout=output) as process,
        ):
            while process.poll() is None:
                peak = max(peak, resident(process.pid))
                time.sleep(0.02)
            self.costs[row or command] = cost = Cost(time.perf_counter() - begun, peak / 2**20)
            print(f"== {row or command}: {cost.seconds:.1f} s, {cost.mebibytes:.0f} MiB", flush=True)
            output.seek(0)
            # The backups are on the database's disk and in no store, which the doctor reports.
            if process.returncode and not (command == "doctor" and process.returncode == 3):
                raise SystemExit(f"haop {command} ended with code {process.returncode}: {output.read()[-2000:]}")
            return output.read()

    def protect(self, options: str = "--no-backup-files") -> None:
        self.time(f"protect db --yes --backup={self.backups} {options}", "protect")

    @contextmanager
    def mistake(self, statement: str, checksum: str) -> Iterator[str]:
        """Make a mistake, and yield its commit. The block must bring the checksum back."""
        expected = self.sql(checksum)
        time.sleep(PAUSE.total_seconds() * 3)  # Else the work before it might belong to the mistake.
        self.sql(statement)
        # Only the first listing counts, because each further one has more WAL to read.
        earlier = self.costs.get("backup changes")
        changes = json.loads(self.time("backup changes --json", "backup changes"))["changes"]
        self.costs["backup changes"] = earlier or self.costs["backup changes"]
        yield changes[-1]["commit"]
        if self.sql(checksum) != expected:
            raise SystemExit(f"the data have not come back after: {statement}")

    def look(self) -> None:
        for command in "status", "doctor", "backup", "backup list", "backup verify":
            self.time(command)

    def restore_table(self, name: str) -> None:
        with self.mistake(f"DROP TABLE {name}", _checksum(name)) as commit:
            self.time(f"restore table {name} --before {commit} --yes", "restore table")

    def restore_everything(self, name: str) -> None:
        self.time("drill restore --yes", "drill restore")
        with self.mistake(f"TRUNCATE {name}", _checksum(name)) as commit:
            self.time(f"restore cluster --before {commit} --yes", "restore cluster")

    def adopt(self) -> None:
        self.time(f"adopt db --yes --first-port {support.free_ports(2)}", "adopt")
        self.time("check")
        self.time("switchover --yes", "switchover")
        self.stack.run(HAOP, "switchover", "db1", "--yes")  # Else haop would refuse to delete the cluster.


def _checksum(table: str) -> str:
    return f"SELECT sum(hashtext(whole::text)) FROM {table} AS whole"


def tables(shop: Shop, count: int) -> None:
    """Half of the tables are partitions of one, and the others refer to the orders."""
    events = "CREATE TABLE events (id int PRIMARY KEY, note text) PARTITION BY RANGE (id)"
    pairs = (
        f"""CREATE TABLE events_{n} PARTITION OF events FOR VALUES FROM ({n}0) TO ({n + 1}0);
        INSERT INTO events SELECT generate_series({n}0, {n}9), 'note';
        CREATE TABLE plain_{n} (id serial PRIMARY KEY, purchase int REFERENCES orders ON DELETE CASCADE);
        INSERT INTO plain_{n} (purchase) VALUES ({n % 1000 + 1})"""
        for n in range(count // 2)
    )
    shop.sql(_ORDERS, events, *pairs)
    shop.protect()
    shop.look()
    shop.restore_table("plain_7")
    with shop.mistake("UPDATE events SET note = 'mistake'", _checksum("events")) as commit:
        shop.time(f"undo {commit} --yes", "undo")
    with shop.mistake("DELETE FROM orders WHERE id = 2", _checksum("plain_1")):
        shop.time("restore rows orders --where 'id = 2' --yes", "restore rows")
    shop.restore_everything("plain_9")
    shop.adopt()


def databases(shop: Shop, count: int) -> None:
    shop.sql(_ORDERS)
    shop.sql(
        *(f"CREATE DATABASE tenant_{n} TEMPLATE shop STRATEGY file_copy" for n in range(1, count)), database="postgres"
    )
    shop.protect()
    shop.look()
    shop.restore_table("orders")
    shop.restore_everything("orders")
    shop.adopt()


def wide_rows(shop: Shop, count: int) -> None:
    """Each row has 200 columns of numbers, and 100 kB of text that does not compress much."""
    numbers = ", ".join(f"id + {n} AS number_{n}" for n in range(200))
    text = "(SELECT string_agg(md5(id || '.' || part), '') FROM generate_series(1, 3125) AS part)"
    shop.sql(
        f"CREATE TABLE documents AS SELECT id, {numbers}, {text} AS body FROM generate_series(1, {count}) AS id",
        "ALTER TABLE documents ADD PRIMARY KEY (id)",
    )
    shop.protect()
    with shop.mistake("UPDATE documents SET body = ''", _checksum("documents")) as commit:
        shop.time(f"undo {commit} --yes", "undo")
    shop.stack.run(HAOP, "backup")
    with shop.mistake("DELETE FROM documents", _checksum("documents")):
        shop.time("restore rows documents --where 'id > 0' --yes", "restore rows")
    shop.stack.run(HAOP, "backup")
    shop.restore_table("documents")


def dependents(shop: Shop, count: int) -> None:
    """One order has all items."""
    shop.sql(
        _ORDERS,
        f"""CREATE TABLE items AS SELECT id, 1 AS purchase, md5(id::text) FROM generate_series(1, {count}) AS id;
        ALTER TABLE items ADD PRIMARY KEY (id), ADD FOREIGN KEY (purchase) REFERENCES orders ON DELETE CASCADE""",
    )
    shop.protect()
    with shop.mistake("DELETE FROM orders WHERE id = 1", _checksum("items")):
        shop.time("restore rows orders --where 'id = 1' --yes", "restore rows")


def files(shop: Shop, count: int) -> None:
    """The files have 100 random bytes, and a thousand share a folder."""
    for number in range(count):
        path = shop.stack.folder / "uploads" / str(number // 1000) / str(number)
        if not number % 1000:
            path.parent.mkdir(parents=True)
        path.write_bytes(os.urandom(100))
    shop.protect(_WITHOUT_IMAGES)
    shop.look()
    _restore_file(shop, "uploads/0/7")


def history(shop: Shop, count: int) -> None:
    """For each backup there are 20 segments of WAL and 256 snapshots."""
    shop.sql(_ORDERS)
    (shop.stack.folder / "notes").write_text("to read")
    shop.protect(_WITHOUT_IMAGES)
    for _ in range(count):
        shop.sql(*["UPDATE orders SET id = id WHERE id = 1", "SELECT pg_switch_wal()"] * 20)
        shop.stack.run(HAOP, "backup", "--full")
    restic = ("docker", "run", "--rm", "--user=0", f"--volume={shop.backups}:/backups", "--entrypoint=restic")
    restic += (guard.image()["image"], "--repo=/backups/haop-files", "--insecure-no-password", "--quiet")
    for hours in range(1, 9):  # Each round doubles the snapshots.
        earlier = time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(time.time() - 3600 * hours))
        shop.stack.run(*restic, "rewrite", f"--new-time={earlier}")
    shop.look()
    shop.time("backup deployments")
    shop.restore_table("orders")
    _restore_file(shop, "notes")
    shop.time("backup prune --yes", "backup prune")


def _restore_file(shop: Shop, name: str) -> None:
    path: Path = shop.stack.folder / name
    content = path.read_bytes()
    path.unlink()
    shop.time(f"restore file ./{name} --yes", "restore file")
    if path.read_bytes() != content:
        raise SystemExit(f"{name} has not come back")


USUAL_SIZES = {tables: 300, databases: 5, wide_rows: 200, dependents: 100_000, files: 100_000, history: 4}


def measure(shape: str, size: int) -> dict[str, Cost]:
    print(f"==== {shape}: {size:,}", flush=True)
    with ExitStack() as cleanup:
        folder = cleanup.enter_context(support.folder())
        shop = Shop(cleanup.enter_context(stack.running(folder / f"growth{time.time():.0f}")))
        _SHAPES[shape](shop, size)
    return shop.costs


_SHAPES = {shape.__name__: shape for shape in USUAL_SIZES}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--shapes", nargs="+", choices=_SHAPES, default=[*_SHAPES])
    parser.add_argument("--size", type=int, help="measure only this size, and record nothing")
    options = parser.parse_args()
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # An installed haop has its bytecode.
    for shape in options.shapes:
        if options.size:
            measure(shape, options.size)
            continue
        usual, large = (measure(shape, factor * USUAL_SIZES[_SHAPES[shape]]) for factor in (1, 10))
        growth = {row: [large[row][part] / usual[row][part] for part in (0, 1)] for row in usual}
        for column, cells in {"usual": usual, "large": large, "growth": growth}.items():
            record("growth", column, {f"{shape}: {row}": cell for row, cell in cells.items()})


if __name__ == "__main__":
    main()
