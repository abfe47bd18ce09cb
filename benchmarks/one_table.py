"""The time and the disk space of the restore of a small table from a large database.

The database is that of a protected stack. Needs Docker on this machine.
"""

import argparse
import os
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from benchmarks import stack
from benchmarks.figures import record
from benchmarks.size import FILL, ROWS
from benchmarks.stack import Stack
from benchmarks.timing import HAOP
from tests import support

_GIGABYTES = 10
_SMALL = """CREATE TABLE small AS SELECT n AS id, md5(n::text) AS note FROM generate_series(1, 120000) AS n;
    ALTER TABLE small ADD PRIMARY KEY (id)"""
_CHECKSUM = "SELECT sum(hashtext(small::text)) FROM small"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=int, default=_GIGABYTES)
    gigabytes = parser.parse_args().gigabytes
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # An installed haop has its bytecode.
    with support.folder() as parent, stack.running(parent / f"table{os.getpid()}") as shop:
        _fill(shop, gigabytes)
        shop.run(HAOP, "protect", "db", "--yes", f"--backup={parent / 'backups'}")
        _sql(shop, "UPDATE small SET note = 'x' WHERE id % 7 = 0; UPDATE orders_0 SET note = '' WHERE id % 999 = 0")
        cells = _restore(shop)
    print(cells)
    if gigabytes == _GIGABYTES:
        record("one_table", "measured", cells)


def _fill(shop: Stack, gigabytes: int) -> None:
    tables = [FILL.format(f"orders_{number}", ROWS) for number in range(4 * gigabytes)]
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda statements: _sql(shop, statements), (*tables, _SMALL)))
    _sql(shop, "VACUUM (FREEZE, ANALYZE)")


def _restore(shop: Stack) -> dict[str, float]:
    """Drop the table, and return the seconds and the megabytes of its restore."""
    expected, moment = _sql(shop, _CHECKSUM), _sql(shop, "SELECT clock_timestamp()")
    _sql(shop, "DROP TABLE small")
    os.sync()
    free = least = shutil.disk_usage(shop.folder).free
    begun = time.perf_counter()
    with subprocess.Popen(
        (HAOP, "restore", "table", "small", "--to-time", moment, "--yes"), cwd=shop.folder
    ) as command:
        while command.poll() is None:
            least = min(least, shutil.disk_usage(shop.folder).free)
            time.sleep(0.02)
    seconds = time.perf_counter() - begun
    if command.returncode or _sql(shop, _CHECKSUM) != expected:
        raise SystemExit("the restore has not brought the table back")
    return {"seconds": seconds, "disk": (free - least) / 1e6}


def _sql(shop: Stack, statements: str) -> str:
    return shop.in_application("psql", "-XAtq", "--set=ON_ERROR_STOP=1", "--command", statements).strip()


if __name__ == "__main__":
    main()
