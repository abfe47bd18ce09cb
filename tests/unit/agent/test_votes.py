"""The decisions of `fast_failover`, case by case. tests/core/hosts/test_model.py has all histories."""

import json

import pytest

from haop.agent.etcd import Entry
from haop.agent.fast_failover import view_of
from haop.agent.votes import Host, Term, View, Vote, decide

TERM = Term("db1", 7, 3, "10.0.0.1", 5432, 8008)
VOTE = Vote(TERM, "boot")
VIEW = View("db1", 7, TERM, frozenset({"db2", "db3"}), {}, {"db2": 3})
VOTED = VIEW._replace(votes={"db2": VOTE, "db3": VOTE})
ENDED = VOTED._replace(leader=None, revision=0, term=None)
HOST = Host("db2", "boot", None, silent=True, settled=True)
CUT = HOST._replace(cut=TERM)
CASES = {
    "the leader answers": (VIEW, HOST._replace(silent=False), None),
    "it is silent": (VIEW, HOST, "cut"),
    "silent, but this node is no voter": (VIEW, HOST._replace(node="db4"), None),
    "silent, but the lease must not be ended": (VIEW._replace(term=None), HOST, None),
    "a new watcher removes what may be left": (VIEW, HOST._replace(silent=False, cut="unknown"), "lift"),
    "one vote of two": (VIEW._replace(votes={"db2": VOTE}), CUT, None),
    "all votes": (VOTED, CUT, "end"),
    "all votes, in a new term": (VOTED, CUT._replace(settled=False), None),
    "the leader answers again": (VOTED, CUT._replace(silent=False), "lift"),
    "it answers after its key is deleted": (ENDED, CUT._replace(silent=False), None),
    "it has taken its key back": (VOTED._replace(revision=9, term=TERM._replace(revision=9)), CUT, "lift"),
    "another node has the key": (ENDED._replace(leader="db3", revision=9), CUT, None),
    "this node is on its timeline": (ENDED._replace(leader="db3", revision=9, timelines={"db2": 4}), CUT, "lift"),
    "this host has rebooted": (ENDED, HOST._replace(boot="next", cut="unknown", silent=False), "cut"),
}


@pytest.mark.parametrize(("view", "host", "kind"), CASES.values(), ids=CASES)
def test_step_of_a_watcher(view, host, kind):
    step = decide(view, host)
    assert (step and step.kind) == kind


def entries(**changes):
    urls = {"conn_url": "postgres://10.0.0.1:5432/postgres", "api_url": "https://10.0.0.1:8008/patroni"}
    documents = {
        "config": {"synchronous_mode": "quorum", "synchronous_mode_strict": True},
        "sync": {"leader": "db1", "quorum": 1, "sync_standby": "db2,db3"},
        "members/db1": {"role": "primary", "timeline": 3, **urls},
    }
    found = {name: json.dumps(each | changes.get(name.partition("/")[0], {})) for name, each in documents.items()}
    found |= {"leader": "db1", "votes/db2": json.dumps(VOTE), "votes/db3": ""}
    return {name: Entry(value, 7) for name, value in found.items()}


def test_view_has_the_term_the_voters_and_the_votes():
    assert view_of(entries()) == VIEW._replace(votes={"db2": VOTE}, timelines={"db1": 3})
    assert view_of({}) == View(None, 0, None, frozenset(), {}, {})


@pytest.mark.parametrize(
    "changes",
    [
        {"config": {"pause": True}},
        {"config": {"synchronous_mode_strict": False}},
        {"config": {"synchronous_mode": False}},
        {"sync": {"leader": "db2"}},
        {"members": {"role": "replica"}},
        {"members": {"role": "standby_leader"}},
        {"members": {"timeline": None}},
    ],
    ids=str,
)
def test_lease_is_left_alone_unless_a_strict_primary_holds_it_and_patroni_is_not_paused(changes):
    assert view_of(entries(**changes)).term is None
