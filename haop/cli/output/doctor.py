"""The result of `haop doctor`, as text or as JSON. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from rich.console import Group, RenderableType
from rich.text import Text

from haop.cli.output import Result, styled, verbatim
from haop.cli.output.status import STYLES, findings_document, verdict_document
from haop.diagnostics.doctor import protection
from haop.diagnostics.doctor.check import CheckOutcome, Diagnosis
from haop.diagnostics.doctor.examination import Examination, FixResult
from haop.model.finding import Finding, Gap, Severity
from haop.model.health import Health
from haop.model.text import counted, one_line


def exit_code(examination: Examination) -> int:
    """Return 4 with no primary or two primaries, 3 with errors, 5 if a check failed to run, else 0."""
    if examination.health in {Health.NO_PRIMARY, Health.TWO_PRIMARIES}:
        return 4
    if examination.count(Severity.ERROR):
        return 3
    return 5 if any(diagnosis.failed for diagnosis in examination.diagnoses) else 0


def report(examination: Examination) -> RenderableType:
    """Return what the cluster survives; the findings, worst first; the counts; why some checks could not run."""
    why = {diagnosis.code: diagnosis.why for diagnosis in examination.diagnoses}
    width = max((len(finding.code) for finding in examination.findings), default=0)
    rows = [(each.severity, _finding(each, why.pop(each.code, None), width)) for each in examination.findings]
    return Group(
        *map(_answer, protection.answers(examination.facts)),
        Text(),
        *_beside_severities(rows),
        _summary(examination),
        *_gaps(examination),
    )


def firewall(examination: Examination) -> Iterator[str]:
    """Yield the firewall rules of the hosts, as plain lines for a shell."""
    for rules in examination.facts.firewall:
        yield f"\n# Firewall of {', '.join(rules.hosts)}: run this as root. Other firewalls must admit the same."
        yield rules.script


def fix_line(done: FixResult) -> Text:
    """Return one line with a fix and its outcome."""
    style = {"done": "green", "declined": "yellow"}.get(done.outcome, "red")
    outcome = "skipped: needs --yes" if done.outcome == "declined" else done.outcome
    return Text.assemble("fix  ", done.fix.title, ": ", (outcome, style))


def document(examination: Examination, done: Sequence[FixResult]) -> dict[str, Any]:
    """Return the document of `haop doctor --json`: the findings of haop status, then every check with its outcome."""
    assessment = examination.facts.assessment
    return {
        "schema": "haop.doctor/1",
        "cluster": examination.facts.spec.name,
        "health": str(examination.health) if examination.health else None,
        "protection": {each.key: _answer_document(each) for each in protection.answers(examination.facts)},
        "offsite": None if isinstance(assessment, Gap) else verdict_document(assessment.offsite),
        "errors": examination.count(Severity.ERROR),
        "warnings": examination.count(Severity.WARNING),
        "passed": len(examination.ended(CheckOutcome.PASSED)),
        "not_examined": len(examination.ended(CheckOutcome.NOT_EXAMINED)),
        "fixes": [{"code": t.fix.code, "node": t.fix.node, "did": t.fix.title, "outcome": t.outcome} for t in done],
        "findings": [] if isinstance(assessment, Gap) else findings_document(assessment.findings),
        "checks": [_check(diagnosis) for diagnosis in examination.diagnoses],
        "firewall": [asdict(rules) for rules in examination.facts.firewall],
    }


def _answer(answer: protection.Answer) -> Text:
    if not answer.is_protected:
        verdict, rest = ("no ", "bold red"), f"{answer.why}; next: {answer.next_step}"
    elif answer.needs_proof and not answer.proved_at:
        verdict, rest = ("not yet proved", "bold yellow"), f"{answer.why}; next: {answer.next_step}"
    else:
        proof = (
            f"proved on {answer.proved_at.astimezone():%Y-%m-%d}"
            if answer.proved_at
            else f"not yet proved: {answer.next_step}"
        )
        verdict, rest = ("yes", "bold green"), "; ".join(filter(None, (answer.why, proof)))
    return Text.assemble(f"{answer.question + ':':26} ", verdict, f"  {one_line(rest)}")


def _answer_document(answer: protection.Answer) -> dict[str, Any]:
    return {
        "protected": answer.is_protected,
        "answer": "no" if not answer.is_protected else "proved" if answer.proved_at else "not yet proved",
        "why": answer.why,
        "next": answer.next_step,
        "proved_at": answer.proved_at.isoformat(timespec="seconds") if answer.proved_at else None,
    }


def _check(diagnosis: Diagnosis) -> dict[str, Any]:
    return {
        "code": diagnosis.code,
        "group": str(diagnosis.group),
        "title": diagnosis.title,
        "outcome": str(diagnosis.outcome),
        "why": diagnosis.why,
        "findings": [finding.document() for finding in diagnosis.findings],
        "not_examined": list(diagnosis.gaps),
    }


def _beside_severities(rows: Sequence[tuple[Severity, Text]]) -> Iterator[Text]:
    """Yield each text beside its severity, as lines: the cell of a table would cut a command that is too wide."""
    width = max((len(severity) for severity, _ in rows), default=0) + 1
    for severity, details in rows:
        first, *more = details.split()
        yield Text.assemble((f"{severity:{width}}", STYLES[severity]), first)
        yield from (Text.assemble(" " * width, line) for line in more)


def _finding(finding: Finding, why: str | None, width: int) -> Text:
    """Return a finding; `why` is given for the first of each code only."""
    text = Text.assemble((f"{finding.code:{width}}  ", "bold"), one_line(finding.message))
    if why:
        text.append(f"\nwhy  {why}", "dim")
    if finding.hint:
        text.append("\nfix  ", "bold").append(one_line(finding.hint), "")
    return text


def _incomplete(examination: Examination) -> list[Diagnosis]:
    return [each for each in examination.diagnoses if each.gaps and each.applies]


def _gaps(examination: Examination) -> Iterator[RenderableType]:
    reasons: dict[str, list[str]] = defaultdict(list)
    for diagnosis in _incomplete(examination):
        for gap in diagnosis.gaps:
            reasons[gap].append(diagnosis.code)
    for reason, codes in reasons.items():
        which = ", ".join(codes) if len(codes) <= 4 else counted(len(codes), "check")
        yield Text.assemble(f"  {one_line(reason)} ", (f"({which})", "dim"))


def _summary(examination: Examination) -> Text:
    errors, warnings = examination.count(Severity.ERROR), examination.count(Severity.WARNING)
    skipped = [each for each in examination.ended(CheckOutcome.NOT_EXAMINED) if each.applies]
    gaps = _incomplete(examination)
    incomplete = f"; {len(skipped)} not examined:" if skipped else "; some checks are incomplete:"
    style = "bold red" if errors else "bold yellow" if warnings or skipped else "bold green"
    return Text.assemble(
        (f"{counted(errors, 'error')}, {counted(warnings, 'warning')}", style),
        f"; {counted(len(examination.ended(CheckOutcome.PASSED)), 'check')} passed{incomplete if gaps else ''}",
    )


def result(examination: Examination, done: Sequence[FixResult]) -> Result:
    text = [styled(report(examination)), *map(verbatim, firewall(examination))]
    return Result(text, lambda: document(examination, done), exit_code(examination))
