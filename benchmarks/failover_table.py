"""Prints the results of `failover.py` as tables, and records them for README.md."""

import platform
import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import NamedTuple

import psutil

from benchmarks.figures import TABLES, Cell, record
from benchmarks.gaps import ClientFigures
from benchmarks.haop_side import MAJOR
from haop.postgres.binaries import installation
from haop.system import programs


class Run(NamedTuple):
    """The result of one repetition; times are in seconds."""

    side: str
    version: str
    cell: str
    failed: str | None = None  # the reason, if the repetition failed
    seen: ClientFigures | None = None
    command: float | None = None  # the duration of the fault injection or of the command
    after_end: float | None = None  # clean stop: from the postmaster's exit to the next acknowledged write
    after_fault: float | None = None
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


Figure = Callable[[Run], float | None]


def print_tables(runs: Sequence[Run]) -> None:
    """Print all tables, the hardware and the versions."""
    names = list(dict.fromkeys(run.side for run in runs))
    of = {name: [run for run in runs if run.side == name] for name in names}
    print("\n" + machine(runs) + "\n")
    print("Seconds: median (slowest).\n")
    _head(names)
    for cell, label in (
        ("switchover", "planned switchover"),
        ("stop", "clean stop"),
        ("kill", "SIGKILL"),
        ("hang", "hang, resumed later"),
        ("cut", "SIGKILL, the stream cut before"),
    ):
        _row(f"write gap: {label}", names, of, {cell}, _write_gap)
    _row("clean stop, from the postmaster's end", names, of, {"stop"}, lambda run: run.after_end)
    _row("clean stop, the command", names, of, {"stop"}, lambda run: run.command)
    _row("switchover, the command", names, of, {"switchover"}, lambda run: run.command)
    faults = {"switchover", "stop", "kill", "cut"}
    _row("reads, any fault but hang: any node", names, of, faults, lambda run: run.seen and run.seen.read_gap)
    _row("reads, the same: prefer-standby", names, of, faults, lambda run: run.seen and run.seen.standby_read_gap)
    _row("reads, hang: any node", names, of, {"hang"}, lambda run: run.seen and run.seen.read_gap)
    _row("reads, hang: prefer-standby", names, of, {"hang"}, lambda run: run.seen and run.seen.standby_read_gap)
    _row(
        "redundancy back: since the killed node was started (haop starts it: since the kill)",
        names,
        of,
        {"kill", "cut"},
        lambda run: run.redundant,
    )
    _row("redundancy back after a hang", names, of, {"hang"}, lambda run: run.redundant)
    _counts("hang: acknowledged by the resumed primary, lost", names, of, {"hang"}, lambda seen: seen.lost_late)
    _counts("hang: begun after the promotion, acknowledged by it", names, of, {"hang"}, lambda seen: seen.late)
    _counts("stream cut: acknowledged, lost", names, of, {"cut"}, lambda seen: seen.lost)
    _counts("SIGKILL: acknowledged, lost", names, of, {"kill"}, lambda seen: seen.lost)
    _counts("all others: acknowledged, lost", names, of, {"switchover", "stop"}, lambda seen: seen.lost)
    failed = {name: f"{sum(bool(run.failed) for run in of[name])} of {len(of[name])}" for name in names}
    print("| repetitions that failed | " + " | ".join(failed.values()) + " |")
    for each in runs:
        if each.failed:
            print(f"- {each.side}, {each.cell}: {each.failed}")
    _print_phases(of)


def record_figures(runs: Sequence[Run]) -> None:
    """Record each side's figures for README.md; a cell that did not run keeps its figure."""
    for name in dict.fromkeys(run.side for run in runs):
        found = _figures([run for run in runs if run.side == name])
        for table in ("failover", "saturated"):
            cells = {row: cell for row, cell in found.items() if row in TABLES[table].rows}
            record(table, name, cells, saturated=table == "saturated")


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
    counted = {"lost": done, **{f"lost-{cell}": _runs(done, {cell}) for cell in ("kill", "cut", "hang")}}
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


def _write_gap(run: Run) -> float | None:
    return run.seen.write_gap if run.seen else None


def _head(names: Sequence[str]) -> None:
    print("| what | " + " | ".join(names) + " |")
    print("|---" * (len(names) + 1) + "|")


def _row(label: str, names: Sequence[str], of: Mapping[str, Sequence[Run]], cells: set[str], figure: Figure) -> None:
    print(f"| {label} | " + " | ".join(_spread(map(figure, _runs(of[name], cells))) for name in names) + " |")


def _spread(values: Iterable[float | None]) -> str:
    found = [value for value in values if value is not None]
    return f"{statistics.median(found):.2f} ({max(found):.2f})" if found else "–"


def _counts(
    label: str,
    names: Sequence[str],
    of: Mapping[str, Sequence[Run]],
    cells: set[str],
    count: Callable[[ClientFigures], int],
) -> None:
    """Print a row of counts: the total, the worst repetition, and all acknowledged writes."""
    shown = []
    for name in names:
        seen = [run.seen for run in _runs(of[name], cells) if run.seen]
        most = max((count(each) for each in seen), default=0)
        total = sum(count(each) for each in seen)
        at_most = f" (at most {most})" if total else ""
        shown.append(f"{total}{at_most} of {sum(each.acknowledged for each in seen)}" if seen else "–")
    print(f"| {label} | " + " | ".join(shown) + " |")


def _runs(runs: Sequence[Run], cells: set[str]) -> list[Run]:
    return [run for run in runs if run.cell in cells]


def _print_phases(of: Mapping[str, Sequence[Run]]) -> None:
    """Print the phases of haop's failovers, as medians of seconds since the fault."""
    for name, runs in of.items():
        for cell in dict.fromkeys(run.cell for run in runs):
            accounts = [run.account for run in runs if run.cell == cell and run.account]
            if accounts:
                words = dict.fromkeys(word for account in accounts for word in account)
                by_phase = {word: [account[word] for account in accounts if word in account] for word in words}
                after = [run.after_fault for run in runs if run.cell == cell and run.after_fault is not None]
                print(
                    f"- {name}, {cell}, seconds after the fault: "
                    + ", ".join(f"{word} {statistics.median(values):.3f}" for word, values in by_phase.items())
                    + f", first acknowledged write {statistics.median(after):.3f}"
                )
