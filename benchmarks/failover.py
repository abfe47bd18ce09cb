"""Write gap and data loss when a primary fails: haop's guard compared with three failover managers.

One run covers all sides: Patroni with etcd, pg_auto_failover and repmgr, each tuned for its fastest failover, and haop
on local processes and on Docker Compose. All use this machine's PostgreSQL 15 (Compose: its image), one primary and one
standby on loopback, and the same independent clients (`clients.py`).

    switchover   planned, by the side's own command
    kill         SIGKILL to the whole node: the postmaster, its children and the side's agent
    hang         SIGSTOP to the whole node (`docker pause`); it resumes once the new primary has acknowledged writes
    cut          the primary sends no WAL for a second but keeps acknowledging commits; then it is killed

All clusters run at once, with empty databases, and take turns at each fault: the machine's speed drifts.

The guard belongs to the machine, not to a node, so it survives. A repetition counts for haop only if the guard
promoted. Between repetitions each side restores redundancy in its own way: the agent is restarted (Patroni,
pg_auto_failover), the node is rejoined manually (repmgr), or no action is needed (haop). A failed repetition is printed
and counted, and the side continues on a new cluster.

Packages: postgresql-15, etcd-server, postgresql-15-repmgr, postgresql-15-auto-failover; Patroni comes from PyPI. When
run as root, the script installs missing packages.
"""

import argparse
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from itertools import product
from pathlib import Path

import psutil

from benchmarks import gaps, side
from benchmarks.failover_table import Run, report
from benchmarks.figures import SIDES
from benchmarks.haop_side import MAJOR, haop_side
from benchmarks.peer_pgaf import pgaf_side
from benchmarks.peers import patroni_side, repmgr_side
from benchmarks.side import Side
from haop.clients.postgres.binaries import installation
from haop.errors import HaopError, Refused
from tests import support

CELLS = ("switchover", "kill", "hang", "cut")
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
    """Repeat each fault on each side, and print the table at the end."""
    parser = argparse.ArgumentParser()
    parser.add_argument("runs", nargs="?", type=int, default=5)
    parser.add_argument("--sides", nargs="+", choices=NAMES, default=list(NAMES))
    parser.add_argument("--cells", nargs="+", choices=CELLS, default=list(CELLS))
    options = parser.parse_args()
    install()
    report(measured({name: sides()[name] for name in options.sides}, options.cells * options.runs))


def install() -> None:
    """Install missing packages; needs root."""
    missing = [package for package, file in PACKAGES.items() if not Path(file).exists()]
    if missing and (os.geteuid() or not shutil.which("apt-get")):
        raise SystemExit(f"not installed: {', '.join(missing)}")
    if missing:
        argv = ("apt-get", "install", "--yes", "--quiet", "--no-install-recommends", *missing)
        subprocess.run(argv, check=True, stdout=sys.stderr, env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"})


def measured(openers: Mapping[str, Opener], cells: Sequence[str]) -> list[Run]:
    """One repetition of each of `cells` on each side. A failure is a result with its reason."""
    found: list[Run] = []
    with ExitStack() as everything:
        contexts = {name: everything.enter_context(ExitStack()) for name in openers}

        def start(name: str) -> Side:
            contexts[name].close()
            folder = contexts[name].enter_context(support.folder()) / "cluster"
            folder.mkdir(mode=0o755)
            return contexts[name].enter_context(openers[name](folder))

        clusters = {name: start(name) for name in openers}
        for cell, name in product(cells, openers):
            one = clusters[name]
            try:
                found.append(once(one, cell, first=_NUMBERS * (len(found) + 1)))
            except (HaopError, psutil.Error, OSError) as error:
                found.append(Run(one.name, one.version, cell, failed=str(getattr(error, "message", error))))
                clusters[name] = start(name)
            print(found[-1].line, flush=True)
    return found


def once(one: Side, cell: str, first: int) -> Run:
    old = one.await_ready(REDUNDANCY_SECONDS)
    [new] = one.nodes.keys() - {old}
    side.make_table(one, old)
    with gaps.clients(one.nodes, one.application, old, first, direct=True) as ledger:
        time.sleep(WARM_UP_SECONDS)
        fault_at, wall = time.monotonic(), time.time()
        hung = []
        if cell == "switchover":
            one.switchover(new)
        elif cell == "hang":
            hung = one.hang(old)
        else:
            if cell == "cut":
                one.cut(old)
                time.sleep(CUT_SECONDS)
            fault_at, wall = time.monotonic(), time.time()
            one.kill(old)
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
    account = {} if cell == "switchover" else {**one.failover_phases(wall), "written": seen.first_after - fault_at}
    return Run(
        one.name,
        one.version,
        cell,
        seen=seen,
        command=command,
        redundant=redundant,
        account=account,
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
