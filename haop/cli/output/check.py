"""The result of `haop check`, as a table or as JSON. Pure."""

from collections.abc import Callable, Iterator
from dataclasses import asdict
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from haop.cli.json_output import error_keys
from haop.cli.output import Result
from haop.cli.output.fitted_table import Column, FittedTable
from haop.cli.output.status import findings_document
from haop.core.operations.status import Assessment
from haop.diagnostics.check.results import CheckReport, Contents, Outcome, Reading
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.model.text import one_line, seconds

_STYLES = {Outcome.OK: "green", Outcome.DIFFERENT: "bold red", Outcome.NOT_COMPARED: "yellow", Outcome.SKIPPED: "cyan"}


def check(spec: ClusterSpec, checked: CheckReport) -> RenderableType:
    """Return a row for each check of each node, then the summary and the hints."""
    table = FittedTable(
        [
            Column("Check"),
            Column("Node"),
            Column("Outcome"),
            Column("Time", numeric=True, drop_order=1),
            Column("Evidence", wraps=True),
        ]
    )
    for row in checked.checks:
        time = (
            "" if row.seconds is None else f"{row.seconds * 1000:.0f} ms" if row.seconds < 1 else seconds(row.seconds)
        )
        table.add_row(
            one_line(row.check), row.node, Text(row.outcome, _STYLES[row.outcome]), time, Text(one_line(row.evidence))
        )
    return Group(table, *_verdict(spec, checked))


def check_document(spec: ClusterSpec, checked: CheckReport) -> dict[str, Any]:
    """Return the document of `haop check --json`, with raw numbers; unknown ones are absent."""
    return {
        "schema": "haop.check/1",
        "cluster": spec.name,
        "at": checked.at.isoformat(timespec="milliseconds"),
        "outcome": str(checked.outcome),
        "primary": checked.primary,
        "findings": findings_document(checked.findings),
        "checks": [asdict(row) for row in checked.checks],
        "tables": [_table_document(reading) for reading in checked.readings],
    }


def no_primary_document(spec: ClusterSpec, assessment: Assessment) -> dict[str, Any]:
    """Return the document of `haop check --json` without a primary: the findings, and no checks."""
    return {
        "schema": "haop.check/1",
        "cluster": spec.name,
        "at": assessment.status.at.isoformat(timespec="milliseconds"),
        "outcome": str(Outcome.NOT_COMPARED),
        "primary": None,
        "findings": findings_document(assessment.findings),
        "checks": [],
        "tables": [],
    }


def _verdict(spec: ClusterSpec, checked: CheckReport) -> Iterator[Text]:
    counts = {outcome: sum(row.outcome is outcome for row in checked.checks) for outcome in Outcome}
    summary = f"{counts[Outcome.DIFFERENT]} different, {counts[Outcome.NOT_COMPARED]} not compared"
    match checked.outcome:
        case Outcome.DIFFERENT:
            yield Text.assemble((spec.name, "bold"), ": ", ("differences found", "bold red"), f" ({summary})")
        case Outcome.NOT_COMPARED:
            yield Text.assemble((spec.name, "bold"), ": ", ("some checks could not run", "yellow"), f" ({summary})")
        case _:
            yield Text.assemble((spec.name, "bold"), ": ", ("no differences", "bold green"))
    for hint in dict.fromkeys(row.hint for row in checked.checks if row.hint):
        yield Text(f"  hint: {one_line(hint)}", "dim")


def _table_document(reading: Reading) -> dict[str, Any]:
    nodes = {
        node: {"rows": answer.rows, "checksum": answer.checksum}
        if isinstance(answer, Contents)
        else {"rows": None, "reason": answer.reason}
        for node, answer in reading.answers.items()
    }
    return {
        "database": reading.database,
        "schema": reading.table.schema,
        "table": reading.table.name,
        "lsn": str(reading.lsn) if reading.lsn else None,
        "nodes": nodes,
    }


def result(spec: ClusterSpec, checked: CheckReport) -> Result:
    code = {Outcome.DIFFERENT: 3, Outcome.NOT_COMPARED: 5}.get(checked.outcome, 0)
    return Result([check(spec, checked)], lambda: check_document(spec, checked), code)


def failure(spec: ClusterSpec, error: HaopError, observe: Callable[[], Assessment]) -> Result:
    """Return the result of a check that has ended with an error.

    With --json, the error comes with the findings; as text, it is printed like every other.
    """
    keys = error_keys(error.message, error.hint, error.exit_code)
    return Result(document=lambda: no_primary_document(spec, observe()) | keys)
