"""The results of the commands that run drills, or repair after one."""

from collections.abc import Sequence
from pathlib import Path

from rich.text import Text

from haop.cli.output import Result, drill, styled
from haop.cli.output.fitted_table import Column, FittedTable
from haop.core.state.records.operations import Intent
from haop.drills import measure
from haop.drills.alerts import AlertResult, document
from haop.drills.series import Suite
from haop.model.text import seconds

EXIT_CODES = {measure.Result.PASSED: 0, measure.Result.MISSED: 3, measure.Result.INCONCLUSIVE: 5}


def runs(suite: Suite) -> Result:
    return Result([drill.render(suite.subject)] if suite.reports else (), suite.subject.document)


def files(page: Path | None, written: Sequence[Path]) -> Result:
    lines = [*(f"written: {file}" for file in written), f"page: {page}"] if page else []
    return Result(styled(line, "dim") for line in lines)


def alerts(results: Sequence[AlertResult]) -> Result:
    code = min(filter(None, (EXIT_CODES[each.word] for each in results)), default=0)  # missed outweighs inconclusive
    return Result([_alert_table(results)], {"schema": "haop.drill.alert/1", "alerts": [*map(document, results)]}, code)


def healed(record: Intent | None, primary: str | None, *, has_standbys: bool) -> Result:
    text, what = "nothing to repair: no drill or switchover was interrupted", None
    if record:
        text = f"repaired after: {record.summary}"
        text += f"; {primary} is primary, all standbys are streaming" if has_standbys else ""
        what = {"action": record.action, "node": record.node, "at": record.at}
    return Result([Text(text)], {"schema": "haop.drill.heal/1", "healed": what, "primary": primary})


def _alert_table(results: Sequence[AlertResult]) -> FittedTable:
    table = FittedTable(
        (
            Column("Alert"),
            Column("Notified after", numeric=True),
            Column("Resolved after", numeric=True),
            Column("Received by", wraps=True),
            Column("Verdict", wraps=True),
        )
    )
    for each in results:
        table.add_row(
            each.alert,
            *("–" if took is None else seconds(took) for took in (each.told_seconds, each.over_seconds)),
            ", ".join(name for name, received in each.receivers.items() if received) or "nobody",
            ": ".join(filter(None, (str(each.word), each.reason))),
        )
    return table
