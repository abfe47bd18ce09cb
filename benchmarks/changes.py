"""Compares `haop backup changes` on Compose with the least that it must do: decompress the WAL, and run pg_waldump.

    python -m benchmarks.changes [GIGABYTES ...]     # of WAL; figures are recorded only for the default, 0.2 and 2

Docker must run on this machine's kernel. HAOP_BENCH_RUNS sets the runs of each side.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.figures import TABLES, Cell, record
from benchmarks.stack import cgroup, cpu_seconds
from benchmarks.timing import HAOP, in_turn, ratio
from haop.backup.changes import names
from haop.core.cluster import Cluster
from tests import support
from tests.backup.support import archived, await_compressed, repository, switch_wal, take_backup

MAJOR = 18
RUNS = int(os.environ.get("HAOP_BENCH_RUNS", "3"))
_MIB = 2**20
_TABLES = 500  # each with an index and a TOAST table, for the cost of recording names
_RECORDINGS = 10
_TRANSACTIONS = 20_000
_BALANCES = {"accounts": 100_000, "tellers": 10_000, "branches": 5000}  # rows; fewer would get long chains of versions
# A transaction like pgbench's. The server runs it in a loop, which saves the round trips.
_SMALL = f"""
    DO $$ DECLARE account int; BEGIN FOR each IN 1..{_TRANSACTIONS} LOOP
        account := floor(random() * {_BALANCES["accounts"]});
        UPDATE accounts SET balance = balance + 1 WHERE id = account;
        UPDATE tellers SET balance = balance + 1 WHERE id = account % {_BALANCES["tellers"]};
        UPDATE branches SET balance = balance + 1 WHERE id = account % {_BALANCES["branches"]};
        INSERT INTO history VALUES (account, 1, now());
        COMMIT;
    END LOOP; END $$"""
_IMPORT = "INSERT INTO imports SELECT n, 0, repeat(md5(n::text), 4) FROM generate_series(1, 30000) n"
_MISTAKES = ("UPDATE imports SET state = 1", "DELETE FROM imports WHERE id % 2 = 0", "TRUNCATE imports")
# Eight segments at a time stay in the page cache.
_FLOOR = r"""
    cd "$(mktemp -d)"
    ls "$1"/wal/*.zst | sed -n "/$2/,\$p" | xargs -n 8 sh -ec '
        zstd -dq --output-dir-flat . "$@"
        pg_waldump "$(ls | head -n 1)" "$(ls | tail -n 1)" >/dev/null
        rm ./0*' -
"""


class Start(NamedTuple):
    """Of the measured WAL. The setup's has half-empty segments, and stays outside."""

    segment: str
    lsn: str
    time: datetime


def main() -> None:
    with archived("compose", postgres=MAJOR, more="times = []\naccept_same_disk = true") as cluster:
        create_tables(cluster)
        take_backup(cluster)
        rounds, start = 0, begin_period(cluster)
        for size in sys.argv[1:] or TABLES["changes"].columns:
            rounds += write_wal(cluster, start, float(size))
            print(f"{size} GB of WAL, with {rounds * _TRANSACTIONS:,} small transactions", flush=True)
            cells = measure(cluster, start, rounds)
            print(f"  {cells}", flush=True)
            if not sys.argv[1:]:
                record("changes", size, cells)


def create_tables(cluster: Cluster) -> None:
    with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as link:
        link.execute("CREATE TABLE history (account int, amount int, at timestamptz)")
        for name, rows in _BALANCES.items():
            link.execute(f"CREATE TABLE {name} (id int PRIMARY KEY, balance int, filler char(84))")
            link.execute(f"INSERT INTO {name} SELECT generate_series(0, {rows - 1}), 0, ''")
        for name in ("imports", *(f"other_{number}" for number in range(_TABLES))):
            link.execute(f"CREATE TABLE {name} (id int PRIMARY KEY, state int, body text)")


def begin_period(cluster: Cluster) -> Start:
    await_compressed(cluster, switch_wal(cluster))
    query = "SELECT pg_walfile_name(lsn), lsn::text, now() FROM pg_current_wal_insert_lsn() AS lsn"
    return Start(*support.sql(cluster, support.primary_of(cluster), query)[0])


def write_wal(cluster: Cluster, start: Start, gigabytes: float) -> int:
    """Write until the period has that much WAL, and wait for its compression. Returns the number of rounds."""
    rounds = 0
    with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as link:
        link.execute("SET synchronous_commit = off")
        while link.execute(f"SELECT WHERE pg_current_wal_lsn() - '{start.lsn}' < {gigabytes * 1e9}").rowcount:
            for statement in (_SMALL, _IMPORT, *_MISTAKES):
                link.execute(statement)
            rounds += 1
    await_compressed(cluster, switch_wal(cluster))
    support.await_health(cluster, deadline=120)
    os.sync()
    return rounds


def measure(cluster: Cluster, start: Start, rounds: int) -> dict[str, Cell]:
    listing = (HAOP, "-C", str(cluster.project.root), "backup", "changes", f"--since={start.time.isoformat()}")
    busy = (*listing, "--table", "public.accounts")
    container = cluster.runtime.containers("backup").id("backup")
    script = ("sh", "-ec", _FLOOR, "-", str(repository(cluster)), start.segment)
    floor = ("docker", "exec", "--user=postgres", container, *script)
    changes = json.loads(subprocess.check_output((*listing, "--json")))["changes"]
    if (found := sum(change["table"] == "imports" for change in changes)) != rounds * len(_MISTAKES):
        raise SystemExit(f"the list has {found} of {rounds * len(_MISTAKES)} mistakes")
    sides = {"floor": floor, "listing": listing, "table": busy}
    taken = in_turn({name: partial(seconds, argv) for name, argv in sides.items()}, RUNS)
    ratio("of the listing to the floor", taken["listing"], taken["floor"], 2)
    return {
        "floor": taken["floor"],
        "listing": (taken["listing"], taken["listing"] / taken["floor"]),
        "memory": peak_memory(cluster, listing),
        "table": (taken["table"], rounds * _TRANSACTIONS),
        "table-memory": peak_memory(cluster, busy),
        "names": recording_seconds(cluster),
    }


def seconds(argv: Sequence[str]) -> float:
    begun = time.perf_counter()
    subprocess.run(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=True)
    return time.perf_counter() - begun


def peak_memory(cluster: Cluster, argv: Sequence[str]) -> tuple[float, float]:
    """The peak RSS in MiB of the command, and the summed one of the new processes in the service's container."""
    members = cgroup_of(cluster, "backup") / "cgroup.procs"
    known = set(members.read_text().split())
    own_peak = script_peak = 0
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as command:
        while command.poll() is None:
            script = set(members.read_text().split()) - known
            own_peak = max(own_peak, resident(command.pid))
            script_peak = max(script_peak, sum(resident(int(pid)) for pid in script))
            time.sleep(0.02)
    return own_peak / _MIB, script_peak / _MIB


def cgroup_of(cluster: Cluster, service: str) -> Path:
    return cgroup(cluster.runtime.containers(service).inspect(service))


def resident(pid: int) -> int:
    with suppress(psutil.NoSuchProcess):
        return psutil.Process(pid).memory_info().rss
    return 0


def recording_seconds(cluster: Cluster) -> float:
    """The processor time of one recording, in the service and on the nodes, beyond what they use when idle."""
    services = ("backup", *(node.name for node in cluster.project.spec.nodes))
    groups = [cgroup_of(cluster, name) for name in services]
    begun, before = time.monotonic(), sum(map(cpu_seconds, groups))
    for _ in range(_RECORDINGS):
        names.record(cluster)
    after = sum(map(cpu_seconds, groups))
    time.sleep(time.monotonic() - begun)
    idle = sum(map(cpu_seconds, groups)) - after
    return (after - before - idle) / _RECORDINGS


if __name__ == "__main__":
    main()
