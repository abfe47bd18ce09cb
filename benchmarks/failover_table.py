"""Prints the results of `failover.py` as tables, and records them for README.md."""

import platform
import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from types import MappingProxyType
from typing import Any, NamedTuple

import psutil

from benchmarks.figures import TABLES, Cell, markdown, record
from benchmarks.gaps import ClientFigures
from benchmarks.haop_side import MAJOR
from benchmarks.real_size import CELLS, FULL_MEGABYTES, Throughput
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
    megabytes: int = 0  # of the database; the rest is measured only at real size
    throughput: Throughput | None = None
    warm_up: float = 0.0  # of the standby's cache; not part of `command`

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
            + (f", warm-up {self.warm_up:.2f} s" if self.warm_up else "")
            + (_throughput_text(self.throughput) if self.throughput else "")
            + "".join(f", {word} {seconds:.3f}" for word, seconds in self.account.items())
        )


Figure = Callable[[Run], float | None]


def parsed_run(row: Mapping[str, Any]) -> Run:
    """A repetition from its JSON."""
    run = Run(**row)
    return run._replace(
        seen=run.seen and ClientFigures(*run.seen), throughput=run.throughput and Throughput(*run.throughput)
    )


def print_tables(runs: Sequence[Run]) -> None:
    """Print the hardware, the versions, and the tables of each size."""
    print("\n" + machine(runs))
    for megabytes in sorted({run.megabytes for run in runs}):
        (_print_real if megabytes else _print_empty)([run for run in runs if run.megabytes == megabytes])


def _print_real(runs: Sequence[Run]) -> None:
    of = {name: [run for run in runs if run.side == name] for name in dict.fromkeys(run.side for run in runs)}
    figures = {name: _real_figures(those) for name, those in of.items()}
    rows = {row: {name: each[row] for name, each in figures.items() if row in each} for row in TABLES["real"].rows}
    print(f"\n{runs[0].megabytes} MB under load.\n\n{markdown('real', rows)}", end="")
    _print_failures(runs)
    _print_phases(of)


def _print_empty(runs: Sequence[Run]) -> None:
    names = list(dict.fromkeys(run.side for run in runs))
    of = {name: [run for run in runs if run.side == name] for name in names}
    print("\nAn empty database. Seconds: median (slowest).\n")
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
    _print_failures(runs)
    _print_phases(of)


def _print_failures(runs: Sequence[Run]) -> None:
    for each in runs:
        if each.failed:
            print(f"- {each.side}, {each.cell}: {each.failed}")


def record_figures(runs: Sequence[Run]) -> None:
    """Record each side's figures for README.md; a cell that did not run keeps its figure."""
    for name in dict.fromkeys(run.side for run in runs):
        if empty := [run for run in runs if (run.side, run.megabytes) == (name, 0)]:
            for table in ("failover", "saturated"):
                cells = {row: cell for row, cell in _figures(empty).items() if row in TABLES[table].rows}
                record(table, name, cells, saturated=table == "saturated")
        if real := [run for run in runs if (run.side, run.megabytes) == (name, FULL_MEGABYTES)]:
            record("real", name, _real_figures(real))


def _real_figures(runs: Sequence[Run]) -> dict[str, Cell]:
    figures = {row: cell for row, cell in _figures(runs).items() if row in TABLES["real"].rows}
    done = [run for run in runs if run.throughput]
    seconds = {f"back-{cell}": [run.throughput.back_after for run in _runs(done, {cell})] for cell in CELLS}
    seconds["warm-up"] = [run.warm_up for run in done if run.warm_up]
    figures |= {row: (statistics.median(each), max(each)) for row, each in seconds.items() if each}
    if done:
        figures["rate"] = (statistics.median(run.throughput.before for run in done),)
        figures["not-back"] = (sum(not run.throughput.is_back for run in done), len(done))
    return figures


def _throughput_text(throughput: Throughput) -> str:
    before, seconds, is_back = throughput
    return f", {before:.0f} tps {'back' if is_back else 'NOT back'} after {seconds:.1f} s"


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
