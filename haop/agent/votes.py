"""The decisions of `fast_failover`: when a host cuts itself off from the leader, and when the lease ends. Pure.

A commit waits for one of the voters that Patroni names in /sync. A voter that finds the leader's host silent cuts its
own host off from the leader, and then says so in etcd: that is its vote. Once every voter has voted, the leader can
acknowledge nothing, and its key is deleted. Patroni elects the next leader as usual.

Invariant: a node whose vote is in etcd confirms nothing to that leader. Silence only decides when to act; safety does
not depend on it. tests/core/hosts/model.py searches all histories, and lists the assumptions.
"""

from collections.abc import Mapping
from typing import Literal, NamedTuple

LEADER, SYNC, CONFIG = "leader", "sync", "config"  # Patroni's keys
VOTES = "votes/"  # followed by the node's name. Never deleted, so that a revision cannot return


class Term(NamedTuple):
    """One revision of the leader key, and the primary that holds it."""

    leader: str
    revision: int
    timeline: int
    address: str
    port: int  # of PostgreSQL
    api_port: int  # of Patroni


class Vote(NamedTuple):
    """A host is cut off from the leader of this term."""

    term: Term
    boot: str  # of the host: a cut does not outlast it


class View(NamedTuple):
    """The keys in etcd, at one revision."""

    leader: str | None
    revision: int  # of the leader key; 0 without one
    term: Term | None  # None: this lease must not be ended early
    voters: frozenset[str]
    votes: Mapping[str, Vote]
    timelines: Mapping[str, int]  # as each node last reported


class Host(NamedTuple):
    """What the watcher of a node knows."""

    node: str
    boot: str
    cut: Term | Literal["unknown"] | None  # unknown: the watcher has just started
    silent: bool  # the host of the leader does not answer
    settled: bool  # this revision of the leader key is at least one lease old


class Step(NamedTuple):
    """What to do, with one transaction that fails if one of the keys `unchanged` has changed since the view.

    cut: first cut the host off from the leader of `term`, then write the vote.
    lift: first write an empty vote, which also fails any earlier write that is still under way; then lift the cut.
    end: delete the leader key, and write /sync again, so that the old leader can no longer change its voters.
    """

    kind: Literal["cut", "lift", "end"]
    unchanged: frozenset[str]
    term: Term | None = None


def decide(view: View, host: Host) -> Step | None:
    """The next step of a watcher, if there is one."""
    own = frozenset({LEADER, VOTES + host.node})
    if not (vote := view.votes.get(host.node)):
        if view.term and host.silent and host.node in view.voters:
            return Step("cut", own, view.term)
        return Step("lift", own) if host.cut else None
    if _is_obsolete(vote.term, view, host):
        return Step("lift", own)
    if (vote.term, vote.boot) != (host.cut, host.boot):
        return Step("cut", own, vote.term)
    # A node may still be in the election before this term, with positions of then. Patroni allows it a lease for that.
    if vote.term == view.term and host.settled and _is_unanimous(view):
        return Step("end", frozenset({LEADER, SYNC, CONFIG, *(VOTES + name for name in view.voters)}), vote.term)
    return None


def may_start(vote: Vote | None, boot: str) -> bool:
    """Whether a node may start: not while its vote claims a cut that a reboot has removed."""
    return not vote or vote.boot == boot


def _is_obsolete(term: Term, view: View, host: Host) -> bool:
    if view.revision == term.revision:
        return not host.silent
    # The old leader has taken the key back; or this node is on a later timeline, and cannot stream from it.
    return view.leader == term.leader or view.timelines.get(host.node, 0) > term.timeline


def _is_unanimous(view: View) -> bool:
    """Return whether there are voters, and all of them have voted in the present term.

    A majority is not enough: one standby confirms a commit. Without voters, any standby or an archive does.
    """
    return bool(view.voters) and all(name in view.votes and view.votes[name].term == view.term for name in view.voters)
