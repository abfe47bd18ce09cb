"""The last screen of every restore, and the plan of a dry run."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from haop.cli.output import Document, Part, Result, styled
from haop.model.text import one_line
from haop.restore.outcome import Remark, RestoreOutcome, Verdict, by_verdict
from haop.restore.preflight import Preflight

_SCHEMA = "haop.restore/1"
_STYLES = {Verdict.NOTE: "", Verdict.UNKNOWN: "yellow", Verdict.MISSING: "yellow"}


def result(outcome: RestoreOutcome, *, status: Result | None = None) -> Result:
    """Return the outcome, below the `status` of the restored cluster or other details, and as a key of their document.

    Their exit code comes first: a cluster without a primary is worse than anything that is missing.
    """
    text, document, exit_code = status or Result()

    def whole() -> Document:
        details = (document() if callable(document) else document) or {}
        return {"schema": _SCHEMA, **details, "outcome": outcome.document()}

    return Result(chain(text, _lines(outcome)), whole, exit_code or outcome.exit_code)


def before_file(outcome: RestoreOutcome, text: Iterable[Part]) -> Result:
    """Return the outcome of a restore that stops before its SQL file. The text ends with the next step, for scripts."""
    return Result(text, {"schema": _SCHEMA, "outcome": outcome.document()}, outcome.exit_code)


def plan(checks: Preflight, lines: Sequence[str]) -> Result:
    """Return what a restore would do, with the remarks of its preflight so far."""
    text = [f"plan: {lines[0]}"] if len(lines) == 1 else ["plan:", *(f"  {each}" for each in lines)]
    document = {
        "schema": "haop.restore-plan/1",
        "kind": checks.kind.value,
        "plan": [*lines],
        "preflight": by_verdict(checks.remarks),
    }
    return Result([*text, *remarks(checks.remarks)], document)


def remarks(found: Sequence[Remark], *, without_hint: str | None = None, err: bool = False) -> Iterator[Part]:
    """Yield the lines of remarks, the gravest last; with `err` for standard error."""
    for verdict, style in _STYLES.items():
        for each in (each for each in found if each.verdict is verdict):
            yield styled(f"{verdict}: {one_line(each.message)}", style, err=err)
            if each.hint and each.hint != without_hint:
                yield styled(f"  {one_line(each.hint)}", err=err)


def _lines(outcome: RestoreOutcome) -> Iterator[Part]:
    yield from (f"restored {one_line(each)}" for each in outcome.restored)
    yield from remarks(outcome.remarks, without_hint=outcome.next)
    if outcome.next:
        yield styled(f"next: {one_line(outcome.next)}", "bold")
