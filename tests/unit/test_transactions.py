"""Synthetic transaction histories: a correct one, and each kind of anomaly."""

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from haop.drills.ledger import Effects, Ledger, Outcome, effects, lists_of
from haop.drills.measure import judge, measure
from haop.model.config.drills import Objectives
from tests.unit.samples.transactions import Lists, serial


def read_back(ledger: Ledger, lists: Lists, number: int) -> Effects:
    ledger.read_back((), lists, (-number, number))
    return effects(ledger)


@settings(deadline=None)
@given(st.lists(st.sampled_from(Outcome), max_size=400))
def test_serial_history_has_no_anomaly(outcomes: list[Outcome]) -> None:
    ledger, lists = serial(outcomes)
    assert read_back(ledger, lists, sum(outcome is not Outcome.REFUSED for outcome in outcomes)) == Effects()
    assert measure(ledger).lost == ()


def duplicate(lists: Lists) -> None:
    lists[lists_of(7)[0]].append(7)


def tear(lists: Lists) -> None:
    lists[lists_of(7)[1]].remove(7)


def reorder(lists: Lists) -> None:
    items = lists[lists_of(7)[0]]
    items.remove(7)
    items.insert(0, 7)


@pytest.mark.parametrize(
    ("change", "kind", "reason"),
    [
        (duplicate, "duplicate", "1 transactions took effect twice"),
        (tear, "torn", "1 transactions took effect only in part"),
        (reorder, "reordered", "transactions took effect in another order than acknowledged"),
    ],
)
def test_each_anomaly_is_detected(change: Callable[[Lists], None], kind: str, reason: str) -> None:
    ledger, lists = serial([Outcome.ACKNOWLEDGED] * 40)
    change(lists)
    found = read_back(ledger, lists, 40)
    assert 7 in getattr(found, kind)
    assert found.unbalanced == 0
    others = {"duplicate", "torn", "reordered"} - {kind, "reordered"}
    assert not any(getattr(found, other) for other in others)
    assert reason in "; ".join(judge(measure(ledger), Objectives()).reasons)


def test_lost_transaction_is_no_other_anomaly() -> None:
    """The last transactions are lost, as after the failover of an asynchronous cluster."""
    ledger, lists = serial([Outcome.ACKNOWLEDGED] * 40)
    gone = {log.next_id - log.ids[1] for log in ledger.transaction_writers}
    kept = {name: [item for item in items if item not in gone] for name, items in lists.items()}
    assert read_back(ledger, kept, 38) == Effects()
    assert {*measure(ledger).lost} == gone


def test_a_transfer_without_its_transaction_is_found() -> None:
    ledger, lists = serial([Outcome.ACKNOWLEDGED] * 40)
    assert read_back(ledger, lists, 41).unbalanced == 1
    ledger.read_back((), lists, (-39, 40))
    assert effects(ledger).unbalanced == 1
    assert "the balances of two accounts differ" in "; ".join(judge(measure(ledger), Objectives()).reasons)
