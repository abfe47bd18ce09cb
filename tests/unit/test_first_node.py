"""Which node of a Patroni cluster starts first, and when that needs `--accept-loss`."""

import json
from dataclasses import replace

import pytest

from haop.core.engines.patroni.survey import (
    DataDirectory,
    EtcdKeys,
    LastLeader,
    may_start,
    most_advanced,
    still_abandoned,
)
from haop.errors import Refused
from haop.model.history import History
from haop.model.lsn import Lsn


def data(position, timeline=2, **more):
    return DataDirectory(**{"system": "7", "history": History(timeline, Lsn(position)), **more})


def risk(found, memory, **others):
    """Why the start needs `--accept-loss`."""
    verdict = may_start(most_advanced(found, memory), found, memory, **others)
    return None if verdict.allowed else verdict.risk


ASYNC = LastLeader(leader="db1", timeline=2)
SYNC = LastLeader(leader="db1", timeline=2, synchronous=frozenset({"db2", "db3"}), quorum=1)
STANDBYS = {"db2": data(5), "db3": data(6)}


@pytest.mark.parametrize(
    ("found", "first"),
    [
        ({"db1": data(9, timeline=1, primary=True), "db2": data(5)}, "db2"),
        ({"db1": data(5), "db2": data(6)}, "db2"),
        ({"db2": data(5), "db3": data(5, primary=True)}, "db3"),
        ({"db2": data(5), "db1": data(5)}, "db1"),
    ],
    ids=["later timeline", "later record", "a primary's data", "the leader that etcd remembers"],
)
def test_the_most_advanced_data_start_first(found, first):
    assert most_advanced(found, ASYNC) == first


def test_nodes_with_different_databases_are_refused():
    with pytest.raises(Refused, match=r"db1 has 7 .* db2 has 8"):
        most_advanced({"db1": data(5), "db2": data(9, system="8")}, None)


@pytest.mark.parametrize(
    ("found", "memory", "silent", "blank", "message"),
    [
        ({"db1": data(5)}, ASYNC, ["db2"], [], None),
        (STANDBYS, ASYNC, ["db1"], [], "the host of the last primary db1"),
        ({"db2": data(5, complete=True)}, ASYNC, ["db1"], [], "the host of the last primary db1"),
        (STANDBYS, SYNC, ["db1"], [], None),
        ({"db2": data(5)}, SYNC, ["db1", "db3"], [], "the host of the last primary db1"),
        ({"db2": data(5)}, SYNC, [], ["db1", "db3"], "the last primary db1"),
        ({"db1": data(5, primary=True)}, None, ["db2"], [], "the host of db2"),
        ({"db1": data(5, 1, primary=True)}, LastLeader(), ["db2"], [], None),
        ({"db1": data(5, 1, primary=True)}, LastLeader(timeline=2), ["db2"], [], "the host of db2"),
        (STANDBYS, None, [], ["db1"], None),
        ({"db1": data(5, 1), "db2": data(6)}, ASYNC, ["db3"], [], "the host of db3"),
        ({"db2": data(5, 1), "db3": data(6)}, SYNC, ["db1"], [], "the host of the last primary db1"),
        (STANDBYS, ASYNC, [], ["db1"], "the last primary db1"),
        ({"db2": data(5, complete=True)}, ASYNC, [], ["db1"], None),
        ({"db2": data(5, complete=True)}, replace(ASYNC, position=Lsn(125)), [], ["db1"], None),
        ({"db2": data(5, complete=True)}, replace(ASYNC, position=Lsn(400)), [], ["db1"], "the last primary db1"),
        ({"db2": data(5, 1, complete=True)}, ASYNC, [], ["db1"], "the last primary db1"),
    ],
)
def test_start_that_may_lose_writes_is_reported(found, memory, silent, blank, message):
    problem = risk(found, memory, silent=silent, blank=blank, removed=())
    assert (message in problem) if message else (problem is None)


@pytest.mark.parametrize(
    ("found", "blank", "allowed", "is_reported"),
    [
        (STANDBYS, ["db1"], True, True),
        ({"db2": data(5)}, ["db1", "db3"], False, True),
        ({"db2": data(5, complete=True)}, ["db1", "db3"], True, False),
        ({"db2": data(5, primary=True)}, ["db1"], True, False),
    ],
)
def test_a_node_without_data_may_have_been_the_primary_that_etcd_has_forgotten(found, blank, allowed, is_reported):
    verdict = may_start(most_advanced(found, None), found, None, silent=(), blank=blank, removed=())
    assert (verdict.allowed, bool(verdict.risk)) == (allowed, is_reported)


@pytest.mark.parametrize(
    ("silent", "blank", "named"),
    [(["db1"], [], ("db1",)), (["db1", "db4"], [], ()), (["db1"], ["db4"], ()), ([], ["db4"], ())],
)
def test_without_a_known_leader_a_loss_names_only_the_one_node_that_can_have_it(silent, blank, named):
    verdict = may_start("db3", STANDBYS, replace(ASYNC, leader=None), silent=silent, blank=blank, removed=())
    assert (verdict.allowed, verdict.unknown) == (False, named)


def test_a_removed_node_counts_unless_etcd_rules_it_out():
    assert "db4 may have later data" in risk(STANDBYS, None, silent=(), blank=(), removed=["db4"])
    assert risk(STANDBYS, SYNC, silent=(), blank=(), removed=["db1"]) is None
    assert "db1@B may have later data" in risk(STANDBYS, ASYNC, silent=(), blank=(), removed=["db1@B"])


def test_abandoned_data_count_again_after_rejoin():
    found = {"db1": data(9, primary=True), "db2": data(5), "db3": data(9, timeline=3, primary=True)}
    assert still_abandoned([*found, "db4"], found, ASYNC) == {"db3", "db4"}


def test_the_last_primary_is_read_from_patronis_keys():
    history = json.dumps([[1, 50331808, "no recovery target specified", "2030-01-01T00:00:00+00:00", "db1"]])
    sync = json.dumps({"leader": "db1", "sync_standby": "db2,db3", "quorum": 1})
    assert EtcdKeys({"history": history}).last_leader is None
    assert EtcdKeys({"status": "{}"}).last_leader == LastLeader()
    assert EtcdKeys({"status": "{}", "history": history, "sync": "{}"}).last_leader == ASYNC
    assert EtcdKeys({"status": "{}", "history": history, "sync": sync}).last_leader == SYNC
