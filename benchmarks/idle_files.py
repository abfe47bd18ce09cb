"""The requests and the processor time of an hour in which a stack's files do not change.

One stack has 10 files and one 100,000, with snapshots in an S3 mock. The hour includes the hourly snapshot, and the
temporary containers. A third stack gets a new file each minute.

Needs root, and Docker on this machine's kernel.
"""

import argparse
import json
import logging
import os
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from benchmarks import stack
from benchmarks.figures import record
from benchmarks.idle import settle
from benchmarks.stack import Stack
from benchmarks.timing import HAOP
from haop.system.waiting import wait_until
from tests import support
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.bridge import docker_bridge

_HOUR, _FEW, _MANY = 3600, 10, 100_000
_SERVICES = ("guard", "backup", "offsite")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=_HOUR, help="figures are recorded only for the default")
    seconds = parser.parse_args().seconds
    logging.getLogger("werkzeug").setLevel(logging.WARNING)  # The store would print each request.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # An installed haop has its bytecode.
    with ExitStack() as everything:
        store = everything.enter_context(Store(docker_bridge()).running())
        os.environ.update(
            OFFSITE_ENDPOINT=store.url, OFFSITE_KEY_ID=KEY_ID, OFFSITE_KEY=KEY, OFFSITE_REGION="us-east-1"
        )
        sizes = {"few": _FEW, "many": _MANY, "busy": _FEW}
        sides = {name: everything.enter_context(_protected(name, files)) for name, files in sizes.items()}
        settle([*sides.values()], 1)
        cells = _measure(sides, store, seconds)
    print(json.dumps(cells, indent=1))
    if seconds == _HOUR:
        for name, row in cells.items():
            record("idle_files", name, row)


@contextmanager
def _protected(name: str, files: int) -> Iterator[Stack]:
    """Yield a stack whose snapshots have so many files. Its images never change, and its drill is monthly."""
    with support.folder() as parent, stack.running(parent / f"idle{os.getpid()}{name}") as side:
        for number in range(files):
            (path := side.folder / "uploads" / str(number // 1000) / str(number)).parent.mkdir(
                exist_ok=True, parents=True
            )
            path.write_text(f"upload {number}")
        images = ("--exclude=image of db", "--exclude=image of app")
        options = (f"--backup={parent / 'backups'}", f"--offsite=s3://{BUCKET}/{side.name}", "--backup-files", *images)
        side.run(HAOP, "protect", "db", "--yes", *options)
        print(f"{side.name} runs", flush=True)
        yield side


def _measure(sides: Mapping[str, Stack], store: Store, seconds: int) -> dict[str, dict[str, float]]:
    """Return the requests, the temporary containers and the processor seconds of each stack."""
    wait_until(lambda: not _has_jobs(), deadline=1800, pause=5, waiting_for="the first drills and prunes")
    print("the hour begins", flush=True)
    groups = {
        name: [*side.groups(f"{side.name}-db-"), *(side.groups(f"{side.cluster}-{own}-1")[0] for own in _SERVICES)]
        for name, side in sides.items()
    }
    before = {name: sum(map(stack.cpu_seconds, own)) for name, own in groups.items()}
    first_request, jobs = len(store.requests), dict[tuple[str, str], float]()
    events = ("docker", "events", "--filter=event=create", "--filter=type=container", "--format={{json .Actor}}")
    with subprocess.Popen(events, stdout=subprocess.PIPE, text=True) as watcher:
        assert watcher.stdout
        parent = next(iter(groups.values()))[0].parent
        threading.Thread(target=_follow, args=(watcher.stdout, parent, jobs), daemon=True).start()
        for minute in range(seconds // 60):
            (sides["busy"].folder / "uploads" / f"new-{minute}").write_bytes(os.urandom(5000))
            time.sleep(60)
        watcher.terminate()
    cells = {}
    for name, side in sides.items():
        own = {job: used for job, used in jobs.items() if job[0].startswith(f"{side.name}-")}
        requests = [url for _, url, _ in store.requests[first_request:] if side.name in url]
        services = sum(map(stack.cpu_seconds, groups[name])) - before[name]
        print(name, Counter(job.removeprefix(side.cluster) for job, _ in own), flush=True)
        cells[name] = {
            "requests": len(requests),
            "of_files": sum("haop-files" in url for url in requests),
            "containers": len(own),
            "jobs": sum(own.values()),
            "seconds": services + sum(own.values()),
        }
    return cells


def _has_jobs() -> bool:
    listing = ("docker", "ps", "--all", f"--filter=name=^idle{os.getpid()}", "--format={{.Names}}")
    names = subprocess.run(listing, capture_output=True, text=True, check=True).stdout.split()
    return not all(name.endswith("-1") for name in names)


def _follow(events: Iterator[str], parent: Path, jobs: dict[tuple[str, str], float]) -> None:
    for actor in map(json.loads, events):
        if (name := actor["Attributes"]["name"]).startswith(f"idle{os.getpid()}"):
            threading.Thread(
                target=_sample, args=(parent / actor["ID"], (name, actor["ID"]), jobs), daemon=True
            ).start()


def _sample(group: Path, job: tuple[str, str], jobs: dict[tuple[str, str], float]) -> None:
    """A container's cgroup ends with it, so its last reading counts."""
    deadline = time.monotonic() + 30
    while not group.exists() and time.monotonic() < deadline:
        time.sleep(0.01)
    with suppress(OSError, ValueError):
        while True:
            jobs[job] = stack.cpu_seconds(group)
            time.sleep(0.01)


if __name__ == "__main__":
    main()
