"""The plan and the result of a command for a whole machine."""

from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from rich.text import Text

from haop.cli.output import Part, Result, styled
from haop.machine.children import Outcome, exit_code
from haop.model.text import one_line


def plan(lines: Iterable[str], *, is_last: bool) -> Result:
    """Return a plan. One that a question follows is no result, so with `--json` it is not printed."""
    lines = [*lines]
    document = {"schema": "haop.machine-plan/1", "plan": lines} if is_last else None
    return Result(["plan:", *(f"  {line}" for line in lines)], document)


def result(outcomes: Sequence[Outcome], last_lines: Sequence[str] = (), recovery_file: Path | None = None) -> Result:
    """Return a line for each stack, the failures last, and one exit code."""
    code = exit_code(outcomes)
    document = {
        "schema": "haop.machine/1",
        "complete": not code,
        "stacks": [
            {
                "name": outcome.name,
                "exit_code": outcome.code,
                "summary": outcome.summary,
                "details": [*outcome.details],
                "hint": outcome.hint,
            }
            for outcome in outcomes
        ],
        "notes": [*last_lines],
        "recovery_file": str(recovery_file) if recovery_file else None,
    }
    lines = (line for outcome in sorted(outcomes, key=lambda outcome: bool(outcome.code)) for line in _lines(outcome))
    return Result([*lines, *(styled(one_line(line), "bold") for line in last_lines)], document, code)


def _lines(outcome: Outcome) -> Iterator[Part]:
    style = {0: "green", 3: "yellow", 5: "yellow"}.get(outcome.code, "red")
    yield styled(Text.assemble((f"{one_line(outcome.name)}: ", "bold"), (one_line(outcome.summary), style)))
    yield from (styled(Text(f"  {one_line(detail)}")) for detail in outcome.details)
    if outcome.hint:
        yield styled(Text(f"  hint: {one_line(outcome.hint)}"), "dim")
