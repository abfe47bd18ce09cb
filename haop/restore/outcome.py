"""The end of every restore: what came back, what is missing or unknown, and one next step. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from haop.errors import Degraded, Refused


class Danger(Refused):
    """A check has observed that the restore would do harm. Any other error of a check makes its result unknown."""


class Kind(StrEnum):
    """What a restore brings back, and where to."""

    UNDO = "undo"
    ROWS = "rows"
    TABLE = "table"
    FILE = "file"
    CLUSTER = "cluster"
    COPY = "copy"
    FROM_BACKUP = "from-backup"  # a cluster whose nodes have no data
    MACHINE = "machine"
    STACK = "stack"  # of a lost machine, which has only snapshots
    DEPLOYMENT = "deployment"


class Check(StrEnum):
    """A check of the preflight."""

    ROOM = "room"
    CHAIN = "chain"
    PUBLICATIONS = "publications"
    ARCHITECTURE = "architecture"
    COLLATIONS = "collations"
    OVERWRITE = "overwrite"
    SNAPSHOT = "snapshot"
    DEPLOYMENT = "deployment"
    ACCESS = "access"
    LOGIN = "login"


class Verdict(StrEnum):
    """What a remark means for the result of a restore."""

    NOTE = "note"  # nothing is amiss: a danger was avoided or repaired, or the plan has announced the loss
    MISSING = "missing"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Remark:
    """One thing that the operator must know about a restore."""

    verdict: Verdict
    message: str
    hint: str | None = None
    check: Check | None = None  # None: the restore itself has found it


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOutcome:
    """The result of a restore that has run to its end."""

    kind: Kind
    restored: Sequence[str]
    remarks: Sequence[Remark] = ()
    next_step: str | None = None

    def having(self, verdict: Verdict) -> list[Remark]:
        """Return the remarks with this verdict."""
        return [each for each in self.remarks if each.verdict is verdict]

    @property
    def is_complete(self) -> bool:
        """Whether nothing is missing or unknown."""
        return all(each.verdict is Verdict.NOTE for each in self.remarks)

    @property
    def exit_code(self) -> int:
        """3 if something is missing or unknown. A copy replaces nothing, so there only if its data may be wrong."""
        is_wrong = self.having(Verdict.MISSING) or any(remark.check is Check.CHAIN for remark in self.remarks)
        is_amiss = is_wrong if self.kind is Kind.COPY else not self.is_complete
        return Degraded.exit_code if is_amiss else 0

    @property
    def next(self) -> str | None:
        """The one next step: the restore's own, or else the remedy of what is missing, or else of what is unknown."""
        hints = (each.hint for verdict in (Verdict.MISSING, Verdict.UNKNOWN) for each in self.having(verdict))
        return self.next_step or next(filter(None, hints), None)

    def document(self) -> dict[str, object]:
        """Return the outcome as `--json` prints it."""
        head = {"kind": self.kind.value, "complete": self.is_complete, "restored": [*self.restored]}
        return {**head, **by_verdict(self.remarks), "next_step": self.next}


def by_verdict(remarks: Iterable[Remark]) -> dict[str, list[dict[str, str | None]]]:
    """Return remarks as `--json` prints them."""
    keys = {Verdict.MISSING: "missing", Verdict.UNKNOWN: "unknown", Verdict.NOTE: "notes"}
    found: dict[str, list[dict[str, str | None]]] = {key: [] for key in keys.values()}
    for each in remarks:
        found[keys[each.verdict]].append({"check": each.check, "message": each.message, "hint": each.hint})
    return found
