"""A problem that haop has found."""

from dataclasses import dataclass
from enum import StrEnum


class Severity(StrEnum):
    """How serious a finding is.

    Error: clients are affected, or would be by the next failure. Warning: less than configured. Info: no problem.
    """

    ERROR = "error"
    WARNING = "warning"
    INFO = "info"


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One problem, by its code."""

    code: str
    severity: Severity
    message: str
    node: str | None = None
    hint: str | None = None
    is_optional: bool = False  # The hint is only advice, so `haop status --strict` does not exit with 3 for it.

    def document(self) -> dict[str, str | None]:
        """Return the keys that JSON documents and records have."""
        return {
            "code": self.code,
            "severity": self.severity,
            "message": self.message,
            "node": self.node,
            "hint": self.hint,
        }


NOT_EXAMINED = "not-examined"


@dataclass(frozen=True, slots=True)
class Gap:
    """Something that could not be examined, and the reason: "db2: stopped"."""

    why: str
    failed: bool = False  # the attempt ended in an error; else there is nothing to examine, as on a stopped node
    is_password_rejected: bool = False
    applies: bool = True  # False: the check is not for this kind of cluster


def advice(*, code: str, message: str, hint: str, node: str | None = None) -> Finding:
    """Return a note whose hint the operator need not follow."""
    return Finding(code=code, severity=Severity.INFO, message=message, node=node, hint=hint, is_optional=True)


def not_examined(part: str, why: str) -> Finding:
    """Return the warning that a part of the cluster could not be examined.

    That part's findings are missing, which does not mean that they are over.
    """
    return Finding(
        code="not-examined",
        severity=Severity.WARNING,
        message=f"{part} could not be examined: {why}",
        hint="correct that reason; until then, problems there are not reported",
    )
