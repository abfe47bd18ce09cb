"""Compares `haop undo` of an UPDATE without WHERE with a restore of that table, on Compose.

python -m benchmarks.undo [ROWS ...]     # figures are recorded only for the default, 100000 and 1000000
"""

import json
import os
import re
import shlex
import subprocess
import sys
import time
from typing import NamedTuple

from benchmarks.backup import DEFAULTS
from benchmarks.changes import MAJOR, resident
from benchmarks.figures import TABLES, Cell, record
from benchmarks.timing import HAOP
from haop.core.cluster import Cluster
from tests import support
from tests.backup.support import await_compressed, switch_wal, take_backup, with_repository

_TABLES = """
    DROP TABLE IF EXISTS orders, customers;
    CREATE TABLE customers AS SELECT generate_series(0, 999) AS id; ALTER TABLE customers ADD PRIMARY KEY (id);
    CREATE TABLE orders AS SELECT id::bigint, id % 1000 AS customer, now() + id * interval '1 s' AS placed,
        (id % 9973 / 100.0)::numeric(8, 2) AS total, 'state ' || id % 5 AS state, md5(id::text) AS token
    FROM generate_series(1, {rows}) AS id;
    ALTER TABLE orders ADD PRIMARY KEY (id), ADD UNIQUE (token), ADD FOREIGN KEY (customer) REFERENCES customers;
    CREATE INDEX ON orders (customer)"""
_CHECKSUM = "SELECT sum(hashtext(orders::text)) FROM orders"


class Run(NamedTuple):
    seconds: float
    peak_mib: float
    output: str

    @property
    def schema(self) -> str:
        return re.search(r"restored_\d+_\d+", self.output)[0]


def main() -> None:
    with support.folder() as folder:
        made = support.make_project(folder / "shop", runtime="compose", postgres=MAJOR, parameters=DEFAULTS)
        cluster = with_repository(made, folder / "backups", "times = []\naccept_same_disk = true")
        with support.running(cluster):
            for rows in sys.argv[1:] or TABLES["undo"].columns:
                cells = measure(cluster, int(rows))
                print(f"{int(rows):,} rows: {cells}", flush=True)
                if not sys.argv[1:]:
                    record("undo", rows, cells)


def measure(cluster: Cluster, rows: int) -> dict[str, Cell]:
    with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as link:
        link.execute(_TABLES.format(rows=rows))
        link.execute("VACUUM ANALYZE orders")
        before = link.execute(_CHECKSUM).fetchall()
        take_backup(cluster)
        begun = time.perf_counter()
        link.execute("UPDATE orders SET state = 'cancelled'")
        mistake = time.perf_counter() - begun
        settle(cluster)
        listed = json.loads(haop(cluster, "backup", "changes", "--since=1h", "--json").output)["changes"]
        commit = [each["commit"] for each in listed if each["kind"] == "updated"][-1]

        restore = haop(cluster, "restore", "table", "orders", "--before", commit, "--sql-only")
        settle(cluster)
        undo = haop(cluster, "undo", commit, "--sql-only")
        file = haop(cluster, *shlex.split(undo.output.splitlines()[-1])[1:])
        if link.execute(_CHECKSUM).fetchall() != before:
            raise SystemExit("the undo has not brought the rows back")
        link.execute(f"DROP SCHEMA {undo.schema} CASCADE; DROP TABLE orders")  # the move back needs the name
        settle(cluster)
        move_back = haop(cluster, "psql", "-f", f".haop/restores/{restore.schema}.sql")
        if link.execute(_CHECKSUM).fetchall() != before:
            raise SystemExit("the restore has not brought the rows back")
    whole = undo.seconds + file.seconds
    return {
        "mistake": mistake,
        "restore": restore.seconds,
        "move back": move_back.seconds,
        "undo": undo.seconds,
        "file": file.seconds,
        "commands": undo.seconds / restore.seconds,
        "with files": whole / (restore.seconds + move_back.seconds),
        "with one file": whole / restore.seconds,
        "memory": undo.peak_mib,
    }


def settle(cluster: Cluster) -> None:
    """Wait until the WAL so far is compressed and on the disk, so that no side pays for the one before."""
    await_compressed(cluster, switch_wal(cluster))
    os.sync()


def haop(cluster: Cluster, *words: str) -> Run:
    """Run a command, whose steps appear with their seconds on standard error."""
    begun, peak = time.perf_counter(), 0
    with subprocess.Popen((HAOP, *words), cwd=cluster.project.root, stdout=subprocess.PIPE, text=True) as command:
        while command.poll() is None:
            peak = max(peak, resident(command.pid))
            time.sleep(0.02)
        if command.returncode:
            raise SystemExit(f"haop {shlex.join(words)} has failed")
        return Run(time.perf_counter() - begun, peak / 2**20, command.stdout.read())


if __name__ == "__main__":
    main()
