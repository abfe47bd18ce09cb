"""Write gap and data loss when a primary fails: haop's guard compared with three failover managers.

One run covers all sides: Patroni with etcd, pg_auto_failover and repmgr, each tuned for its fastest failover, and haop
on local processes and on Docker Compose. All use this machine's PostgreSQL 15 (Compose: its image), one primary and one
standby on loopback, and the same independent clients (`clients.py`).

    switchover   planned, by the side's own command
    stop         a clean stop of the primary node, without notice to the failover manager
    kill         SIGKILL to the whole node: the postmaster, its children and the side's agent
    hang         SIGSTOP to the whole node (`docker pause`); it resumes once the new primary has acknowledged writes
    cut          the primary sends no WAL for a second but keeps acknowledging commits; then it is killed

There are two sizes: an empty database, and that of `real_size.py`, which has the cells `switchover` and `kill`.

The guard belongs to the machine, not to a node, so it survives. A repetition counts for haop only if the guard
promoted. Between repetitions each side restores redundancy in its own way: the agent is restarted (Patroni,
pg_auto_failover), the node is rejoined manually (repmgr), or no action is needed (haop). A failed repetition is printed
and counted, and the side continues on a new cluster.

Packages: postgresql-15, etcd-server, postgresql-15-repmgr, postgresql-15-auto-failover; Patroni comes from PyPI. When
run as root, the script installs missing packages.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from itertools import product
from pathlib import Path

import psutil

from benchmarks import gaps, real_size, side
from benchmarks.failover_table import Run, parsed_run, print_tables, record_figures
from benchmarks.figures import SIDES
from benchmarks.haop_side import MAJOR, haop_side
from benchmarks.peer_pgaf import pgaf_side
from benchmarks.peers import patroni_side, repmgr_side
from benchmarks.side import Side
from haop.errors import HaopError, Refused
from haop.postgres.binaries import installation
from tests import support

CELLS = ("switchover", "stop", "kill", "hang", "cut")
SIZES = {"empty": 0, "real": real_size.MEGABYTES}
NAMES = dict(zip(("local", "compose", "repmgr", "pgaf", "patroni"), SIDES, strict=True))
PACKAGES = {
    "etcd-server": "/usr/bin/etcd",
    f"postgresql-{MAJOR}-repmgr": f"/usr/lib/postgresql/{MAJOR}/bin/repmgr",
    f"postgresql-{MAJOR}-auto-failover": f"/usr/lib/postgresql/{MAJOR}/lib/pgautofailover.so",
    "pg-auto-failover-cli": "/usr/bin/pg_autoctl",
}
WARM_UP_SECONDS = 1.0
CUT_SECONDS = 1.0
COOL_DOWN_SECONDS = 0.5
WATCH_SECONDS = 4.0  # how long a resumed primary is observed
RECOVERY_SECONDS = 90.0
REDUNDANCY_SECONDS = 120.0
_NUMBERS = 10_000_000  # the range of row numbers for each repetition
_MOST_FAILURES = 3

Opener = Callable[[Path], AbstractContextManager[Side]]


def sides(*, real: bool) -> dict[str, Opener]:
    """For each side, the function that starts its cluster in a folder."""
    bindir = installation(MAJOR).bindir
    ours, theirs = (real_size.SETTINGS, real_size.PEER_SETTINGS) if real else ({}, {})
    return {
        "patroni": partial(patroni_side, bindir, theirs),
        "pgaf": partial(pgaf_side, bindir, theirs),
        "repmgr": partial(repmgr_side, bindir, theirs),
        "local": partial(haop_side, "local", settings=ours),
        "compose": partial(haop_side, "compose", settings=ours),
    }


def main() -> None:
    """Repeat each fault on each side, save each result at once, and print the tables at the end."""
    parser = argparse.ArgumentParser()
    parser.add_argument("runs", nargs="?", type=int, default=10)
    parser.add_argument("--sides", nargs="+", choices=NAMES, default=list(NAMES))
    parser.add_argument("--cells", nargs="+", choices=CELLS, default=list(CELLS))
    parser.add_argument("--sizes", nargs="+", choices=SIZES, default=list(SIZES))
    parser.add_argument("--into", type=Path, help="a line of JSON for each repetition; those in it are not run again")
    options = parser.parse_args()
    if options.sizes == ["real"] and set(options.cells).isdisjoint(real_size.CELLS):
        parser.error(f"the real size has only the cells {' and '.join(real_size.CELLS)}")
    runs = load_runs(options.into) if options.into else []
    if "real" in options.sizes:
        real_size.require_room()
    install()
    begun, abandoned = time.monotonic(), []
    for size, name in product(options.sizes, options.sides):
        cells = [cell for cell in options.cells if size == "empty" or cell in real_size.CELLS]
        done = Counter(run.cell for run in runs if (run.side, run.megabytes) == (NAMES[name], SIZES[size]))
        missing = [cell for number in range(options.runs) for cell in cells if number >= done[cell]]
        found = measured(name, missing, options.into, real=size == "real")
        if len(found) < len(missing):
            abandoned.append(f"{name}, {size}, after {len(found)} of {len(missing)} repetitions")
        runs += found
    print_tables(runs)
    if real_size.MEGABYTES == real_size.FULL_MEGABYTES:
        record_figures(runs)
    print(f"\n{(time.monotonic() - begun) / 60:.0f} minutes, {options.runs} repetitions of each cell")
    if abandoned:
        raise SystemExit(f"given up: {', '.join(abandoned)}")


def save_run(run: Run, path: Path) -> None:
    """Append a repetition to that file."""
    with path.open("a") as file:
        file.write(json.dumps({**run._asdict(), "account": dict(run.account)}) + "\n")


def load_runs(path: Path) -> list[Run]:
    """Load the repetitions of an interrupted run. Creates the file first, so that a wrong path fails early."""
    try:
        path.open("a").close()
        return [parsed_run(json.loads(line)) for line in path.read_text().splitlines()]
    except OSError as error:
        raise SystemExit(f"cannot use {path}: {error.strerror}; give --into another file") from None
    except (ValueError, TypeError, KeyError):
        raise SystemExit(f"{path} has a line that is no repetition; give --into another file") from None


def install() -> None:
    """Install missing packages; needs root."""
    missing = [package for package, file in PACKAGES.items() if not Path(file).exists()]
    if missing and (os.geteuid() or not shutil.which("apt-get")):
        raise SystemExit(f"not installed: {', '.join(missing)}")
    if missing:
        argv = ("apt-get", "install", "--yes", "--quiet", "--no-install-recommends", *missing)
        subprocess.run(argv, check=True, stdout=sys.stderr, env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"})


def measured(name: str, cells: Sequence[str], into: Path | None, *, real: bool) -> list[Run]:
    """Run one repetition for each of `cells`, on as few clusters as possible, and append each to `into`."""
    found: list[Run] = []
    failures = 0
    while len(found) < len(cells) and failures < _MOST_FAILURES:
        with support.folder() as folder:
            (folder / "cluster").mkdir(mode=0o755)
            try:
                with sides(real=real)[name](folder / "cluster") as one:
                    if real:
                        real_size.fill(one)
                    for cell in cells[len(found) :]:
                        run = repeat(one, cell, first=_NUMBERS * (len(found) + 1), real=real)
                        found.append(run)
                        if into:
                            save_run(run, into)
                        print(run.line, flush=True)
                        if run.failed:
                            failures += 1
                            break
            except HaopError as error:  # the cluster failed to start or to stop
                failures += 1
                print(f"  {name}: {error.message}", flush=True)
    return found


def repeat(one: Side, cell: str, first: int, *, real: bool) -> Run:
    """Run one repetition; a failure is returned as a result with its reason."""
    try:
        run = at_real_size(one, cell, first) if real else once(one, cell, first)
    except (HaopError, psutil.Error, OSError) as error:
        run = Run(one.name, one.version, cell, failed=str(getattr(error, "message", error)))
    return run._replace(megabytes=real_size.MEGABYTES if real else 0)


def at_real_size(one: Side, cell: str, first: int) -> Run:
    """As `once`, but the load and the clients go on until both redundancy and throughput are back."""
    # A look at the nodes is two logins, which would take a tenth of the machine at the usual pace.
    await_ready = partial(one.await_ready, real_size.PATIENCE_SECONDS, pause=0.5)
    old = await_ready()
    [new] = one.nodes.keys() - {old}
    side.make_table(one, old)
    with (
        real_size.load(one, old) as load,
        gaps.clients(one.nodes, one.application, old, first, direct=False) as ledger,
    ):
        load.await_checkpoint()
        fault_at, wall = time.monotonic(), time.time()
        if cell == "switchover":
            one.switchover(new)
        else:
            one.kill(old)
        command = time.monotonic() - fault_at
        promoted_at = ledger.await_first(gaps.WRITER, one.nodes[new].port, seconds=RECOVERY_SECONDS)
        begun = fault_at if one.rejoins_itself else time.monotonic()
        if cell == "kill":
            one.rejoin(old, new)
        if await_ready() != new:
            raise Refused(f"{old} was primary in the end, after {new} had acknowledged writes")
        redundant = time.monotonic() - begun
        last = max(each.ended for each in ledger.acknowledged(gaps.WRITER) if each.port == one.nodes[old].port)
        throughput = load.await_throughput(since=last)
    seen = gaps.client_figures(ledger, side.survivors(one, new), one.nodes[old].port, promoted_at)
    warm_up = one.warm_up_seconds if cell == "switchover" else 0.0
    return Run(
        one.name,
        one.version,
        cell,
        seen=seen,
        command=command - warm_up,
        redundant=redundant,
        account={} if cell == "switchover" else dict(one.failover_phases(wall)),
        after_fault=seen.first_after - fault_at,
        throughput=throughput,
        warm_up=warm_up,
    )


def once(one: Side, cell: str, first: int) -> Run:
    old = one.await_ready(REDUNDANCY_SECONDS)
    [new] = one.nodes.keys() - {old}
    side.make_table(one, old)
    with gaps.clients(one.nodes, one.application, old, first, direct=True) as ledger:
        time.sleep(WARM_UP_SECONDS)
        fault_at, wall = time.monotonic(), time.time()
        hung, ended = [], None
        if cell == "stop":
            with side.exit_time(one.postmaster(old)) as ends:
                one.stop(old)
                command = time.monotonic() - fault_at
            [ended] = ends
        elif cell == "switchover":
            one.switchover(new)
        elif cell == "hang":
            hung = one.hang(old)
        else:
            if cell == "cut":
                one.cut(old)
                time.sleep(CUT_SECONDS)
            fault_at, wall = time.monotonic(), time.time()
            one.kill(old)
        if cell != "stop":
            command = time.monotonic() - fault_at
        promoted_at = ledger.await_first(gaps.WRITER, one.nodes[new].port, seconds=RECOVERY_SECONDS)
        time.sleep(COOL_DOWN_SECONDS)
        redundant_at = watch_resumed(one, old, hung) if cell == "hang" else None
    begun = fault_at if one.rejoins_itself else time.monotonic()
    if cell != "switchover":
        one.rejoin(old, new)
    primary = one.await_ready(REDUNDANCY_SECONDS)
    redundant = (redundant_at or time.monotonic()) - begun
    if primary != new:
        raise Refused(f"{primary} was primary in the end, after {new} had acknowledged writes")
    seen = gaps.client_figures(ledger, side.survivors(one, primary), one.nodes[old].port, promoted_at)
    account = {} if cell == "switchover" else dict(one.failover_phases(wall))
    return Run(
        one.name,
        one.version,
        cell,
        seen=seen,
        command=command,
        redundant=redundant,
        account=account,
        after_end=None if ended is None else seen.first_after - ended,
        after_fault=seen.first_after - fault_at,
    )


def watch_resumed(one: Side, node: str, hung: list[psutil.Process]) -> float | None:
    """Resume the node while clients keep running. Returns when redundancy was restored, if the side rejoins itself."""
    one.resume(node, hung)
    end, redundant_at = time.monotonic() + WATCH_SECONDS, None
    if one.rejoins_itself:
        one.await_ready(REDUNDANCY_SECONDS)
        redundant_at = time.monotonic()
    time.sleep(max(0.0, end - time.monotonic()))
    return redundant_at


if __name__ == "__main__":
    main()
