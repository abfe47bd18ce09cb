"""The row without a client: the memory of all containers but the application's, on all machines."""

import re
import statistics
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psutil

from benchmarks.survival.deployments import Plain
from benchmarks.survival.machine import Machine

_SAMPLES = 5  # a single one may meet a short-lived psql


def idle_mebibytes(deployment: Plain) -> float:
    samples = []
    for _ in range(_SAMPLES):
        time.sleep(1)
        samples.append(sum(kibibytes(each) for machine in deployment.machines for each in _processes(machine)) / 1024)
    return statistics.median(samples)


def _processes(machine: Machine) -> Iterator[psutil.Process]:
    """Yield the processes of the machine's containers. Each container has a shim, whose arguments name it."""
    application = (machine.application() or {}).get("Id")
    for process in machine.processes():
        with suppress(psutil.NoSuchProcess):
            if process.name().startswith("containerd-shim") and application not in process.cmdline():
                yield from process.children(recursive=True)


def kibibytes(process: psutil.Process) -> int:
    """Return the proportional set size without shared memory, or 0 if the process has ended.

    PostgreSQL's shared buffers count as far as they are filled, and a restart empties them. With them, the figure would
    show which deployment has restarted its server.
    """
    with suppress(FileNotFoundError, ProcessLookupError):
        sizes = Path(f"/proc/{process.pid}/smaps_rollup").read_text()
        return sum(map(int, re.findall(r"(?m)^Pss_(?:Anon|File): +(\d+)", sizes)))
    return 0
