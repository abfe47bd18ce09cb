"""The write gap of a killed primary with the guard as an ordinary user's service, and as root's process.

Two clusters on Compose run side by side, and their primaries are killed in turn, with the clients of `failover.py`.
A kill that needs salvage has a longer gap than others, so a median of few kills is unreliable.
Run it as root, from a checkout and with a Python that the user nobody can read.
"""

import argparse
import os
import pwd
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import Any

from benchmarks import gaps, side
from benchmarks.haop_side import MAJOR, HaopSide
from haop.cluster import Cluster
from haop.guard import process
from haop.project import load
from haop.project.placement import DEFAULT_SOCKET
from tests import support

LIMIT = 1.2
_WARM_UP_SECONDS = 1.0


def main() -> None:
    """Print each gap, the medians and their ratio."""
    parser = argparse.ArgumentParser()
    parser.add_argument("runs", nargs="?", type=int, default=30)
    runs = parser.parse_args().runs
    with ExitStack() as stack:
        sides = {form: stack.enter_context(running(form)) for form in ("process", "service")}
        found: dict[str, list[float]] = {form: [] for form in sides}
        for _ in range(runs):
            for form, each in sides.items():
                found[form].append(write_gap(each))
                print(f"{form}: {found[form][-1]:.3f} s", flush=True)
    of_process, of_service = map(median, found.values())
    verdict = "met" if of_service <= LIMIT * of_process else "MISSED"
    print(f"medians of {runs}: root's process {of_process:.3f} s, an ordinary user's service {of_service:.3f} s")
    print(f"ratio {of_service / of_process:.2f}; at most {LIMIT}: {verdict}")


@contextmanager
def running(form: str) -> Iterator[HaopSide]:
    """A cluster of `haop init`; that of the service belongs to nobody, as a member of the socket's group."""
    nobody = pwd.getpwnam("nobody")
    as_user: dict[str, Any] = {}
    with support.folder() as folder:
        if form == "service":
            os.chown(folder, nobody.pw_uid, nobody.pw_gid)
            groups = [Path(DEFAULT_SOCKET).stat().st_gid]
            as_user = {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": groups}

        def haop(*words: str) -> None:
            argv, environment = (sys.executable, "-m", "haop", *words), {**os.environ, "HOME": str(folder)}
            subprocess.run(argv, cwd=folder, env=environment, check=True, capture_output=True, **as_user)

        ports = ("--first-port", str(support.free_ports(3)))
        haop("init", "--name", f"{form}-{os.getpid()}", "--runtime", "compose", "--postgres", str(MAJOR), *ports)
        config = folder / "haop.toml"
        text = re.sub(r"(?ms)(^\[redis\].*?enabled = )true", r"\1false", config.read_text())
        config.write_text(text if form == "service" else text.replace("service = true ", "service = false"))
        try:
            haop("up")
            cluster = Cluster.of(load(folder))
            guard = process.running_guard(cluster.project)
            if not guard or guard.is_service != (form == "service"):
                raise SystemExit(f"the guard is no {form}")
            yield HaopSide(cluster)
        finally:
            haop("down", "--volumes", "--yes")


def write_gap(cluster: HaopSide) -> float:
    """Kill the primary under the clients; no acknowledged write may be lost."""
    old = cluster.await_ready()
    (new,) = cluster.nodes.keys() - {old}
    side.make_table(cluster, old)
    with gaps.clients(cluster.nodes, cluster.application, old, 1, direct=False) as ledger:
        time.sleep(_WARM_UP_SECONDS)
        cluster.kill(old)
        promoted_at = ledger.await_first(gaps.WRITER, cluster.nodes[new].port, seconds=60)
    figures = gaps.client_figures(ledger, side.survivors(cluster, new), cluster.nodes[old].port, promoted_at)
    if figures.lost:
        raise SystemExit(f"{figures.lost} acknowledged writes are lost")
    cluster.await_ready()  # the other cluster gets a quiet machine
    return figures.write_gap


if __name__ == "__main__":
    main()
