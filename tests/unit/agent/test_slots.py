"""The decisions of the keeper of logical slots."""

from dataclasses import replace

import pytest

from haop.agent.slots import (
    AHEAD,
    STAYED,
    Record,
    Server,
    Slot,
    advances,
    next_record,
    stale_slots,
    standbys_to_wait_for,
)

NODES = {"db1": "db1", "db2": "db2", "db-3": "db_3"}
COPY = Slot(failover=True, synced=True)
OLD = Server(name="db1", timeline="7/1", slots={"feed": Slot(failover=True, sent=100)}, waits_for=frozenset({"db2"}))
NEW = Server(
    name="db2", timeline="7/2", forks={"7/1": 100}, slots={"feed": COPY}, record=Record(timeline="7/1", slots=["feed"])
)


@pytest.mark.parametrize(
    ("changes", "wanted"),
    [
        ({"streaming": {"db2", "db_3", "haop_archive"}}, {"db2", "db_3"}),
        ({"streaming": {"db_3"}, "commits_wait_for": {"db2", "db-3"}}, {"db_3"}),
        ({}, set()),
        ({"commits_wait_for": {"db2"}}, {"db2"}),
        ({"commits_wait_for": {"*"}, "waits_for": frozenset()}, {"db2", "db_3"}),
        ({"commits_wait_for": {"__patroni_strict_sync_replica_placeholder__"}}, {"db2"}),
        ({"commits_wait_for": {"haop_archive"}}, set()),
        ({"streaming": {"db2"}, "slots": {}}, set()),
        ({"streaming": {"db2"}, "standby": True}, set()),
    ],
)
def test_consumers_wait_for_the_standbys_that_could_be_promoted(changes, wanted):
    assert standbys_to_wait_for(replace(OLD, **changes), NODES) == wanted


@pytest.mark.parametrize(
    ("new", "old", "lost"),
    [
        (NEW, OLD, {}),
        (replace(NEW, slots={}), None, {"feed": STAYED}),
        (replace(NEW, slots={"feed": Slot(failover=True)}), None, {"feed": STAYED}),  # made anew
        (replace(NEW, slots={}, record=Record()), OLD, {"feed": STAYED}),  # too young for the record
        (replace(NEW, slots={}, timeline="7/1", forks={}), OLD, {}),  # dropped
        (replace(NEW, forks={"7/1": 99}), OLD, {"feed": AHEAD}),
        (NEW, replace(OLD, waits_for=frozenset(), slots={"feed": Slot(reader=1)}), {"feed": AHEAD}),
    ],
)
def test_loss_is_recorded(new, old, lost):
    assert next_record(new, old, "db2").lost == lost


@pytest.mark.parametrize(
    ("own", "wanted"),
    [(COPY, {"feed": 9}), (replace(COPY, sent=9), {}), (replace(COPY, reader=1), {}), (Slot(failover=True), {})],
)
def test_idle_copy_catches_up_with_that_of_another_node(own, wanted):
    standby = Server(name="db1", standby=True, slots={"feed": replace(COPY, sent=9)})
    assert advances(replace(NEW, slots={"feed": own}), [standby]) == wanted


def test_only_slots_of_a_former_primary_are_stale():
    slots = {"copy": COPY, "old": Slot(failover=True), "feed": Slot(), "of_the_standby": Slot()}
    assert stale_slots(replace(NEW, standby=True, slots=slots)) == ["old", "feed"]


@pytest.mark.parametrize("comment", [None, "a user's own", "[]", '{"haop": {"other": 1}}'])
def test_foreign_comment_is_an_empty_record(comment):
    assert Record.parse(comment) == Record()
