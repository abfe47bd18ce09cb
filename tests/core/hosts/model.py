"""A model of `fast_failover`, and a search through all of its histories. The decisions are those of haop.agent.votes.

A leader and two standbys, from the leader's term until another node is elected and everything after it; the next
failover is the same with other names. Faults are not counted, so their number has no limit:

- Any step may be delayed for any time, and a transaction may arrive after its sender has given up, or has crashed.
- A watcher may find the leader silent, or not, at any time: that covers every partition, one-way too, and every stall.
- A watcher may crash at any time: it has no memory here. A standby's host may reboot, and lose its cut.
- The old leader may go on for ever, on an old view of etcd, and any standby that can stream from it may do so.

The state space is finite because only equality matters. A revision is "current" or "former", a transaction whose
guard has changed is dropped at once, and a standby either has every acknowledged write or lacks one.

Assumptions:

- etcd is linearizable, and keeps its data. Only a reboot removes a cut: haop.agent.fence holds it against a reload
  of the firewall, while the watcher runs.
- A standby confirms only flushed WAL, and cannot stream from a primary on an earlier timeline.
- Patroni's own: a leader waits for a voter of the /sync that it last wrote, or for anybody if that has none, and names
  voters only if one of them has every acknowledged write; a standby is elected only if no voter is ahead of it.
- Patroni's own, about time: an election takes less than a lease, and a primary stops before its lease expires by
  itself. Nothing is assumed about a primary whose lease was ended early.
"""

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cache, partial
from itertools import product
from typing import NamedTuple

from haop.agent import votes
from haop.agent.votes import LEADER, SYNC, VOTES, Host, Step, Term, View, Vote

OLD, STANDBYS = "old", ("a", "b")
CURRENT, FORMER = Term(OLD, 2, 1, "", 0, 0), Term(OLD, 1, 1, "", 0, 0)
PREDECESSOR = Term("the leader before", 1, 0, "", 0, 0)
_OTHER = {"a": "b", "b": "a", f"{VOTES}a": f"{VOTES}b", f"{VOTES}b": f"{VOTES}a"}
THIS_BOOT, EARLIER_BOOT = "this", "earlier"


@dataclass(frozen=True)
class Rules:
    """The protocol. A test removes one rule at a time."""

    decide: Callable[[View, Host], Step | None] = votes.decide
    may_start: Callable[[Vote | None, str], bool] = votes.may_start
    rewrites_sync: bool = True  # when the lease is ended
    start_rewrites_vote: bool = True  # an empty one


class Request(NamedTuple):
    """A transaction on its way to etcd."""

    node: str | None  # whose vote it writes
    kind: str
    unchanged: frozenset[str]
    vote: Vote | None = None


class Standby(NamedTuple):
    """A standby, its host, and its vote."""

    vote: Vote | None = Vote(PREDECESSOR, THIS_BOOT)  # left from the last failover
    blocked: bool = False  # from the old leader, by nftables
    running: bool = True
    complete: bool = True  # it has every acknowledged write
    timeline: int = 1
    race: str | None = None  # Patroni has seen no leader key: "begun", then "won"


class State(NamedTuple):
    """etcd, the old leader, and the standbys."""

    leader: str | None = OLD
    voters: frozenset[str] = frozenset(STANDBYS)
    writable: bool = True  # the old leader is a primary
    knows_sync: bool = True  # it has read the current revision of /sync while it held the key
    standbys: tuple[Standby, ...] = (Standby(), Standby())
    requests: frozenset[Request] = frozenset()
    broken: str | None = None

    def of(self, node: str) -> Standby:
        return self.standbys[STANDBYS.index(node)]

    def set(self, node: str, **changes: object) -> State:
        changed = self.of(node)._replace(**changes)
        return self._replace(standbys=(changed, self.standbys[1]) if node == "a" else (self.standbys[0], changed))


Moves = Iterator[tuple[str, State]]


def search(rules: Rules) -> tuple[dict[State, tuple[str, State] | None], list[str] | None]:
    """Every reachable state; or those up to the shortest history that breaks a promise, and that history."""
    seen: dict[State, tuple[str, State] | None] = {State(): None}
    queue, decisions = deque(seen), cache(partial(_decisions, rules))
    while queue:
        state = queue.popleft()
        for move, after in _moves(state, rules, decisions):
            if after not in seen and _mirrored(after) not in seen:
                seen[after] = move, state
                queue.append(after)
                if after.broken:
                    history, at = [after.broken], after
                    while previous := seen[at]:
                        history.insert(0, previous[0])
                        at = previous[1]
                    return seen, history
    return seen, None


def _mirrored(state: State) -> State:
    """The same state with the names of the standbys exchanged."""
    return state._replace(
        leader=_OTHER.get(state.leader, state.leader),
        voters=_renamed(state.voters),
        standbys=state.standbys[::-1],
        requests=frozenset(
            Request(_OTHER.get(each.node), each.kind, _renamed(each.unchanged), each.vote) for each in state.requests
        ),
    )


@cache
def _renamed(names: frozenset[str]) -> frozenset[str]:
    return frozenset(_OTHER.get(name, name) for name in names)


def _moves(state: State, rules: Rules, decisions: Callable[..., set[Step]]) -> Moves:
    yield from _old_leader(state)
    for node in STANDBYS:
        yield from _node(state, node, rules)
        yield from _watcher(state, node, decisions)
    for request in state.requests:
        yield f"etcd gets the {request.kind} of {request.node or 'the lease'}", _arrive(state, request, rules)


def _old_leader(state: State) -> Moves:
    streaming = [node for node in STANDBYS if _can_stream(state.of(node))] if state.writable else []
    for node in streaming:
        yield f"{node} catches up", state.set(node, complete=True)
    for node in (*state.voters.intersection(streaming), *([None] if state.writable and not state.voters else [])):
        after = state._replace(standbys=tuple(each._replace(complete=False) for each in state.standbys))
        after = after.set(node, complete=True) if node else after
        broken = "two nodes acknowledge" if state.leader in STANDBYS else None
        yield f"old acknowledges a write with {node or 'no standby'}", after._replace(broken=broken)
    if state.leader == OLD:
        yield "old reads /sync", state._replace(knows_sync=True)
        if _is_settled(state):
            yield (
                "old stops, and its lease expires",
                _set_leader(state, None)._replace(writable=False, knows_sync=False),
            )
    if state.knows_sync:
        for voters in map(frozenset, ("", "a", "b", "ab")):
            if voters != state.voters and (not voters or any(state.of(node).complete for node in voters)):
                yield f"old names the voters {sorted(voters)}", _changed(state, SYNC)._replace(voters=voters)
    if not state.leader:
        yield "old takes the key back", _set_leader(state, OLD)._replace(writable=True)


def _node(state: State, node: str, rules: Rules) -> Moves:
    own = state.of(node)
    vote = own.vote and own.vote._replace(boot=EARLIER_BOOT)
    requests = {
        each._replace(vote=each.vote._replace(boot=EARLIER_BOOT)) if each.node == node and each.vote else each
        for each in state.requests
    }
    rebooted = state.set(node, vote=vote, blocked=False, running=False, race=None)
    yield f"{node} reboots", rebooted._replace(requests=frozenset(requests))
    if not own.running:
        if rules.may_start(own.vote, THIS_BOOT):
            after = _changed(state, VOTES + node) if rules.start_rewrites_vote and not own.vote else state
            yield f"{node} starts", after.set(node, running=True)
    elif state.leader in STANDBYS:
        yield f"{node} is on the new timeline", state.set(node, timeline=2, race=None)
    elif not own.race:
        if not state.leader and state.voters:
            yield f"{node} sees no leader", state.set(node, race="begun")
    else:
        yield f"{node} gives up the election", state.set(node, race=None)
        if (
            own.race == "begun"
            and state.voters
            and (own.complete or not any(state.of(v).complete for v in state.voters))
        ):
            yield f"{node} finds no voter ahead", state.set(node, race="won")
        if own.race == "won" and not state.leader:
            after = _set_leader(state, node)
            after = after._replace(standbys=tuple(each._replace(race=None, complete=True) for each in after.standbys))
            yield f"{node} is elected", after._replace(broken=None if own.complete else "an acknowledged write is lost")


def _watcher(state: State, node: str, decisions: Callable[..., set[Step]]) -> Moves:
    keys = state.leader, state.voters, tuple(each.vote for each in state.standbys), state.of(node).timeline
    for step in decisions(node, keys, _is_settled(state)):
        # A key that is absent may be created and deleted unnoticed.
        unchanged = step.unchanged if state.leader else step.unchanged - {LEADER}
        vote = Vote(step.term, THIS_BOOT) if step.kind == "cut" else None
        request = Request(None if step.kind == "end" else node, step.kind, unchanged, vote)
        after = state.set(node, blocked=step.term.leader == OLD) if step.kind == "cut" else state
        # Of the requests that write one key, at most one succeeds: it is enough to keep that one, whichever it is.
        others = frozenset(each for each in state.requests if each.node != request.node)
        yield f"{node} decides to {step.kind}", after._replace(requests=others | {request})


def _decisions(rules, node, keys, settled) -> set[Step]:
    """The steps that a watcher may take, whatever its probe and its clock say, and whatever it remembers."""
    leader, voters, stored, timeline = keys
    found = {name: vote for name, vote in zip(STANDBYS, stored, strict=True) if vote}
    revision = {None: 0, OLD: CURRENT.revision}.get(leader, 3)

    def steps(voters: frozenset[str]) -> set[Step]:
        terms, cuts = {None, CURRENT if leader == OLD else None}, (None, "unknown", CURRENT, FORMER, PREDECESSOR)
        views = [View(leader, revision, term, voters, found, {node: timeline}) for term in terms]
        hosts = [Host(node, THIS_BOOT, *facts) for facts in product(cuts, (False, True), {False, settled})]
        return {step for view, host in product(views, hosts) if (step := rules.decide(view, host))}

    # A cut may come long after its decision, when the node is no voter any more.
    return steps(voters) | {step for step in steps(frozenset(STANDBYS)) if step.kind == "cut"}


def _arrive(state: State, request: Request, rules: Rules) -> State:
    state, node = state._replace(requests=state.requests - {request}), request.node
    if request.kind == "end":
        state = _set_leader(state, None) if state.leader == OLD else state
        return _changed(state, SYNC)._replace(knows_sync=False) if rules.rewrites_sync else state
    state = _changed(state, VOTES + node).set(node, vote=request.vote)
    return state.set(node, blocked=False) if request.kind == "lift" else state  # at the earliest moment


def _changed(state: State, key: str) -> State:
    """A key has a new revision: the transactions that it guards will fail."""
    return state._replace(requests=frozenset(each for each in state.requests if key not in each.unchanged))


def _set_leader(state: State, leader: str | None) -> State:
    def aged(each):
        return each._replace(vote=each.vote._replace(term=FORMER)) if each.vote and each.vote.term == CURRENT else each

    state = _changed(state, LEADER)
    return state._replace(
        leader=leader, standbys=tuple(map(aged, state.standbys)), requests=frozenset(map(aged, state.requests))
    )


def _can_stream(standby: Standby) -> bool:
    return standby.running and not standby.blocked and standby.timeline == 1


def _is_settled(state: State) -> bool:
    """Whether the leader key may be a lease old: the election before it is over."""
    return not any(each.race for each in state.standbys)
