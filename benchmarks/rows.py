"""Compares `haop restore rows` of one customer with a restore of the customers' table, on Compose.

python -m benchmarks.rows [ROWS ...]     # figures are recorded only for the default, 100000 and 1000000

Each of the three tables has so many rows. The customer is deleted in three commits, with ten orders and ten payments.
"""

import statistics
import sys

from benchmarks.backup import DEFAULTS
from benchmarks.changes import MAJOR
from benchmarks.figures import TABLES, Cell, record
from benchmarks.undo import haop, settle
from haop.core.cluster import Cluster
from tests import support
from tests.backup.support import take_backup, with_repository

_TABLES = """
    DROP TABLE IF EXISTS payments, orders, customers;
    CREATE TABLE customers AS SELECT id, 'customer ' || id AS name, md5(id::text) || '@example.com' AS email,
        now() + id * interval '1 s' AS joined FROM generate_series(1, {rows}) AS id;
    CREATE TABLE orders AS SELECT id, 1 + id / 10 AS customer, 'state ' || id % 5 AS state FROM customers;
    CREATE TABLE payments AS SELECT id, customer, id AS purchase, id % 9973 / 100.0 AS amount FROM orders;
    ALTER TABLE customers ADD PRIMARY KEY (id), ADD UNIQUE (email);
    ALTER TABLE orders ADD PRIMARY KEY (id), ADD FOREIGN KEY (customer) REFERENCES customers;
    ALTER TABLE payments ADD PRIMARY KEY (id), ADD FOREIGN KEY (customer) REFERENCES customers,
        ADD FOREIGN KEY (purchase) REFERENCES orders;
    CREATE INDEX ON orders (customer); CREATE INDEX ON payments (customer); CREATE INDEX ON payments (purchase)"""
_CHECKSUM = "SELECT " + ", ".join(
    f"(SELECT sum(hashtext(whole::text)) FROM {name} AS whole)" for name in ("customers", "orders", "payments")
)
_WAL = "SELECT pg_current_wal_insert_lsn() - '0/0', pg_database_size(current_database())"
_ROUNDS = 3


def main() -> None:
    for rows in sys.argv[1:] or TABLES["rows"].columns:
        with support.folder() as folder:
            made = support.make_project(folder / "shop", runtime="compose", postgres=MAJOR, parameters=DEFAULTS)
            cluster = with_repository(made, folder / "backups", "times = []\naccept_same_disk = true")
            with support.running(cluster):
                cells = measure(cluster, int(rows))
        print(f"{int(rows):,} rows: {cells}", flush=True)
        if not sys.argv[1:]:
            record("rows", rows, cells)


def measure(cluster: Cluster, rows: int) -> dict[str, Cell]:
    seconds: dict[str, list[float]] = {"table": [], "target": [], "no target": []}
    memory, disk = 0.0, 0
    with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as link:
        link.execute(_TABLES.format(rows=rows))
        link.execute("VACUUM ANALYZE customers, orders, payments")
        before = link.execute(_CHECKSUM).fetchall()
        take_backup(cluster)
        for customer, side in enumerate(["target", "no target"] * _ROUNDS, 7):
            ((time,),) = link.execute("SELECT clock_timestamp()::text")
            for table, column in ("payments", "customer"), ("orders", "customer"), ("customers", "id"):
                link.execute(f"DELETE FROM {table} WHERE {column} = {customer}")
            settle(cluster)
            target = ["--to-time", time] if side == "target" else []
            ((wal, size),) = link.execute(_WAL)
            run = haop(
                cluster, "restore", "rows", "customers", f"--where=name = 'customer {customer}'", *target, "--yes"
            )
            ((later_wal, later_size),) = link.execute(_WAL)
            if link.execute(_CHECKSUM).fetchall() != before:
                raise SystemExit("the customer has not come back")
            seconds[side].append(run.seconds)
            memory, disk = max(memory, run.peak_mib), max(disk, int(later_wal - wal) + later_size - size)
        for _ in range(_ROUNDS):  # last, or the other sides would read the WAL of these loads
            settle(cluster)
            restore = haop(cluster, "restore", "table", "customers", "--to-time", time, "--yes", "--json")
            seconds["table"].append(restore.seconds)
            if link.execute(f"SELECT count(*) FROM {restore.schema}.customers").fetchall() != [(rows,)]:
                raise SystemExit("the table has not come back")
            link.execute(f"DROP SCHEMA {restore.schema} CASCADE")
    medians = {side: statistics.median(each) for side, each in seconds.items()}
    ratios = {f"{side} ratio": medians[side] / medians["table"] for side in ("target", "no target")}
    return {**medians, **ratios, "disk": disk / 2**20, "memory": memory}


if __name__ == "__main__":
    main()
