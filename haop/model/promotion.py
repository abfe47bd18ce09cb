"""The one rule for whether a node may become the primary. Pure.

A node has every acknowledged commit if no known copy is ahead of it, and one of these holds:

- the WAL of the last primary is known;
- commits waited for the archive, and its WAL is known;
- commits waited for standbys, and too few of these are unknown for a commit to be only on them.

The rule sees only WAL, and the record of who may have confirmed commits. It does not see why a node is unknown, nor why
this node was chosen: a fence marker or `--to` cannot weaken it.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum

from haop.model.history import History, most_advanced_first
from haop.model.settings import ARCHIVE
from haop.model.status import ClusterStatus
from haop.model.text import size


@dataclass(frozen=True, slots=True, kw_only=True)
class Confirmations:
    """The record of who may have acknowledged or confirmed commits."""

    primaries: frozenset[str] = frozenset()  # the last primary; several if it is one of them; none: unknown
    timeline: int = 0  # of the last primary, if known: older data of a node do not show what it has confirmed
    standbys: frozenset[str] = frozenset()  # those that may have confirmed commits
    quorum: int = 0  # so many of them have each acknowledged commit; 0: it may be only on the primary
    # Standbys that commits no longer wait for, each with the position after which it has confirmed nothing.
    removed: Mapping[str, History] = field(default_factory=dict)
    archive: bool = False  # every commit waited for the archive


@dataclass(frozen=True, slots=True)
class KnownWal:
    """What is known about the WAL of a node, or of the archive."""

    history: History
    exact: bool = True  # else it may have more
    eligible: bool = True  # it could become the primary now

    def __str__(self) -> str:
        return f"{self.history}{'' if self.exact else ' or later'}"


class AcceptedLoss(IntEnum):
    """The loss that a promotion may cause."""

    NOTHING = 0
    LAST_COMMITS = 1  # asynchronous replication: those that no known copy has
    LOSS = 2  # the operator's `--accept-loss`


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """Whether a node may become the primary, and why it may lack acknowledged commits."""

    allowed: bool
    risk: str | None = None  # None: it has all of them
    ahead: str | None = None  # a node that has WAL which it lacks
    rival: bool = False  # that node is on another timeline with the same number
    unknown: tuple[str, ...] = ()  # the nodes whose WAL could show that nothing is lost
    # It has no risk only because commits waited: the last primary may have later ones that did not.
    relies_on_waiting: bool = False


def may_promote(record: Confirmations, name: str, copies: Mapping[str, KnownWal], accept: AcceptedLoss) -> Verdict:
    """Return whether a node may become the primary.

    Every other primary must be fenced, or its lease must have ended.

    Args:
        record: as it was when the last primary failed.
        name: the node.
        copies: the known WAL, that of the node included. After a complete salvage the node has that of its source.
        accept: no value allows a promotion over a more advanced node that could be promoted instead.
    """
    own = copies[name].history
    if ahead := [*_ahead(own, copies)]:
        instead = [other for other in ahead if copies[other].eligible and not own.is_rival(copies[other].history)]
        other = (instead or ahead)[0]
        return Verdict(
            allowed=accept is AcceptedLoss.LOSS and not instead,
            risk=_difference(name, own, other, copies[other].history),
            ahead=other,
            rival=own.is_rival(copies[other].history),
        )
    known = {
        each
        for each, copy in copies.items()
        if (copy.exact or each == name) and copy.history.timeline >= record.timeline
    }
    if record.primaries and record.primaries <= known:
        return Verdict(allowed=True)
    passed = {standby for standby, last in record.removed.items() if not own.is_behind(last)}
    unknown = sorted(record.standbys - known - passed)
    if len(unknown) < record.quorum or (record.archive and ARCHIVE in known):
        return Verdict(allowed=True, relies_on_waiting=True)
    if record.quorum:
        why = f"{' or '.join(unknown)} may have confirmed later commits"
    else:
        unknown, why = (
            [],
            f"{' or '.join(sorted(record.primaries - known)) or 'the last primary'} may have later commits",
        )
    return Verdict(
        allowed=accept is not AcceptedLoss.NOTHING,
        risk=f"{name} may lack acknowledged writes: {why}",
        unknown=(*unknown, *sorted(record.primaries - known)),
    )


def _ahead(own: History, copies: Mapping[str, KnownWal]) -> Iterator[str]:
    for other in most_advanced(copies):
        if own.is_behind(copies[other].history) or own.is_rival(copies[other].history):
            yield other


def _difference(name: str, own: History, other: str, theirs: History) -> str:
    own, theirs = own.reached(), theirs.reached()
    if own.is_rival(theirs):
        return (
            f"{name} and {other} are on different timelines with the same number {own.timeline}: haop cannot tell "
            "which of them has the last acknowledged writes"
        )
    if theirs.timeline > own.timeline:
        return f"{other} is on timeline {theirs.timeline}, {name} on {own.timeline}: later writes would be lost"
    return f"{other} has {size(theirs.end - own.end)} of WAL that {name} lacks"


def most_advanced(copies: Mapping[str, KnownWal]) -> list[str]:
    """Return the names of the WAL's holders, the most advanced first."""
    return most_advanced_first({name: copy.history for name, copy in copies.items()})


def standby_wal(status: ClusterStatus) -> dict[str, KnownWal]:
    """Return what is known about the WAL of each standby that answers.

    Of equal ones, the first has the least left to replay.
    """
    standbys = sorted(status.standbys, key=lambda node: -node.server.lsn.position)
    return {node.name: KnownWal(History.of(node.server), exact=node.server.knows_wal_end) for node in standbys}


def after_salvage(
    copies: Mapping[str, KnownWal], name: str, own: History, sources: frozenset[str]
) -> dict[str, KnownWal]:
    """Return `copies` as they are once the node `name` has all WAL of `sources`, and so the history `own`."""
    return {**copies, **dict.fromkeys(sources, KnownWal(own, eligible=False)), name: replace(copies[name], history=own)}
