"""What an operator is told while he does not look. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from haop.model.finding import Finding, Severity

# Of the guard's acts, those that tell something to who does not look: with what they mean.
_ACTS = {
    ("guard failover", "done"): "{node} is the primary now",
    ("guard failover", "failed"): "no standby could replace {node}",
    ("guard repaired", "done"): "{node} follows the primary again",
    ("guard reinstate", "done"): "{node} is the primary again",
    ("guard late start", "done"): "the guard started late",
    ("guard lost WAL", "failed"): "{node} has lost WAL",
    ("guard kill intruder", "done"): "something ran on the fenced data of {node}",
}
# Warnings that become an outage, or a full disk, if nobody looks; others are an operator's choice.
_WARNINGS = {"sync-unsatisfied", "lagging", "archiving", "slot-inactive", "slot-missing", "addon-down"}


class Mood(StrEnum):
    """How bad it is; the names are those of Apprise."""

    BAD = "failure"
    WARNING = "warning"
    GOOD = "success"


@dataclass(frozen=True, slots=True)
class Notice:
    """A message."""

    title: str
    text: str
    mood: Mood


def of_act(cluster: str, action: str, outcome: str, node: str | None, detail: str | None) -> Notice | None:
    """What an event of the audit trail is worth to somebody who does not look; None: nothing."""
    if not (words := _ACTS.get((action, outcome))):
        return None
    mood = Mood.BAD if outcome == "failed" else Mood.GOOD if action == "guard repaired" else Mood.WARNING
    return Notice(f"{cluster}: {words.format(node=node or 'the primary')}", detail or "", mood)


def of_findings(
    cluster: str, told: Mapping[str, str], twice: Sequence[Finding]
) -> Sequence[tuple[str, str | None, Notice]]:
    """What has become a problem, and what is none any more.

    Args:
        cluster: its name.
        told: the problems that were told, by code and node.
        twice: the findings that two looks in a row have had; what lasts for a moment is told by the guard's acts.

    Returns:
        For each change its code and node, the problem or None if it is over, and the message.
    """
    current = {f"{found.code} {found.node or ''}".strip(): found for found in _serious(twice)}
    new = (
        (key, found.message, Notice(f"{cluster}: {found.message}", found.hint or "", _mood(found)))
        for key, found in current.items()
        if key not in told
    )
    over = (
        (key, None, Notice(f"{cluster}: solved: {text}", "", Mood.GOOD))
        for key, text in told.items()
        if key not in current
    )
    return (*new, *over)


def _serious(findings: Iterable[Finding]) -> Iterable[Finding]:
    return (found for found in findings if found.severity is Severity.ERROR or found.code in _WARNINGS)


def _mood(found: Finding) -> Mood:
    return Mood.BAD if found.severity is Severity.ERROR else Mood.WARNING
