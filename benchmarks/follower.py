"""What a follower's copy of the files costs Gitea: in a planned hand-over, and on an idle source.

    python -m benchmarks.follower                  100,000 files with 1 GB, beside a database of 1 GB
    python -m benchmarks.follower FILES SECONDS    a trial with so many files and idle seconds; it records nothing

It needs root and micromamba. The two hosts are namespaces, each with its own Docker engine.
"""

import itertools
import os
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

import psutil

from benchmarks.figures import record
from tests.applications.writers import writing
from tests.core.hosts.lab import Host
from tests.journeys.account import Account
from tests.journeys.forge import UPLOADS, Forge, sql, two_hosts

FILES, FILE_BYTES, IDLE_SECONDS = 100_000, 10_000, 300
GOAL_SECONDS, GOAL_PERCENT = 15, 5
_BYTES_OF_A_SCALE = 15_000_000  # of pgbench


def main(files: int = FILES, idle_seconds: int = IDLE_SECONDS) -> None:
    with two_hosts() as forge:
        first, second = forge.shells
        fill(first, files)
        first.haop("adopt", "db", "--yes", "--no-backup")
        second.haop("follow", first.url, "--files", "--yes")
        second.haop("follow", "--no-files", "--yes")
        without = idle(first, idle_seconds)
        second.haop("follow", "--files", "--yes")
        with_copy = idle(first, idle_seconds)
        age = second.status()["follow"]["files"]["age_seconds"]
        print(f"the files are {age:.0f} s old")
        if age > idle_seconds:
            raise SystemExit("the copy has not run while it was measured")
        own, handed_over = hand_over_and_back(forge)

    seconds, percent = max(handed_over) - min(own), with_copy[0] - without[0]
    verdict("seconds that the slower hand-over adds to the quicker stop and start", seconds, GOAL_SECONDS)
    verdict("per cent of a core that the idle copy adds on the source", percent, GOAL_PERCENT)
    if (files, idle_seconds) == (FILES, IDLE_SECONDS):
        record("follower", "without", {"gap": own, "source": without[0], "machine": without[1]})
        record("follower", "with", {"gap": handed_over, "source": with_copy[0], "machine": with_copy[1]})


def fill(shell: Account, files: int) -> None:
    """The files lie as Gitea stores its uploads. The database gets as many bytes."""
    for _ in range(files):
        name = str(uuid.uuid4())
        path = shell.file(UPLOADS) / name[0] / name[1] / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(os.urandom(FILE_BYTES))
    shell.own(UPLOADS)
    scale = max(round(files * FILE_BYTES / _BYTES_OF_A_SCALE), 1)
    pgbench = ("pgbench", "--username=gitea", "--initialize", "--init-steps=dtGvp", f"--scale={scale}", "gitea")
    shell.run("docker", "compose", "exec", "-T", "db", *pgbench)


def idle(source: Account, seconds: int) -> tuple[float, float]:
    """Per cent of a core: of the source's processes, and of this whole machine."""
    sql(source, "CHECKPOINT")
    os.sync()
    time.sleep(seconds / 5)
    host_before, machine_before = cpu_seconds(source.host), machine_seconds()
    time.sleep(seconds)
    of_host = 100 * (cpu_seconds(source.host) - host_before) / seconds
    of_machine = 100 * (machine_seconds() - machine_before) / seconds
    print(f"idle: the source takes {of_host:.1f} % of a core, the whole machine {of_machine:.1f} %", flush=True)
    return of_host, of_machine


def cpu_seconds(host: Host) -> float:
    """Of Docker's daemons and all containers. The time of a process that has ended is with its parent."""
    init = psutil.Process(host.init_pid)
    while True:
        try:
            processes = init.children(recursive=True)
            times = [each.cpu_times() for each in (init, *processes)]
        except psutil.NoSuchProcess:  # its time may have moved to a parent that was read before
            continue
        return sum(each.user + each.system + each.children_user + each.children_system for each in times)


def machine_seconds() -> float:
    times = psutil.cpu_times()
    return times.user + times.nice + times.system + times.irq + times.softirq


def hand_over_and_back(forge: Forge) -> tuple[list[float], list[float]]:
    """The gaps of the application's own stop and start on each host, and those of the two hand-overs."""
    own: list[float] = []
    handed_over: list[float] = []
    for old, new in itertools.permutations(forge.shells):
        with gap(forge, f"stop and start on {old.host.name}", own):
            old.run("docker", "compose", "stop", "app")
            old.run("docker", "compose", "up", "--detach")
        with gap(forge, f"hand-over to {new.host.name}", handed_over):
            new.haop("promote", "--yes", "--start-application")
        if missing := set(forge.uploads) - forge.client(new).read():
            raise SystemExit(f"{len(missing)} uploads do not open on {new.host.name}")
        old.await_finding(None, 300)
    return own, handed_over


@contextmanager
def gap(forge: Forge, occasion: str, gaps: list[float]) -> Iterator[None]:
    """Append the longest time between two acknowledged uploads, to either host."""
    acknowledged: set[str] = set()
    with writing(forge, occasion, acknowledged, pause=0.2):
        yield
    times = sorted(forge.uploads[upload] for upload in acknowledged)
    gaps.append(max(later - earlier for earlier, later in itertools.pairwise(times)))
    print(f"{occasion}: no upload for {gaps[-1]:.1f} s", flush=True)


def verdict(name: str, value: float, at_most: float) -> None:
    word = "met" if value <= at_most else "MISSED"
    print(f"{name}: {value:.1f} (at most {at_most}: {word})")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
