"""Compares `haop drill restore --offsite` with the real `haop restore machine` and its check, from a store by SFTP.

python -m benchmarks.offsite_drill [--megabytes N ...]     # of the database; the files are a fiftieth of that
"""

import argparse
import json
import os
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil
import psycopg

from benchmarks import stack as stacks
from benchmarks.stack import Stack
from benchmarks.timing import HAOP
from haop.core.project.identity import state_directory_of
from haop.system.files import shipped
from haop.system.waiting import NO_LIMIT_SECONDS, running_threads, wait_until
from tests import support
from tests.bridge import docker_bridge
from tests.journeys.stores import sftp

_MEGABYTES_OF_A_SCALE, _FILE_BYTES = 15, 2**18  # of pgbench; of an upload


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[1024, 10240])
    for megabytes in parser.parse_args().megabytes:
        with support.folder() as folder:
            (folder / "store").mkdir()
            with (
                sftp(folder / "store", docker_bridge()) as store,
                stacks.running(folder / f"drill{os.getpid()}") as shop,
            ):
                os.environ.update(store.variables)
                protect(shop, store.url, megabytes)
                print(json.dumps({"megabytes": megabytes, **measure(shop)}, indent=2), flush=True)


def protect(shop: Stack, url: str, megabytes: int) -> None:
    """Fill the database and the folder, and wait until the store has both. No drill runs by itself."""
    scale = max(1, round(megabytes / _MEGABYTES_OF_A_SCALE))
    shop.in_application("pgbench", "--initialize", "--init-steps=dtGvp", "--quiet", f"--scale={scale}")
    shop.in_application("psql", "-c", "CREATE TABLE ledger (id serial PRIMARY KEY)", "-c", "CHECKPOINT")
    (uploads := shop.folder / "uploads").mkdir()
    for number in range(megabytes * 2**20 // 50 // _FILE_BYTES):
        (uploads / f"{number}.jpg").write_bytes(os.urandom(_FILE_BYTES))
    repository, config = shop.folder.parent / "backups", shop.folder / shop.cluster / "haop.toml"
    shop.run(HAOP, "protect", "db", "--yes", f"--backup={repository}", "--backup-files", f"--offsite={url}")
    config.write_text(config.read_text().replace('\ndrill_every = "30d"', '\ndrill_every = "0s"'))
    subprocess.run((HAOP, "up", "--yes"), cwd=shop.folder, capture_output=True, check=False)  # 3: one disk has all
    uploaded = repository / "offsite.backups"
    wait_until(
        lambda: uploaded.exists() and uploaded.read_text().strip(), deadline=3600, pause=1, waiting_for="the upload"
    )
    os.sync()


def measure(shop: Stack) -> dict[str, float]:
    with writing(shop) as writes:
        began = time.perf_counter()
        report, haop_bytes, container_bytes = drill(shop)
        drilled = time.perf_counter() - began - report["waited_seconds"]
    kept = lose_machine(shop)
    began = time.perf_counter()
    done = subprocess.run(
        (HAOP, "restore", "machine", kept, "--production", "--skip-ids", "--yes"), cwd=shop.folder, check=False
    )
    if done.returncode not in {0, 3}:
        raise SystemExit("haop restore machine has failed")
    restored = time.perf_counter() - began
    check(shop)
    whole = time.perf_counter() - began
    return {
        "drill without its wait, s": round(drilled, 1),
        "its wait for the commit, s": round(report["waited_seconds"], 1),
        "restore machine, s": round(restored, 1),
        "its check, s": round(whole - restored, 1),
        "ratio": round(drilled / whole, 2),
        "read from the store, MiB": round(report["read_bytes"] / 2**20),
        "peak memory of haop, MiB": round(haop_bytes / 2**20),
        "peak memory of the drill's containers, MiB": round(container_bytes / 2**20),
        "writes": len(writes),
        "failed writes": writes.count(None),
        "slowest write, s": round(max(filter(None, writes)), 2),
    }


def drill(shop: Stack) -> tuple[dict[str, float], int, int]:
    """Run the drill, and return its report and the peaks of its process and of its containers."""
    own = containers = 0
    argv = (HAOP, "drill", "restore", "--offsite", "--json")
    with subprocess.Popen(argv, cwd=shop.folder, stdout=subprocess.PIPE, text=True) as command:
        while command.poll() is None:
            with suppress(psutil.Error, OSError, SystemExit):  # a process or a container has just ended
                own = max(own, psutil.Process(command.pid).memory_info().rss)
                groups = shop.groups(f"{shop.cluster}-offsite-drill-")
                containers = max(containers, sum(map(stacks.memory_bytes, groups)))
            time.sleep(1)
        printed = command.communicate()[0]
    if command.returncode or (report := json.loads(printed))["method"] != "restore":
        raise SystemExit(f"the drill has not restored the database: {printed}")
    return report, own, containers


@contextmanager
def writing(shop: Stack) -> Iterator[list[float | None]]:
    """Commit twenty rows a second during the block. Yields the seconds of each; None for one that has failed."""
    writes, over = list[float | None](), threading.Event()

    def write() -> None:
        while not over.is_set():
            try:
                with psycopg.connect(shop.conninfo, autocommit=True, options="-c statement_timeout=5s") as link:
                    while not over.wait(0.05):
                        began = time.perf_counter()
                        link.execute("INSERT INTO ledger DEFAULT VALUES")
                        writes.append(time.perf_counter() - began)
            except psycopg.Error:
                writes.append(None)

    with running_threads([write], over):
        yield writes


def lose_machine(shop: Stack) -> str:
    """Remove all but the store and the images, and return the path of the recovery file."""
    project = shop.folder / shop.cluster
    kept, state = (
        shutil.copy(next(project.glob(".haop/*-recovery.env")), shop.folder.parent),
        state_directory_of(project),
    )
    shop.remove()
    for each in (state, shop.folder.parent / "backups", shop.folder):
        shutil.rmtree(str(each), ignore_errors=True)
    shop.folder.mkdir(mode=0o755)
    os.sync()
    return str(kept)


def check(shop: Stack) -> None:
    """Run the checks of the restore test on the restored server."""
    wait_until(shop.answers, deadline=NO_LIMIT_SECONDS, pause=0.2, waiting_for="the restored server")
    reader = Path(shipped("templates"), "common/read_values.sh").read_text()
    script = f"{reader}\npg_amcheck -U shop --all --install-missing && read_values_sql | psql -XAtq -U shop"
    shop.run("docker", "exec", f"{shop.name}-db-1", "sh", "-ec", script)


if __name__ == "__main__":
    main()
