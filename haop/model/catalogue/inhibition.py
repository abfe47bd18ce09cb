"""One cause gives one finding and one next step, by the catalogue's `hides`, `remedies` and `prevents`. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from haop.model import catalogue
from haop.model.catalogue import Entry
from haop.model.finding import Finding, Severity
from haop.model.hint import commands_of


def apply(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Drop the findings that another finding hides, and give the rest hints that work in spite of the others."""
    found = list(findings)
    # An info hides nothing, so a healthy cluster does not have to read the catalogue.
    causes = [each for each in found if each.severity is not Severity.INFO]
    for cause in reversed(causes):  # of two that prevent a command, the first stays first
        if entry := catalogue.find(cause.code):
            found = _inhibited(found, cause, entry)
    return tuple(found)


def _inhibited(findings: Sequence[Finding], cause: Finding, entry: Entry) -> list[Finding]:
    left: list[Finding] = []
    for finding in findings:
        if finding is cause and entry.prevents:
            left.insert(0, cause)  # until it is removed, nothing else helps
        elif any(each.matches(finding) for each in entry.hides):
            continue
        elif finding.code in entry.remedies:
            left.append(replace(finding, hint=cause.hint))
        elif commands_of(finding.hint).intersection(entry.prevents):
            left.append(replace(finding, hint=None))
        else:
            left.append(finding)
    return left
