"""The checks of `haop doctor`, their findings, and what could not be examined."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Generic, TypeAlias, TypeVar

from haop.model.finding import Finding, Severity

Facts = TypeVar("Facts")


class Group(StrEnum):
    """What a check looks at."""

    PROJECT = "project"
    MACHINE = "machine"
    CLUSTER = "cluster"
    SERVERS = "servers"
    CONTAINERS = "containers"


class Outcome(StrEnum):
    """How a check ended. A check with findings may still have nodes that it could not examine."""

    FOUND = "found"
    NOT_EXAMINED = "not examined"
    PASSED = "passed"


@dataclass(frozen=True, slots=True)
class Gap:
    """Something that could not be examined, and the reason: "db2: stopped"."""

    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Symptom:
    """A finding without the code of its check."""

    severity: Severity
    message: str
    node: str | None = None
    hint: str | None = None


Results: TypeAlias = Iterable[Symptom | Gap]


@dataclass(frozen=True, slots=True, kw_only=True)
class Diagnosis:
    """A check and its result."""

    code: str
    group: Group
    title: str
    why: str
    findings: tuple[Finding, ...] = ()
    gaps: tuple[str, ...] = ()

    @property
    def outcome(self) -> Outcome:
        """A check with a gap and no finding is "not examined", never "passed"."""
        if self.findings:
            return Outcome.FOUND
        return Outcome.NOT_EXAMINED if self.gaps else Outcome.PASSED


@dataclass(frozen=True, slots=True, kw_only=True)
class Check(Generic[Facts]):
    """A check by its code, with the reason for it; `judge` is pure."""

    code: str
    group: Group
    title: str  # what is true if it passes
    why: str
    judge: Callable[[Facts], Results]
    runtime: str | None = None  # the only runtime that it is for; None: all

    def examine(self, facts: Facts) -> Diagnosis:
        """Run the check."""
        findings, gaps = [], []
        for result in self.judge(facts):
            if isinstance(result, Gap):
                gaps.append(result.why)
            else:
                findings.append(
                    Finding(
                        code=self.code,
                        severity=result.severity,
                        message=result.message,
                        node=result.node,
                        hint=result.hint,
                    )
                )
        return Diagnosis(
            code=self.code,
            group=self.group,
            title=self.title,
            why=self.why,
            findings=tuple(findings),
            gaps=tuple(dict.fromkeys(gaps)),
        )


def checking(
    group: Group, code: str, title: str, *, why: str, runtime: str | None = None
) -> Callable[[Callable[[Facts], Results]], Check[Facts]]:
    """Turn a judging function into a check."""

    def make(judge: Callable[[Facts], Results]) -> Check[Facts]:
        return Check(code=code, group=group, title=title, why=why, judge=judge, runtime=runtime)

    return make


def error(message: str, *, node: str | None = None, hint: str) -> Symptom:
    """Clients are affected, or would be by the next failure."""
    return Symptom(severity=Severity.ERROR, message=message, node=node, hint=hint)


def warning(message: str, *, node: str | None = None, hint: str) -> Symptom:
    """Less than `haop.toml` asks for."""
    return Symptom(severity=Severity.WARNING, message=message, node=node, hint=hint)


def info(message: str, *, node: str | None = None, hint: str) -> Symptom:
    """Good to know."""
    return Symptom(severity=Severity.INFO, message=message, node=node, hint=hint)
