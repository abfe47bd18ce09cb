"""Prints the results of `failover.py` as a table, and records it for README.md."""

import platform
import statistics
from collections.abc import Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

import psutil

from benchmarks.figures import TABLES, Cell, markdown, record
from benchmarks.gaps import ClientFigures
from benchmarks.haop_side import MAJOR
from haop.clients.postgres.binaries import installation
from haop.system import programs


class Run(NamedTuple):
    """The result of one repetition; times are in seconds."""

    side: str
    version: str
    cell: str
    failed: str | None = None  # the reason, if the repetition failed
    seen: ClientFigures | None = None
    command: float | None = None  # the duration of the fault injection or of the command
    redundant: float | None = None  # until a standby streams: from the start of the old node, or from the fault
    account: Mapping[str, float] = MappingProxyType({})  # seconds from the fault to each phase

    @property
    def line(self) -> str:
        """A progress line."""
        if self.seen is None:
            return f"  {self.side:28}{self.cell:11} FAILED: {self.failed}"
        seen = self.seen
        return (
            f"  {self.side:28}{self.cell:11} gap {seen.write_gap:6.3f} s, reads {seen.read_gap:.3f} and "
            f"{seen.standby_read_gap:.3f} s, lost {seen.lost} of {seen.acknowledged}, late {seen.late}, "
            f"command {self.command:.2f} s, redundant {self.redundant:.1f} s"
            + "".join(f", {word} {seconds:.3f}" for word, seconds in self.account.items())
        )


def report(runs: Sequence[Run]) -> None:
    """Record each side's figures for README.md, and print them. A cell that did not run keeps its figure."""
    of = {name: _figures([run for run in runs if run.side == name]) for name in {run.side for run in runs}}
    for name, cells in of.items():
        record("failover", name, cells)
    rows = {row: {name: each[row] for name, each in of.items() if row in each} for row in TABLES["failover"].rows}
    print(f"\n{machine(runs)}\n\n{markdown('failover', TABLES['failover'], rows)}", end="")


def _figures(runs: Sequence[Run]) -> dict[str, Cell]:
    done = [run for run in runs if run.seen]
    seconds = {
        cell: [run.seen.write_gap for run in _runs(done, {cell})] for cell in ("switchover", "kill", "cut", "hang")
    }
    seconds |= {
        "command": [run.command for run in _runs(done, {"switchover"})],
        "reads": [run.seen.read_gap for run in _runs(done, {"switchover", "kill", "cut"})],
        "reads-hang": [run.seen.read_gap for run in _runs(done, {"hang"})],
        "redundancy": [run.redundant for run in _runs(done, {"kill", "cut"})],
    }
    figures: dict[str, Cell] = {row: (statistics.median(each), max(each)) for row, each in seconds.items() if each}
    counted = {f"lost-{cell}": _runs(done, {cell}) for cell in ("kill", "cut", "hang")}
    for row, those in counted.items():
        if those:
            lost = sum(run.seen.lost_late if run.cell == "hang" else run.seen.lost for run in those)
            figures[row] = (lost, sum(run.seen.acknowledged for run in those))
    return {**figures, "failed": (len(runs) - len(done), len(runs))}


def machine(runs: Iterable[Run]) -> str:
    """Describe the hardware and the software versions."""
    cores = psutil.cpu_count()
    versions = ", ".join(dict.fromkeys(run.version for run in runs))
    return (
        f"{cores} cores, {platform.freedesktop_os_release()['PRETTY_NAME']}, Python {platform.python_version()}, "
        f"{programs.run((str(installation(MAJOR).bindir / 'postgres'), '--version')).stdout.strip()}; {versions}"
    )


def _runs(runs: Sequence[Run], cells: set[str]) -> list[Run]:
    return [run for run in runs if run.cell in cells]
