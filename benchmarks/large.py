"""Runs each command that waits once, on a large database with many tables; fails if one does. Prints their durations.

python -m benchmarks.large [--megabytes 5000] [--tables 2000] [--runtime local]
"""

import argparse
import os
import subprocess
import threading
import time
from contextlib import suppress

import psycopg

from benchmarks.timing import HAOP
from haop.cluster import Cluster
from haop.errors import HaopError
from haop.operations.init import InitOptions, initialise
from haop.system.waiting import running
from tests import support

_ROWS_PER_MB = 896  # seven to a page
_FILL = "INSERT INTO large SELECT id, 0, repeat(md5(id::text), 32) FROM generate_series(%s::int, %s::int) AS id"
_REWRITE = """
UPDATE large SET version = version + 1 WHERE id = ANY (ARRAY(SELECT (random() * %s)::int FROM generate_series(1, 50)))
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=5000)
    parser.add_argument("--tables", type=int, default=2000)
    parser.add_argument("--runtime", choices=("local", "compose"), default="local")
    arguments = parser.parse_args()
    del os.environ["HAOP_SIZING"]  # the settings that a user gets
    options = InitOptions(name=f"large-{os.getpid()}", runtime=arguments.runtime, first_port=support.free_ports(2))
    with support.folder() as folder, support.running(Cluster.of(initialise(folder / "shop", options).project)) as shop:
        fill(shop, arguments.tables, arguments.megabytes)
        stop = threading.Event()
        with running([lambda: write(shop, arguments.megabytes, stop)], stop):
            under_load(shop)
        for command in ("check", "check --contents", "down", "up"):
            haop(shop, command)


def fill(shop: Cluster, tables: int, megabytes: int) -> None:
    """Create small tables, each with a sequence, indexes and TOAST, and a large one."""
    with support.connect(shop, "db1", shop.accounts.application) as link:
        for number in range(tables):
            link.execute(
                f"CREATE TABLE small_{number} (id serial PRIMARY KEY, name text UNIQUE); "
                f"INSERT INTO small_{number} (name) SELECT generate_series(1, 20)".encode()
            )
        link.execute("CREATE TABLE large (id int PRIMARY KEY, version int, pad text)")
        for megabyte in range(megabytes):
            link.execute(_FILL, [megabyte * _ROWS_PER_MB + 1, (megabyte + 1) * _ROWS_PER_MB])


def write(shop: Cluster, megabytes: int, stop: threading.Event) -> None:
    """Update rows all over the large table, on the node that is primary."""
    while not stop.wait(0.1):
        with suppress(psycopg.Error, HaopError):
            if primary := shop.engine.observe().primary:
                with support.connect(shop, primary.name, shop.accounts.application) as link:
                    while not stop.wait(0.02):
                        link.execute(_REWRITE, [megabytes * _ROWS_PER_MB])


def under_load(shop: Cluster) -> None:
    for command in ("up", "status", "rebuild db2 --yes", "switchover --yes", "drill failover --yes", "guard pause"):
        haop(shop, command)
    old = support.primary_of(shop)
    shop.runtime.kill(old)
    for command in ("failover --yes", f"rejoin {old} --yes", "guard resume", "restart --rolling --yes"):
        haop(shop, command)


def haop(shop: Cluster, command: str) -> None:
    """Run a command; print its output and its duration."""
    print(f"$ haop {command}", flush=True)
    begun = time.monotonic()
    subprocess.run((HAOP, "-C", str(shop.project.root), *command.split()), check=True)
    print(f"= haop {command}: {time.monotonic() - begun:.1f} s\n", flush=True)


if __name__ == "__main__":
    main()
