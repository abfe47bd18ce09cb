"""The order of nodes by their history, and the rule for whether one may become the primary."""

from dataclasses import replace

import pytest

from haop.model.history import History, most_advanced_first
from haop.model.lsn import Lsn
from haop.model.promotion import AcceptedLoss, Confirmations, KnownWal, may_promote, standby_wal
from haop.model.server import Fork
from haop.model.settings import ARCHIVE
from tests.observed import cluster, standby


def wal(end, *forks, timeline=None):
    """`forks` are the ends of the timelines 1, 2, ..."""
    ends = tuple(Fork(timeline=number, at=Lsn(at)) for number, at in enumerate(forks, 1))
    return History(timeline or len(forks) + 1, Lsn(end), ends)


@pytest.mark.parametrize(
    ("ahead", "behind"),
    [
        (wal(20), wal(10)),
        (wal(20, 10), wal(90)),
        (wal(20, 10, timeline=3), wal(90, 10)),
        (wal(40, 30), wal(90, 10)),
        (wal(9), wal(5, 10)),
        (wal(50, timeline=2), wal(40, 30)),
    ],
    ids=[
        "position",
        "timeline before position",
        "the later of two promotions",
        "the later fork of one timeline number",
        "a timeline that is known but not reached",
        "a missing history file",
    ],
)
def test_nodes_are_ordered_by_timeline_then_fork_then_position(ahead, behind):
    assert (
        most_advanced_first({"a": ahead, "b": behind}) == most_advanced_first({"b": behind, "a": ahead}) == ["a", "b"]
    )


ASYNC = Confirmations(primaries=frozenset({"db1"}))
SYNC = replace(ASYNC, standbys=frozenset({"db2", "db3"}), quorum=1)
REMOVED = replace(SYNC, removed={"db3": wal(10)})
SAME, LESS, MORE = KnownWal(wal(20)), KnownWal(wal(15)), KnownWal(wal(25))


@pytest.mark.parametrize(
    ("record", "others", "needs"),
    [
        (ASYNC, {"db1": SAME}, AcceptedLoss.NOTHING),
        (ASYNC, {"db3": LESS}, AcceptedLoss.LAST_COMMITS),
        (ASYNC, {"db1": replace(LESS, exact=False)}, AcceptedLoss.LAST_COMMITS),
        (Confirmations(), {"db3": LESS}, AcceptedLoss.LAST_COMMITS),
        (replace(ASYNC, primaries=frozenset({"db1", "db3"})), {"db1": SAME}, AcceptedLoss.LAST_COMMITS),
        (SYNC, {"db3": LESS}, AcceptedLoss.NOTHING),
        (SYNC, {"db1": SAME}, AcceptedLoss.NOTHING),
        (SYNC, {}, AcceptedLoss.LAST_COMMITS),
        (SYNC, {"db3": replace(LESS, exact=False)}, AcceptedLoss.LAST_COMMITS),
        (replace(SYNC, quorum=0), {"db3": LESS}, AcceptedLoss.LAST_COMMITS),
        (replace(SYNC, quorum=2), {}, AcceptedLoss.NOTHING),
        (replace(SYNC, timeline=2), {"db3": LESS}, AcceptedLoss.LAST_COMMITS),
        (REMOVED, {}, AcceptedLoss.NOTHING),
        (replace(SYNC, removed={"db3": wal(21)}), {}, AcceptedLoss.LAST_COMMITS),
        (replace(SYNC, removed={"db3": wal(10, timeline=2)}), {}, AcceptedLoss.LAST_COMMITS),
        (replace(ASYNC, archive=True), {ARCHIVE: SAME}, AcceptedLoss.NOTHING),
        (ASYNC, {ARCHIVE: SAME}, AcceptedLoss.LAST_COMMITS),
        (SYNC, {"db3": replace(MORE, eligible=False)}, AcceptedLoss.LOSS),
        (SYNC, {"db3": MORE}, None),
        (SYNC, {"db1": KnownWal(wal(10, 10), exact=False, eligible=False), "db3": LESS}, AcceptedLoss.LOSS),
    ],
)
def test_the_least_loss_that_a_promotion_must_accept(record, others, needs):
    verdicts = {accept: may_promote(record, "db2", {"db2": SAME, **others}, accept) for accept in AcceptedLoss}
    assert next((accept for accept in AcceptedLoss if verdicts[accept].allowed), None) is needs
    assert {verdict.risk is None for verdict in verdicts.values()} == {needs is AcceptedLoss.NOTHING}


def test_either_of_two_timelines_with_one_number_needs_an_accepted_loss():
    copies = {"db2": KnownWal(wal(40, 30)), "db3": KnownWal(wal(90, 10))}
    for name in copies:
        assert [may_promote(ASYNC, name, copies, accept).allowed for accept in AcceptedLoss] == [False, False, True]


def test_the_position_of_a_standby_that_replays_its_own_wal_is_not_final():
    waits = standby("db3", replay_wait_event="RecoveryRetrieveRetryInterval")
    copies = standby_wal(cluster(standby("db1", 10, 10), standby("db2", 10), waits))
    assert {name: copy.exact for name, copy in copies.items()} == {"db1": True, "db2": False, "db3": True}
