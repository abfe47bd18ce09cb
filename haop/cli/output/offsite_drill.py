"""The results of `haop drill restore --offsite` and `haop backup verify --offsite`."""

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from datetime import datetime
from pathlib import Path

from rich.text import Text

from haop.cli.output import Part, Result, styled
from haop.cli.output.fitted_table import Column, FittedTable
from haop.model.text import one_line, seconds, size
from haop.restore.drill import summary
from haop.restore.drill.records import OffsiteReport

EXIT_CODES = {"passed": 0, "missed": 3, "inconclusive": 5}
_STYLES = {"passed": "green", "missed": "red", "inconclusive": "yellow"}


def report(found: OffsiteReport, page: Path | None) -> Result:
    def text() -> Iterator[Part]:
        yield from (Text(f"{name:<22}{value}") for name, value in summary.figures(found))
        yield from (styled(Text(f"would lack: {one_line(each)}")) for each in found.lacks)
        yield from (styled(Text(f"problem: {one_line(each)}"), "red") for each in found.problems)
        if found.caveat:
            yield styled(Text(one_line(found.caveat)), "yellow")
        verdict = (found.verdict.upper(), f"bold {_STYLES[found.verdict]}")
        yield styled(Text.assemble(verdict, f"  {summary.headline(found)}"))
        if page and page.exists():
            yield styled(f"page: {page}", "dim")

    return Result(text(), asdict(found))


def verified(found: OffsiteReport) -> Result:
    if found.problems:
        problems = [styled(Text(one_line(each)), "red") for each in found.problems]
        return Result([*problems, "for missing or damaged backups and files: haop backup --full"], exit_code=3)
    content = f"backup {found.backup}{', the files' if found.snapshot_age_seconds is not None else ''} and the WAL"
    return Result(
        [
            f"{content} in {found.store}: no damage found in {size(found.read_bytes)}",
            "that proves less than a restore: haop drill restore --offsite",
        ]
    )


def history(reports: Sequence[OffsiteReport]) -> FittedTable:
    table = FittedTable(
        (
            Column("Offsite drill"),
            Column("When", drop_order=1),
            Column("Verdict"),
            Column("Loss", numeric=True),
            Column("Restore", numeric=True),
            Column("Read", numeric=True, drop_order=2),
        )
    )
    for each in reports:
        table.add_row(
            each.id,
            f"{datetime.fromisoformat(each.at).astimezone():%Y-%m-%d %H:%M}",
            Text(each.verdict + " (stream)" * (each.method == "stream"), _STYLES.get(each.verdict, "")),
            seconds(each.commit_delay_seconds),
            seconds(each.restore_seconds),
            size(each.read_bytes),
        )
    return table
