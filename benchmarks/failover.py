"""Write gap and data loss when a primary fails: haop's guard compared with three failover managers.

One run covers all sides: Patroni with etcd, pg_auto_failover and repmgr, each tuned for its fastest failover, and haop
on local processes and on Docker Compose. All use this machine's PostgreSQL 15 (Compose: its image), one primary and one
standby on loopback, and the same independent clients (`clients.py`).

    switchover   planned, by the side's own command
    stop         a clean stop of the primary node, without notice to the failover manager
    kill         SIGKILL to the whole node: the postmaster, its children and the side's agent
    hang         SIGSTOP to the whole node (`docker pause`); it resumes once the new primary has acknowledged writes
    cut          the primary sends no WAL for a second but keeps acknowledging commits; then it is killed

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
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path

import psutil

from benchmarks import gaps, side
from benchmarks.failover_table import Run, print_tables, record_figures
from benchmarks.haop_side import MAJOR, haop_side
from benchmarks.peer_pgaf import pgaf_side
from benchmarks.peers import patroni_side, repmgr_side
from benchmarks.side import Side
from haop.errors import HaopError, Refused
from haop.postgres.binaries import installation
from tests import support

CELLS = ("switchover", "stop", "kill", "hang", "cut")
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


def sides() -> dict[str, Opener]:
    """For each side, the function that starts its cluster in a folder."""
    bindir = installation(MAJOR).bindir
    return {
        "patroni": partial(patroni_side, bindir),
        "pgaf": partial(pgaf_side, bindir),
        "repmgr": partial(repmgr_side, bindir),
        "local": partial(haop_side, "local"),
        "compose": partial(haop_side, "compose"),
    }


def main() -> None:
    """Repeat each fault on each side, save each result at once, and print the table at the end."""
    openers = sides()
    parser = argparse.ArgumentParser()
    parser.add_argument("runs", nargs="?", type=int, default=10)
    parser.add_argument("--sides", nargs="+", choices=openers, default=list(openers))
    parser.add_argument("--cells", nargs="+", choices=CELLS, default=list(CELLS))
    parser.add_argument("--into", type=Path, help="append to this file, a line of JSON each; what is there counts, too")
    options = parser.parse_args()
    runs = load_runs(options.into) if options.into else []
    install()
    begun = time.monotonic()
    cells, abandoned = [cell for _ in range(options.runs) for cell in options.cells], []
    for name in options.sides:
        found = measured(name, openers[name], cells, options.into)
        if len(found) < len(cells):
            abandoned.append(f"{name} after {len(found)} of {len(cells)} repetitions")
        runs += found
    print_tables(runs)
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
        rows = [json.loads(line) for line in path.read_text().splitlines()]
        return [Run(**{**row, "seen": gaps.ClientFigures(*row["seen"]) if row["seen"] else None}) for row in rows]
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


def measured(name: str, opener: Opener, cells: Sequence[str], into: Path | None) -> list[Run]:
    """Run one repetition for each of `cells`, on as few clusters as possible, and append each to `into`."""
    found: list[Run] = []
    failures = 0
    while len(found) < len(cells) and failures < _MOST_FAILURES:
        with support.folder() as folder:
            (folder / "cluster").mkdir(mode=0o755)
            try:
                with opener(folder / "cluster") as one:
                    for cell in cells[len(found) :]:
                        run = repeat(one, cell, first=_NUMBERS * (len(found) + 1))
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


def repeat(one: Side, cell: str, first: int) -> Run:
    """Run one repetition; a failure is returned as a result with its reason."""
    try:
        return once(one, cell, first)
    except (HaopError, psutil.Error, OSError) as error:
        return Run(one.name, one.version, cell, failed=str(getattr(error, "message", error)))


def once(one: Side, cell: str, first: int) -> Run:
    old = one.await_ready(REDUNDANCY_SECONDS)
    [new] = one.nodes.keys() - {old}
    side.make_table(one, old)
    with gaps.clients(one.nodes, one.application, old, first) as ledger:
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
