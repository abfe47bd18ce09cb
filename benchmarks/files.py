"""Compares the snapshots of an application's files with plain restic, and measures what stays in memory after one.

    python -m benchmarks.files [FILES ...]     # figures are recorded only for 10000 and 100000, the default

It needs root and micromamba. Docker must run on this machine's kernel.
"""

import os
import shutil
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from benchmarks.changes import resident
from benchmarks.figures import TABLES, Cell, record
from benchmarks.stack import Stack, running
from benchmarks.timing import HAOP
from haop.backup.files import feature
from haop.backup.files.status import StatusStore
from haop.backup.store.last_drill import LastDrill
from haop.cli.dialogue import Terminal
from haop.core.cluster import Cluster
from haop.core.project import load
from haop.guard import config as guard
from haop.system.waiting import wait_until
from tests import support
from tests.journeys.stores import Store, seaweedfs
from tests.monitoring.support import docker_bridge_address

FILE_BYTES = 10_000
GOAL_RATIO, GOAL_SECONDS = 1.2, 5
_MIB = 2**20

Restic = Callable[..., str]


def main() -> None:
    with (
        support.folder() as folder,
        support.folder() as disk,
        seaweedfs(disk, docker_bridge_address()) as store,
        running(folder / f"files{os.getpid()}") as stack,
    ):
        cluster = protect(stack, store)
        with plain_restic(stack, store) as restic:
            for count in sys.argv[1:] or TABLES["files"].columns:
                print(f"{int(count):,} files", flush=True)
                cells = measure(stack, cluster, restic, int(count))
                print(f"  {cells}", flush=True)
                if count in TABLES["files"].columns:
                    record("files", count, cells)


def protect(stack: Stack, store: Store) -> Cluster:
    """Protect the stack, and wait for the guard's first jobs, which must not run during a measurement."""
    os.environ.update(store.variables)
    options = (f"--backup={stack.folder.parent / 'backups'}", f"--offsite={store.url}", "--backup-files")
    stack.run(HAOP, "protect", "db", "--yes", *options)
    cluster = Cluster.of(load(stack.folder / stack.cluster))
    status = StatusStore.of(cluster.project)
    wait_until(lambda: status.read().checked_at, deadline=300, pause=1, waiting_for="the first test of the snapshots")
    wait_until(LastDrill.of(cluster.project).load, deadline=600, pause=1, waiting_for="the first offsite drill")
    return cluster


@contextmanager
def plain_restic(stack: Stack, store: Store) -> Iterator[Restic]:
    """Yield a function that runs the restic of haop's image with an empty repository, in a container that stays."""
    variables = {
        "RESTIC_REPOSITORY": f"s3:{store.variables['OFFSITE_ENDPOINT']}/{store.url.removeprefix('s3://')}-plain",
        "RESTIC_PASSWORD": "of-the-benchmark",
        "RESTIC_CACHE_DIR": str(stack.folder.parent / "cache"),
        "AWS_ACCESS_KEY_ID": store.variables["OFFSITE_KEY_ID"],
        "AWS_SECRET_ACCESS_KEY": store.variables["OFFSITE_KEY"],
        "AWS_DEFAULT_REGION": "us-east-1",
    }
    os.environ.update(variables)
    options = [f"--volume={stack.folder.parent}:{stack.folder.parent}", *(f"--env={name}" for name in variables)]
    options += ["--detach", "--user=0", "--entrypoint=sleep"]
    container = stack.run("docker", "run", *options, guard.image()["image"], "infinity").strip()
    try:
        restic = partial(stack.run, "docker", "exec", container, "restic", "--quiet")
        print(restic("version").strip())
        restic("init")
        yield restic
    finally:
        stack.run("docker", "rm", "--force", "--volumes", container)


def measure(stack: Stack, cluster: Cluster, restic: Restic, count: int) -> dict[str, Cell]:
    uploads, original, plain = stack.folder / "uploads", stack.folder.with_name("original"), stack.folder / "plain"

    def restore_plain() -> None:
        restic("restore", f"latest:{uploads}", f"--target={plain}")
        stack.run("sync", "--file-system", str(plain))  # as haop does

    fill(uploads, count)
    snapshots = partial(feature.take_snapshot, cluster, "", Terminal()), partial(restic, "backup", str(uploads))
    cells = {row: compare(row, *snapshots) for row in ("first", "unchanged")}
    cells |= around_a_scheduled_snapshot(stack, cluster)
    uploads.rename(original)
    restore = partial(stack.run, HAOP, "restore", "file", "./uploads", "--yes")
    cells["restore"] = compare("restore", restore, restore_plain)
    for copy in (uploads, plain):
        stack.run("diff", "--recursive", "--brief", str(original), str(copy))
        shutil.rmtree(copy)
    shutil.rmtree(original)
    return cells


def fill(folder: Path, count: int) -> None:
    """Write random files into 256 folders, as Gitea stores its uploads."""
    for _ in range(count):
        name = str(uuid.uuid4())
        path = folder / name[0] / name[1] / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(FILE_BYTES))


def compare(name: str, haop: Callable[[], object], restic: Callable[[], object]) -> Cell:
    """Return the seconds of haop, those of plain restic, and haop's target."""
    ours, theirs = seconds(haop), seconds(restic)
    at_most = GOAL_RATIO * theirs + GOAL_SECONDS
    word = "met" if ours <= at_most else "MISSED"
    print(f"  {name}: haop {ours:.1f} s, restic {theirs:.1f} s (at most {at_most:.1f}: {word})", flush=True)
    return ours, theirs, at_most


def seconds(work: Callable[[], object]) -> float:
    os.sync()
    begun = time.perf_counter()
    work()
    return time.perf_counter() - begun


def around_a_scheduled_snapshot(stack: Stack, cluster: Cluster) -> dict[str, Cell]:
    """Make a snapshot due, and return what is in memory before and after the guard has taken it."""
    before, status = in_memory(stack), StatusStore.of(cluster.project)
    status.update(lambda found: replace(found, taken_at=0))
    wait_until(lambda: status.read().taken_at, deadline=300, pause=1, waiting_for="the guard's snapshot")
    return {row: (before[row], after) for row, after in in_memory(stack).items()}


def in_memory(stack: Stack) -> dict[str, float]:
    """Count haop's containers, also stopped ones, and the guard's processes; and sum the RSS of those processes."""
    (group,) = stack.groups(f"{stack.cluster}-guard-")
    containers = stack.run("docker", "ps", "--all", "--quiet", f"--filter=name=^{stack.cluster}-").split()
    processes = [*map(int, (group / "cgroup.procs").read_text().split())]
    return {"containers": len(containers), "processes": len(processes), "memory": sum(map(resident, processes)) / _MIB}


if __name__ == "__main__":
    main()
