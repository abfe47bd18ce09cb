"""Compares `haop restore --undo` of an UPDATE without WHERE with a restore of that table, on Compose.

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

from benchmarks.changes import MAJOR, resident
from benchmarks.figures import TABLES, Cell, record
from benchmarks.timing import HAOP
from haop.cluster import Cluster
from tests import support
from tests.backup.support import archived, await_compressed, switch_wal, take_backup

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


def main() -> None:
    with archived("compose", postgres=MAJOR, more="times = []\naccept_same_disk = true") as cluster:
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
        take_backup(cluster, full=True)
        begun = time.perf_counter()
        link.execute("UPDATE orders SET state = 'cancelled'")
        mistake = time.perf_counter() - begun
        settle(cluster)
        listed = json.loads(haop(cluster, "backup", "changes", "--since=1h", "--json").output)["changes"]
        commit = [each["commit"] for each in listed if each["kind"] == "updated"][-1]

        restore = haop(cluster, "restore", "--table", "orders", "--before", commit)
        link.execute("DROP SCHEMA {} CASCADE".format(re.search(r"restored_\d+_\d+", restore.output)[0]))
        settle(cluster)
        undo = haop(cluster, "restore", "--undo", commit)
        file = haop(cluster, *shlex.split(undo.output.splitlines()[-1])[1:])
        if link.execute(_CHECKSUM).fetchall() != before:
            raise SystemExit("the undo has not brought the rows back")
        link.execute("DROP SCHEMA {} CASCADE".format(re.search(r"restored_\d+_\d+", undo.output)[0]))
    return {
        "restore": restore.seconds,
        "undo": (undo.seconds, undo.seconds / restore.seconds),
        "file": (file.seconds, (undo.seconds + file.seconds) / restore.seconds),
        "mistake": mistake,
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
