"""A check of `haop doctor`, and its result. `haop.model.catalogue` has its title and its reason."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from enum import StrEnum

from haop.core.cluster import unmanaged_hints
from haop.diagnostics.doctor.facts import Facts
from haop.model import catalogue
from haop.model.finding import Finding, Gap, Severity

type Results = Iterable[Finding | Gap]
_CODE_OF_CHECK = ""  # `Check.examine` fills it in


class Group(StrEnum):
    """The subject of a check."""

    PROJECT = "project"
    MACHINE = "machine"
    CLUSTER = "cluster"
    SERVERS = "servers"
    CONTAINERS = "containers"


class CheckOutcome(StrEnum):
    """The result of a check. A check with findings may still have nodes that it could not examine."""

    FOUND = "found"
    NOT_EXAMINED = "not examined"
    PASSED = "passed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagnosis:
    """A check and its result."""

    code: str
    group: Group
    findings: tuple[Finding, ...] = ()
    gaps: tuple[str, ...] = ()
    failed: bool = False  # one of the gaps is an error
    applies: bool = True

    @property
    def title(self) -> str:
        return entry.title if (entry := catalogue.find(self.code)) else self.code

    @property
    def why(self) -> str:
        return entry.reason if (entry := catalogue.find(self.code)) else "haop status reports it."

    @property
    def outcome(self) -> CheckOutcome:
        """The outcome of the check: with a gap and no finding it is "not examined", never "passed"."""
        if self.findings:
            return CheckOutcome.FOUND
        return CheckOutcome.NOT_EXAMINED if self.gaps else CheckOutcome.PASSED


@dataclass(frozen=True, slots=True, kw_only=True)
class Check:
    """The search for one finding; `judge` is pure."""

    code: str
    group: Group
    judge: Callable[[Facts], Results]
    runtime: str | None = None  # the only runtime that it is for; None: all

    def examine(self, facts: Facts) -> Diagnosis:
        results = [*self.judge(facts)]
        findings = (replace(each, code=self.code) for each in results if isinstance(each, Finding))
        gaps = [each for each in results if isinstance(each, Gap)]
        return Diagnosis(
            code=self.code,
            group=self.group,
            findings=tuple(unmanaged_hints.applied(facts.spec, findings)),
            gaps=tuple(dict.fromkeys(gap.why for gap in gaps)),
            failed=any(gap.failed for gap in gaps),
            applies=all(gap.applies for gap in gaps),
        )


def checking(group: Group, code: str, *, runtime: str | None = None) -> Callable[[Callable[[Facts], Results]], Check]:
    """Decorator: turn a function from facts to results into a check."""
    return lambda judge: Check(code=code, group=group, judge=judge, runtime=runtime)


def error(message: str, *, node: str | None = None, hint: str) -> Finding:
    """Return an error: clients are affected, or would be by the next failure."""
    return Finding(code=_CODE_OF_CHECK, severity=Severity.ERROR, message=message, node=node, hint=hint)


def warning(message: str, *, node: str | None = None, hint: str) -> Finding:
    """Return a warning: the cluster provides less than `haop.toml` specifies."""
    return Finding(code=_CODE_OF_CHECK, severity=Severity.WARNING, message=message, node=node, hint=hint)


def info(message: str, *, node: str | None = None, hint: str) -> Finding:
    """Return a finding that is no problem, for information only."""
    return Finding(code=_CODE_OF_CHECK, severity=Severity.INFO, message=message, node=node, hint=hint)
