"""Synthetic transaction histories: a correct one, and each kind of anomaly."""

from collections import defaultdict
from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from haop.drills.ledger import Effects, Ledger, Log, Outcome, effects, lists_of
from haop.drills.measure import judge, measure
from haop.model.config.drills import Objectives

Lists = dict[int, list[int]]


def serial(outcomes: list[Outcome]) -> tuple[Ledger, Lists]:
    """Two clients whose transactions ran one after the other; those without an answer took effect."""
    logs = [Log("writer 1 (transactions)", step=3), Log("writer 2 (transactions)", first=2, step=3)]
    ledger, lists = Ledger(transaction_writers=logs, writers=logs), defaultdict[int, list[int]](list)
    for place, outcome in enumerate(outcomes):
        log = logs[place % 2]
        if outcome is not Outcome.REFUSED:
            for name in lists_of(log.next_id):
                lists[name].append(log.next_id)
            if outcome is Outcome.ACKNOWLEDGED:
                ledger.read[log.next_id] = {name: tuple(lists[name]) for name in lists_of(log.next_id)}
        log.append(place, place + 0.5, outcome)
    return ledger, dict(lists)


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
