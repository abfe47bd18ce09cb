"""haop with its guard as a side of the failover benchmark, with its defaults: TLS, fsync on, durability async."""

import json
import os
import re
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import psutil

from benchmarks.side import APPLICATION, Side
from benchmarks.timing import HAOP
from haop import __version__
from haop.core.cluster import Cluster
from haop.core.project import Project, load
from haop.core.runtimes.compose.runtime import ComposeRuntime
from haop.errors import CommandFailed, Refused
from tests import support

MAJOR = 15
RUNTIMES = ("local", "compose")
FAILOVER = "guard failover"
_PHASE = re.compile(r"(?P<event>[a-z][a-z ]*?) (?P<node>[\w.-]+) \+(?P<seconds>[0-9.]+) s")


class HaopSide(Side):
    """Two nodes on local processes or in containers, and one guard on the host."""

    rejoins_itself = True

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        runtime = cluster.project.spec.runtime
        self.name = "haop, Compose" if runtime == "compose" else "haop, local processes"
        self.version = f"haop {__version__}"
        self.nodes = {node.name: cluster.runtime.endpoint(node.name) for node in cluster.project.spec.nodes}
        self.admin, self.application = cluster.accounts.admin, cluster.accounts.application

    def switchover(self, to: str) -> None:
        haop(self.cluster.project.root, "switchover", "--to", to, "--yes")

    def rejoin(self, node: str, primary: str) -> None:
        """Nothing to do: the guard rejoins the node."""

    def postmaster(self, node: str) -> psutil.Process:
        """Found through postmaster.pid, or among the container's processes."""
        if isinstance(self.cluster.runtime, ComposeRuntime):
            first = container_process(self.cluster, node)
            return next(each for each in (first, *first.children(recursive=True)) if each.name() == "postgres")
        data = self.cluster.project.dot_haop / "local" / node / "data"
        return psutil.Process(int((data / "postmaster.pid").read_text().split()[0]))

    def kill(self, node: str) -> None:
        """`docker kill`, or signals on the local runtime."""
        if isinstance(self.cluster.runtime, ComposeRuntime):
            self.cluster.runtime.kill(node)
        else:
            super().kill(node)

    def hang(self, node: str) -> list[psutil.Process]:
        """`docker pause`, or signals on the local runtime."""
        if isinstance(self.cluster.runtime, ComposeRuntime):
            self.cluster.runtime.pause(node)
            return []
        return super().hang(node)

    def resume(self, node: str, hung: list[psutil.Process]) -> None:
        """`docker unpause` if the container is still paused, or signals on the local runtime."""
        if isinstance(self.cluster.runtime, ComposeRuntime):
            self.cluster.runtime.resume(node)
        super().resume(node, hung)

    def settled(self) -> bool:
        """Whether the guard is running and idle."""
        return guard_state(self.cluster.project).get("doing") == "watches"

    def failover_phases(self, since: float) -> Mapping[str, float]:
        """The phases of the guard's failover, from its audit event.

        Raises:
            Refused: the guard has promoted no node since then.
        """
        for event in self.cluster.project.events():
            if event.action == FAILOVER and event.outcome == "done" and event.at.timestamp() >= since:
                begun = event.at.timestamp() - (event.duration_seconds or 0.0)
                return {"noticed": begun - since} | {
                    f"{word} at": begun - since + seconds for word, seconds in phases(event.detail or "").items()
                }
        raise Refused(f"{self.name}: the guard promoted no node; only its failovers count")


def phases(detail: str) -> dict[str, float]:
    """Parse a failover event: seconds from its start to the end of each step.

    >>> phases("db1: it was killed; fenced db1 +0.041 s, promoted db2 +0.102 s")
    {'fenced': 0.041, 'promoted': 0.102}
    """
    return {found["event"]: float(found["seconds"]) for found in _PHASE.finditer(detail)}


def guard_state(project: Project) -> dict[str, object]:
    """The content of the guard's state file; empty if there is none."""
    try:
        return dict(json.loads((project.dot_haop / "guard" / "state.json").read_text()))
    except OSError, ValueError:
        return {}


def container_process(cluster: Cluster, node: str) -> psutil.Process:
    """PID 1 of a node's container."""
    label = f"label=com.docker.compose.project={cluster.project.spec.name}"
    listed = ("docker", "ps", "-q", "--filter", label, "--filter", f"label=com.docker.compose.service={node}")
    container = _output(listed)
    return psutil.Process(int(_output(("docker", "inspect", "-f", "{{.State.Pid}}", container))))


def haop(root: Path, *words: str) -> str:
    """Run a haop command in that project and return its output.

    Raises:
        CommandFailed: the command failed.
    """
    done = subprocess.run((HAOP, "-C", str(root), *words), capture_output=True, text=True, check=False)
    if done.returncode:
        raise CommandFailed(f"haop {words[0]} ended with code {done.returncode}: {(done.stderr or done.stdout)[-500:]}")
    return done.stdout


@contextmanager
def haop_side(runtime: str, folder: Path) -> Iterator[HaopSide]:
    """Run a haop cluster with a guard in a new folder, and destroy it afterwards.

    Raises:
        HaopError: it did not come up.
    """
    root = folder / f"shop-{os.getpid()}-bench"
    options = (f"--runtime={runtime}", f"--postgres={MAJOR}", f"--database={APPLICATION}", "--no-backup")
    _output((HAOP, "init", str(root), *options, f"--first-port={support.free_ports(3)}"))
    try:
        haop(root, "up")
        yield HaopSide(Cluster.of(load(root)))
    finally:
        haop(root, "down", "--volumes", "--yes")


def _output(argv: tuple[str, ...]) -> str:
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout.strip()
