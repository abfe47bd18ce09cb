"""Compares `haop switchover` with `repmgr standby switchover` by the longest gap between surviving writes.

Both commands run as whole processes, in turn, on clusters of the same PostgreSQL and settings (fsync on,
asynchronous), under a drill's clients: one list of hosts, a write every 5 ms, a new connection after each error. Both
sides are measured by the drill's own functions. An acknowledged write that the new primary lacks is lost.

repmgr is measured twice. With service commands, as its documentation asks for, the old primary's stop returns when it
has stopped. Without them, repmgr's own `pg_ctl` does not wait, and repmgr polls for the shutdown once a second.
haop's clients connect with TLS, as by its defaults, repmgr's without.
"""

import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.peer_repmgr import repmgr_cluster
from benchmarks.timing import HAOP, ratio, show
from haop.cluster import Cluster
from haop.drills import queries
from haop.drills.ledger import Ledger
from haop.drills.measure import Measurement, measure
from haop.drills.workload import Workload
from haop.errors import Refused
from haop.model.service import Endpoint
from haop.operations.init import InitOptions, initialise
from haop.postgres import replication
from haop.postgres.binaries import installation
from haop.postgres.connection import Login, connected
from haop.system.waiting import wait_until
from tests import support

MAJOR = 15
WARM_UP_SECONDS = 1.0
COOL_DOWN_SECONDS = 0.5
REPMGR_SECONDS = 1.06  # the duration of `repmgr standby switchover` in the first measurement of the peers


@dataclass(frozen=True, slots=True)
class Side:
    """Two nodes, their switchover command, and the results of its runs."""

    name: str
    nodes: Mapping[str, Endpoint]
    admin: Login
    application: Login
    switchover: Callable[[str], None]  # to that node; raises if it fails
    gaps: list[float] = field(default_factory=list)
    commands: list[float] = field(default_factory=list)
    measured: list[Measurement] = field(default_factory=list)


def main(runs: int) -> None:
    """Run the switchovers of each side in turn, back and forth."""
    print(f"switchover under load, PostgreSQL {MAJOR}, {runs} runs of each in turn; fsync on, durability async")
    with support.folder() as folder, ExitStack() as stack:
        sides = [haop_side(folder / "shop", stack)]
        try:
            sides += [repmgr_side(folder, stack, services=services) for services in (True, False)]
        except Refused as error:
            print(f"  repmgr's side is skipped: {error.message}; {error.hint}")
        for _ in range(runs):
            for side in sides:
                switch(side)
    print_results(sides)


def haop_side(root: Path, stack: ExitStack) -> Side:
    """A haop cluster with its defaults, on local processes."""
    init_options = InitOptions(
        name="shop", runtime="local", postgres=MAJOR, database="shop", first_port=support.free_ports(2)
    )
    cluster = stack.enter_context(support.running(Cluster.of(initialise(root, init_options).project)))
    nodes = {node.name: cluster.runtime.endpoint(node.name) for node in cluster.project.spec.nodes}

    def switchover(to: str) -> None:
        argv = (HAOP, "-C", str(root), "switchover", "--to", to, "--yes")
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        if done.returncode:
            raise SystemExit(
                f"haop switchover ended with code {done.returncode}: {(done.stderr or done.stdout)[-500:]}"
            )

    return Side("haop switchover", nodes, cluster.accounts.admin, cluster.accounts.application, switchover)


def repmgr_side(folder: Path, stack: ExitStack, *, services: bool) -> Side:
    """Two nodes under repmgr.

    Raises:
        Refused: it is not installed.
    """
    name = "repmgr, service commands" if services else "repmgr, its own pg_ctl"
    subfolder = "repmgr-services" if services else "repmgr"
    (folder / subfolder).mkdir()
    peer = stack.enter_context(repmgr_cluster(installation(MAJOR).bindir, folder / subfolder, services=services))
    return Side(name, peer.nodes, peer.admin, peer.application, peer.switchover)


def switch(side: Side) -> None:
    """One switchover under load, measured; both nodes replicate before and after it."""
    old = wait_until(lambda: primary_of(side), deadline=60, waiting_for=f"a primary that streams ({side.name})")
    [new] = side.nodes.keys() - {old}
    application, ledger = side.application, Ledger(old_primary=old)
    made = queries.make_ledger(side.nodes[old], side.admin, application.database, application.user)
    with connected(side.nodes[new], side.admin) as link:
        wait_until(lambda: replication.replayed(link, made), deadline=30, waiting_for=f"{new} to replay {made}")
    workload = Workload(ledger, side.nodes, application)
    before = sys.getswitchinterval()
    sys.setswitchinterval(0.0005)  # as in a drill: a thread must not hold the GIL for a client's whole interval
    try:
        with workload.running():
            await_writes(ledger)
            time.sleep(WARM_UP_SECONDS)
            ledger.fault_at = time.monotonic()
            side.switchover(new)
            side.commands.append(time.monotonic() - ledger.fault_at)
            await_writes(ledger, except_by=old)
            time.sleep(COOL_DOWN_SECONDS)
    finally:
        sys.setswitchinterval(before)
    ledger.read_back(*queries.read_ledger(side.nodes[new], side.admin, application.database))
    found = measure(ledger)
    assert found.longest_write_gap_seconds is not None, "writes were acknowledged before and after"
    side.gaps.append(found.longest_write_gap_seconds)
    side.measured.append(found)


def await_writes(ledger: Ledger, *, except_by: str | None = None) -> None:
    wait_until(
        lambda: ledger.acknowledged(except_by=except_by), deadline=60, waiting_for="an acknowledged write", pause=0.01
    )


def primary_of(side: Side) -> str | None:
    """The node that another one streams from, if there is exactly one."""
    query = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND NOT pg_is_in_recovery()"
    found = []
    for name, endpoint in side.nodes.items():
        with connected(endpoint, side.admin) as connection:
            if connection.execute(query).fetchone() == (1,):
                found.append(name)
    return found[0] if len(found) == 1 else None


def print_results(sides: list[Side]) -> None:
    """Print the medians, the slowest run, the lost writes and the ratios."""
    for side in sides:
        show(f"{side.name}: longest write gap", side.gaps)
        show(f"{side.name}: the command", side.commands)
        acknowledged = sum(each.acknowledged_writes for each in side.measured)
        lost = sum(len(each.lost) for each in side.measured)
        print(f"  {side.name}: {lost} of {acknowledged} acknowledged writes lost")
    ours, *others = (statistics.median(side.gaps) for side in sides)
    for side, theirs in zip(sides[1:], others, strict=True):
        ratio(f"longest write gap, haop / {side.name}", ours, theirs, 1)
    slowest = max(sides[0].gaps)
    word = "met" if slowest <= REPMGR_SECONDS else "MISSED"
    print(f"  haop's slowest gap: {slowest:.2f} s (at most {REPMGR_SECONDS} s: {word})")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 10)
