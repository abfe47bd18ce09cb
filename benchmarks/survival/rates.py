"""The rows without a fault: the rates of `db`, in per cent of those of a plain container beside it."""

import re
import statistics
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from benchmarks.survival.deployments import Plain
from benchmarks.survival.machine import COMMAND_SECONDS, Machine
from tests.journeys.images import IMAGE

_PLAIN = "plain"
_SERVERS = ("db", _PLAIN)
_ROUND_SECONDS, _WARM_UP_SECONDS = 2, 5


def rates(deployment: Plain, rounds: int) -> dict[str, tuple[float, ...]]:
    machine = deployment.first
    with _plain_container(machine, deployment.scale):
        for server in _SERVERS:
            machine.sql("CHECKPOINT", server)
        page, reads = _page(machine), _queries(machine, "select-only", rounds)
        for server in _SERVERS:  # the first change of a page after a checkpoint costs more
            _pgbench(machine, server, "tpcb-like", _WARM_UP_SECONDS)
        return {"page": (page,), "queries": (reads, _queries(machine, "tpcb-like", rounds))}


@contextmanager
def _plain_container(machine: Machine, scale: int) -> Iterator[None]:
    options = ("--network=shop_default", "--env=POSTGRES_USER=shop", "--env=POSTGRES_PASSWORD=secret")
    machine.run("docker", "run", "--detach", f"--name={_PLAIN}", *options, IMAGE)
    try:
        machine.await_server(_PLAIN)
        machine.fill(_PLAIN, scale)
        yield
    finally:
        machine.run("docker", "rm", "--force", "--volumes", _PLAIN)


def _page(machine: Machine) -> float:
    argv = (*machine.as_application(), sys.executable, "-m", "benchmarks.admin_page", *_SERVERS)
    times, ratio = subprocess.check_output(argv, text=True, timeout=COMMAND_SECONDS).splitlines()
    print(times, flush=True)
    return 100 * float(ratio)


def _queries(machine: Machine, script: str, rounds: int) -> float:
    found = [[_pgbench(machine, server, script, _ROUND_SECONDS) for server in _SERVERS] for _ in range(rounds)]
    print(f"  {script}, transactions a second of {_SERVERS}: {found}", flush=True)
    return 100 * statistics.median(ours / plain for ours, plain in found)


def _pgbench(machine: Machine, server: str, script: str, seconds: int) -> float:
    options = (f"--host={server}", f"--builtin={script}", f"--time={seconds}", "--client=8", "--no-vacuum")
    return float(re.findall(r"tps = ([\d.]+)", machine.in_application("pgbench", *options))[0])
