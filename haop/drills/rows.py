"""The rows and transactions of a drill that are not as they should be, with all that is known of each."""

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import NamedTuple

from haop.drills.ledger import Ledger, Operation
from haop.drills.measure import Measurement
from haop.model.lsn import Lsn
from haop.operations import salvage

MEANINGS = {
    "lost": "acknowledged, but not on the new primary",
    "split-brain": "acknowledged by the old primary after another node had been promoted",
    "duplicate": "a transaction that took effect twice",
    "torn": "a transaction of which only a part took effect",
    "reordered": "a transaction that took effect in another order than acknowledged",
    "unexpected": "no client wrote it",
    "recovered": "committed, but the answer was lost; applications must expect these",
}


class Row(NamedTuple):
    """A row, or the entry of a transaction in its lists."""

    id: int
    kind: str  # one of `MEANINGS`
    client: str | None = None  # None: no client wrote it
    seconds: float | None = None  # after the fault, when the client had its answer or gave up
    node: str | None = None  # the server that answered
    lsn: str | None = None  # a position in its WAL directly after the row
    kept: str | None = None  # the WAL segment in .haop/salvage that still has the row


def kinds(measured: Measurement) -> dict[str, Sequence[int]]:
    """The ids of each kind of row."""
    found = measured.effects
    ids = (
        measured.lost,
        measured.old_primary,
        found.duplicate,
        found.torn,
        found.reordered,
        measured.unexpected,
        measured.recovered,
    )
    return dict(zip(MEANINGS, ids, strict=True))


def remarkable(ledger: Ledger, measured: Measurement, kept: Sequence[salvage.Segment] = ()) -> Iterator[Row]:
    """All rows of these kinds, the worst kinds first.

    Args:
        ledger: the history of the drill.
        measured: its figures.
        kept: WAL that was discarded since, oldest first.
    """
    wanted = {number for ids in kinds(measured).values() for number in ids}
    logs = (*ledger.writers, ledger.pinned)
    written = {each.id: (log.client, each) for log in logs for each in log if each.id in wanted}
    for kind, number in chain.from_iterable(((kind, each) for each in ids) for kind, ids in kinds(measured).items()):
        if number not in written:
            yield Row(number, kind)
            continue
        client, each = written[number]
        lsn = str(Lsn(each.lsn)) if each.lsn else None
        yield Row(number, kind, client, each.ended - ledger.fault_at, each.node, lsn, _kept(kept, each))


def _kept(segments: Sequence[salvage.Segment], each: Operation) -> str | None:
    """The segment with the last byte of the row."""
    found = (one.name for one in segments if one.node == each.node and one.begins < each.lsn <= one.ends)
    return next(found, None)
