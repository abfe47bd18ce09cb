"""Times `haop status` against `patronictl list` and `docker compose ps`, then with nine nodes and with silent nodes.

With `--goals`, only against these two.
"""

import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from benchmarks.peer_patroni import patroni_cluster, same_python
from benchmarks.timing import HAOP, in_turn, ratio, succeeds, wall
from haop.cluster import Cluster, trends
from haop.operations.init import InitOptions, initialise
from haop.postgres.binaries import installations
from haop.postgres.connection import CONNECT_SECONDS
from haop.system.waiting import wait_until
from tests import support

COMPOSE_MARGIN_SECONDS = 0.15


def status(root: Path) -> float:
    return wall((HAOP, "-C", str(root), "status"))


def main(*, only_goals: bool) -> None:
    """Time all sides in turn, on the same PostgreSQL version."""
    print("status, whole processes; patronictl on the same Python as haop")
    system = next(found for found in installations() if not found.wheel)
    with ExitStack() as stack:
        folder = stack.enter_context(support.folder())
        roots = {}
        for count in (2,) if only_goals else (2, 9):
            roots[count] = stack.enter_context(with_defaults(folder, "local", system.major, count))
        (folder / "peer").mkdir()
        peer = stack.enter_context(patroni_cluster(system.bindir, folder / "peer"))
        patronictl = same_python(folder / "peer")
        listing = (patronictl, *peer.patronictl[1:], "list")
        for argv in (listing, *((HAOP, "-C", str(root), "status") for root in roots.values())):
            succeeds(argv)
        sides = {f"haop status, {count} nodes": partial(status, root) for count, root in roots.items()}
        found = in_turn({**sides, "patronictl list, 2 nodes": partial(wall, listing)})
        ratio("haop status / patronictl list", found["haop status, 2 nodes"], found["patronictl list, 2 nodes"], 0.5)
        if not only_goals:
            ratio("haop status, 9 nodes / 2 nodes", found["haop status, 9 nodes"], found["haop status, 2 nodes"], 1.5)
    with support.folder() as folder:
        on_compose(folder, system.major)
        if not only_goals:
            silent_node(folder, system.major)
            deadline(folder, system.major)


@contextmanager
def with_defaults(folder: Path, runtime: str, major: int, nodes: int = 2) -> Iterator[Path]:
    """A running cluster as `haop init` makes it, once its guard has taken the samples that `haop status` reads."""
    name, port = f"haop-bench-status{nodes}", support.free_ports(nodes + 1)
    options = InitOptions(name=name, runtime=runtime, postgres=major, nodes=nodes, first_port=port)
    with support.running(Cluster.of(initialise(folder / name, options).project)) as cluster:
        wait_until(lambda: trends.read(cluster.project).fresh, deadline=120, waiting_for="the guard's first sample")
        yield cluster.project.root


def on_compose(folder: Path, major: int) -> None:
    """Time `haop status` and `docker compose ps` on the same stack."""
    with with_defaults(folder, "compose", major) as root:
        listing = ("docker", "compose", "--env-file", f"{root}/.env", "-f", f"{root}/stack/compose.yaml", "ps")
        succeeds(listing)
        succeeds((HAOP, "-C", str(root), "status"))
        found = in_turn({"haop status, Compose": partial(status, root), "docker compose ps": partial(wall, listing)})
    ours, theirs = found.values()
    word = "met" if ours - theirs <= COMPOSE_MARGIN_SECONDS else "MISSED"
    limit = f"at most {COMPOSE_MARGIN_SECONDS * 1000:.0f}: {word}"
    print(f"  haop status - docker compose ps: {(ours - theirs) * 1000:.0f} ms ({limit})")


def silent_node(folder: Path, major: int) -> None:
    """Time stopped and frozen nodes: the local runtime detects them in the process table, without a timeout."""
    cluster = support.make_project(folder / "silent", postgres=major)
    timed: dict[str, float] = {}
    with support.running(cluster):
        timed |= in_turn({"both nodes run": lambda: status(cluster.project.root)})
        cluster.runtime.pause("db2")
        cluster.runtime.pause("db1")
        timed |= in_turn({"both nodes paused": lambda: status(cluster.project.root)})
        cluster.runtime.resume("db1")
        cluster.runtime.resume("db2")
        cluster.runtime.stop("db2")
        timed |= in_turn({"db2 stopped": lambda: status(cluster.project.root)})
    running = timed["both nodes run"]
    ratio("haop status, paused / running", timed["both nodes paused"], running, 1.5)
    ratio("haop status, one stopped / running", timed["db2 stopped"], running, 1.5)
    print(f"  a stopped node adds {(timed['db2 stopped'] - running) * 1000:.0f} ms; no deadline was waited for")


def deadline(folder: Path, major: int) -> None:
    """Time nodes that accept connections but never reply: their timeouts must run in parallel."""
    cluster = support.make_project(folder / "deadline", nodes=4, postgres=major)
    config = cluster.project.root / "haop.toml"
    timed: dict[str, float] = {}
    with support.running(cluster), ExitStack() as stack:
        timed |= in_turn({"4 nodes": lambda: status(cluster.project.root)}, runs=7)
        for silent, node in enumerate(("db2", "db3", "db4"), start=1):
            listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            port = cluster.project.spec.node(node).port
            config.write_text(config.read_text().replace(f"port = {port}", f"port = {listener.getsockname()[1]}"))
            timed |= in_turn({f"4 nodes, {silent} of them silent": lambda: status(cluster.project.root)}, runs=7)
    one, three = (timed[f"4 nodes, {count} of them silent"] - timed["4 nodes"] for count in (1, 3))
    print(f"  one silent node adds {one:.2f} s; three add {three:.2f} s (a deadline is {CONNECT_SECONDS} s)")
    ratio("three silent nodes / one", three, one, 1.2)


if __name__ == "__main__":
    main(only_goals="--goals" in sys.argv)
