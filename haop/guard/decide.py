"""The guard's decision: a pure function of its observations and of the time.

Invariants, checked by `decide` itself for every decision that it makes:

    1. No action in maintenance: while a command holds the guard or it is paused, the only decision is to kill a process
       that serves the data of a fenced node. A pause does not prevent that; a hold does. A node that a command has
       claimed is neither started nor promoted.
    2. Never on one missed probe: a node is fenced only if the runtime reports that it has exited, or that all its
       processes have been stopped for some time, or if it has missed MISSES probes in a row over at least HANG_SECONDS
       in which the guard itself was running, or has refused as many new connections, or has crashed CRASHES times
       within a minute. Silence counts only if a second route, which needs no port of the host, has failed too.
    3. Never without a candidate: a failover needs a standby that answers now. `candidate_verified` says that this
       standby streamed until the primary failed; else it may be promoted only if it has all acknowledged writes.
    4. One thing at a time: there is at most one decision, and a failover comes first, except for invariant 1.
    5. A fenced node is never taken for the primary, whatever it answers.

Two guarantees come from elsewhere: the engine fences and verifies before it promotes, and a lock allows one guard.

No guard relies on what an earlier one knew about the primary. A new guard takes the node that answers as primary, else
the one unfenced node with a primary's data. If all such nodes are fenced, or there is none, it fails over.
"""

from dataclasses import dataclass
from typing import ClassVar

from haop.guard.observations import CRASH_LOOP_SECONDS, Miss, Node, View
from haop.model.server import Role
from haop.model.service import State
from haop.model.status import NoAnswer
from haop.system.clock import scaled

MISSES = 3
HANG_SECONDS = 1.6
# A longer crash recovery is slower than a failover.
STARTING_SECONDS = 5.0
REFUSING_SECONDS = 3.0
CRASHES = 3
# The second route is asked after so much silence: not at a kill, whose failover needs the CPU.
_SUSPECT_SECONDS = 0.9
# How long a guard waits for a primary that has never answered it: the machine may just have booted.
UNKNOWN_SECONDS = 20.0
# A candidate answers now, and streamed until the last sign of life of the primary.
_ANSWERS_SECONDS = 2.0
_STREAMED_SECONDS = 4.0
# A standby that answers and does not stream may be about to connect.
_IDLE_SECONDS = 5.0
# By then a primary has flushed the WAL that it had only in memory: its background writer runs every 15 seconds.
_STUCK_SECONDS = 20.0
# The runtime may restart a node by itself.
_RESTART_SECONDS = 1.0
_RESTART_ATTEMPTS = 2
_PROMOTION_ATTEMPTS = 2
_MAX_BACKOFF_SECONDS = 60.0
# Older failed attempts no longer count.
_ATTEMPT_WINDOW_SECONDS = 600.0


@dataclass(frozen=True, slots=True)
class FailOver:
    """Fence every node that could be primary, salvage WAL, promote the most advanced standby."""

    what: ClassVar[str] = "failover"  # the action's name in the audit trail, as in the other decisions
    old: str | None  # the failed primary; None: it is fenced already, or has no data
    why: str
    candidate_verified: bool  # a standby streamed until the failure; else no loss is accepted, even with async


@dataclass(frozen=True, slots=True)
class Repair:
    """Start a node: in its former role if there is no other primary, else as a standby."""

    what: ClassVar[str] = "repair"
    node: str
    why: str


@dataclass(frozen=True, slots=True)
class CleanUp:
    """Clean up this primary after a promotion, and repoint standbys that follow another node."""

    what: ClassVar[str] = "tidy"
    primary: str
    timeline: int


@dataclass(frozen=True, slots=True)
class Reinstate:
    """The primary is fenced and no standby can be promoted: reinstate it, if there is certainly no other primary."""

    what: ClassVar[str] = "reinstate"
    why: str


@dataclass(frozen=True, slots=True)
class KillIntruder:
    """Kill the process or container that serves the data of a fenced node."""

    what: ClassVar[str] = "kill intruder"

    node: str
    why: str


type Decision = KillIntruder | FailOver | Repair | CleanUp | Reinstate


def decide(view: View, now: float) -> Decision | None:
    """Return the guard's next action for this view of the cluster, or None."""
    for node in view.nodes.values():
        if node.inspection and node.inspection.intruder:
            return KillIntruder(node.name, f"fenced, but {node.inspection.intruder} serves its data")
    if view.busy:
        return None
    primary = primary_of(view)
    decision = _without_primary(view, now) if primary is None else _with_primary(view, primary, now)
    if isinstance(decision, FailOver):
        _require_evidence(view, decision, now)
    return decision


def primary_of(view: View) -> Node | None:
    """Return the unfenced node that last answered as primary; if there are two, the one on the higher timeline."""
    known = [node for node in view.nodes.values() if node.role is Role.PRIMARY and not node.fenced]
    if possible := _possible_primaries(view):  # a node that has lost its data gives way to one that has taken over
        known = [node for node in known if node.name in possible or not node.down]
    # The timeline only selects the node to watch; the engine promotes nothing while another primary answers.
    return max(known, key=lambda node: (node.timeline, node.answered), default=None)


def failure(view: View, node: Node, now: float) -> str | None:
    """Return why a primary that has answered before must be replaced; None if it need not be."""
    if node.down:
        return _exit_reason(node)
    if len([at for at in node.crashes if now - at <= CRASH_LOOP_SECONDS]) >= CRASHES:
        return f"crashed {CRASHES} times within a minute"
    silent = now - max(node.alive_at, view.watched_since)
    misses = [miss for miss in node.misses if miss.at >= view.watched_since]
    if stopped := next((miss for miss in misses if miss.kind is NoAnswer.STOPPED), None):
        return stopped.why
    is_silent = len(misses) >= MISSES and silent >= (STARTING_SECONDS if _starting(node) else HANG_SECONDS)
    if is_silent and _is_confirmed(view, node, misses[-1], since=node.alive_at):
        return f"no answer for {silent:.1f} s, {len(misses)} probes missed ({misses[-1].why})"
    refusals = [miss for miss in node.refusals if miss.at >= view.watched_since]
    refuses = len(refusals) >= MISSES and refusals[-1].at - refusals[0].at >= REFUSING_SECONDS and not _starting(node)
    if refuses and _is_confirmed(view, node, refusals[-1], since=refusals[0].at):
        return f"refuses new connections: {refusals[-1].why}"
    return None


def suspects(view: View, now: float) -> list[str]:
    """Return the running primaries to ask by the second route, because the guard's own has failed."""
    if not view.has_second_route or view.busy:
        return []
    primary, found = primary_of(view), []
    names = [primary.name] if primary else _possible_primaries(view)
    for name in names:
        node = view.nodes[name]
        is_silent = node.misses and node.misses[-1].kind.may_be_route and now - node.alive_at >= _SUSPECT_SECONDS
        if not node.down and (is_silent or (node.refusals and node.refusals[-1].kind.may_be_route)):
            found.append(name)
    return found


def _is_confirmed(view: View, node: Node, last: Miss, *, since: float) -> bool:
    """Return whether the server is at fault, and not the guard's way to it."""
    if not (view.has_second_route and last.kind.may_be_route):
        return True
    return node.second_route_failed > max(since, view.watched_since)


def _exit_reason(node: Node) -> str:
    """Return the runtime's latest exit reason.

    An inspection may precede the exit event, and learn the reason after it.
    """
    if node.inspection and node.inspection.exit_reason and (node.exit is None or node.inspection.at > node.exit.at):
        return node.inspection.exit_reason
    return node.exit.how if node.exit else "not running"


def candidates(view: View, primary: Node | None, now: float) -> tuple[list[Node], list[Node]]:
    """Return the standbys that answer, and the subset that streamed from `primary` until its last answer."""
    answering = [
        node
        for node in view.nodes.values()
        if node.role is Role.STANDBY and not (node.down or node.is_claimed) and now - node.answered <= _ANSWERS_SECONDS
    ]
    if primary is None:
        return answering, []
    since = primary.answered - _STREAMED_SECONDS
    streamed = [node for node in answering if node.source == primary.name and node.streamed >= since]
    # While the primary's port is blocked, only a standby can say that it receives.
    return answering, [node for node in streamed if node.received >= primary.blocked - _STREAMED_SECONDS]


def _with_primary(view: View, primary: Node, now: float) -> Decision | None:
    """Return the next action for a known primary, whether it is healthy or has just failed."""
    if why := failure(view, primary, now):
        return _replace_primary(view, primary, why, now)
    if now - primary.answered > _ANSWERS_SECONDS:
        return None  # its answer is late: wait
    if view.cleaned_up != (primary.name, primary.timeline) and not _in_backoff(view.cleanup_attempts, now):
        return CleanUp(primary.name, primary.timeline)
    return _restore_standbys(view, primary, now)


def _replace_primary(view: View, primary: Node, why: str, now: float) -> Decision | None:
    """Promote a standby that streamed; else restart the primary; else promote one that salvage can complete."""
    answering, streamed = candidates(view, primary, now)
    if streamed:
        return _failover(view, primary, why, now, candidate_verified=True)
    exists = primary.inspection is None or primary.inspection.state is not State.ABSENT
    if primary.down and exists and not (answering and len(_recent(primary.attempts, now)) >= _RESTART_ATTEMPTS):
        return _repair(primary, f"{why}; no streaming standby to promote", now)
    if answering and (primary.down or now - primary.answered > UNKNOWN_SECONDS):
        return _failover(view, primary, why, now, candidate_verified=False)
    return _start_standby(view, now, other_than=primary)


def _without_primary(view: View, now: float) -> Decision | None:
    """Return the next action if no unfenced node has answered as primary since this guard started."""
    inspections = [node.inspection for node in view.nodes.values() if node.inspection]
    possible_primaries = _possible_primaries(view)
    if len(inspections) < len(view.nodes) or len(possible_primaries) > 1:
        return None  # some nodes are not inspected yet, or several have primary data and the newest is unknown
    if possible_primaries:
        return _start_primary(view, view.nodes[possible_primaries[0]], now)
    return _complete_failover(
        view, [view.nodes[inspection.node] for inspection in inspections if inspection.fenced], now
    )


def _possible_primaries(view: View) -> list[str]:
    inspections = (node.inspection for node in view.nodes.values() if node.inspection)
    return [each.node for each in inspections if each.has_primary_data and not each.fenced and not each.rejoining]


def _complete_failover(view: View, fenced: list[Node], now: float) -> Decision | None:
    """Decide to complete a failover whose former primary is fenced; if that fails, to reinstate the primary."""
    names = ", ".join(node.name for node in fenced)
    # A node that waits for a primary to follow is no reason to leave the former primary fenced.
    dead = any(node.inspection and node.inspection.has_primary_data for node in fenced) and all(
        node.down or (node.inspection and node.inspection.rejoining) for node in fenced
    )
    dead = dead and not any(node.is_claimed for node in fenced)
    if fenced and candidates(view, None, now)[0]:
        failures = len(_recent(view.failures, now))
        if dead and failures % (_PROMOTION_ATTEMPTS + 1) == _PROMOTION_ATTEMPTS and not _in_backoff(view.failures, now):
            return Reinstate(f"{names} is fenced, and no standby could be promoted")
        why = f"no primary: {names} is fenced"
        return _failover(view, None, why, now, candidate_verified=view.candidate_verified)
    if decision := _start_standby(view, now):
        return decision
    if candidates(view, None, now)[0] and now - max(view.began, view.watched_since) > UNKNOWN_SECONDS:
        return _failover(view, None, "no primary: no node has the data of one", now, candidate_verified=False)
    quiet = now - max(view.began, view.watched_since, *(node.answered for node in view.nodes.values()))
    if dead and quiet > UNKNOWN_SECONDS and not _in_backoff(view.failures, now):
        return Reinstate(f"{names} is fenced, and no standby has answered for {quiet:.0f} s")
    return None


def _start_primary(view: View, primary: Node, now: float) -> Decision | None:
    """Return the next action if only this node has primary data, and it has not answered yet."""
    answering, _ = candidates(view, None, now)
    if primary.down:
        if answering and len(_recent(primary.attempts, now)) >= _RESTART_ATTEMPTS:
            return _failover(view, primary, "does not start", now, candidate_verified=False)
        return _repair(primary, "not running, and there is no primary", now)
    silent = now - max(view.began, view.watched_since)
    is_silent = len(primary.misses) >= MISSES and silent > UNKNOWN_SECONDS and not _starting(primary)
    if answering and is_silent and _is_confirmed(view, primary, primary.misses[-1], since=primary.alive_at):
        why = f"no answer for {silent:.0f} s ({primary.misses[-1].why})"
        return _failover(view, primary, why, now, candidate_verified=False)
    return _start_standby(view, now, other_than=primary)


def _restore_standbys(view: View, primary: Node, now: float) -> Decision | None:
    """Repair the first node that does not stream from the healthy primary."""
    for node in view.nodes.values():
        if node is primary or (node.inspection and node.inspection.rejoining and not node.down):
            continue
        if node.down:
            if decision := _repair(node, _exit_reason(node), now):
                return decision
        elif node.role is Role.STANDBY and now - node.answered <= _ANSWERS_SECONDS:
            idle = now - max(node.streamed, node.returned, view.watched_since, view.began)
            if idle > _IDLE_SECONDS and (decision := _repair(node, f"not streaming for {idle:.0f} s", now)):
                return decision
        elif _is_stuck(node, primary, now) and (decision := _repair(node, _why_stuck(node), now)):
            return decision
    return None


def _is_stuck(node: Node, primary: Node, now: float) -> bool:
    """Return whether a running node refuses connections and awaits WAL that its upstream has lost or may not send."""
    inspection, silent = node.inspection, now - node.answered
    if inspection is None or inspection.at <= node.answered or silent <= _IDLE_SECONDS:
        return False
    wal_is_lost = node.lost_wal_since is not None and now - node.lost_wal_since > _STUCK_SECONDS
    return wal_is_lost or inspection.follows not in {None, primary.name}


def _why_stuck(node: Node) -> str:
    inspection = node.inspection
    if inspection and inspection.waits_for_lost_wal:
        return f"refuses connections, and waits for WAL that {inspection.follows} has lost"
    return f"refuses connections, and follows {inspection.follows if inspection else None}, which is not the primary"


def _start_standby(view: View, now: float, other_than: Node | None = None) -> Repair | None:
    """Start a standby that is stopped, or that waits for a primary to rejoin: it may have the last writes."""
    is_primary_gone = other_than is None or other_than.down
    for node in view.nodes.values():
        if node is other_than or not node.inspection or not node.inspection.has_standby_data:
            continue
        waits = is_primary_gone and node.inspection.rejoining and now - node.answered > _ANSWERS_SECONDS
        if (node.down or waits) and (decision := _repair(node, "does not answer, and there is no primary", now)):
            return decision
    return None


def _failover(view: View, old: Node | None, why: str, now: float, *, candidate_verified: bool) -> Decision | None:
    """Return a failover.

    After a failed one, start the other standbys, and try again when one is back or after a backoff.
    """
    if _in_backoff(view.failures, now) and all(node.returned <= view.failures[-1] for node in view.nodes.values()):
        return _start_standby(view, now, other_than=old)
    return FailOver(old.name if old else None, why, candidate_verified)


def _repair(node: Node, why: str, now: float) -> Repair | None:
    """Return a repair, or None during the backoff or while the runtime may still restart the node itself."""
    if node.is_claimed or _in_backoff(node.attempts, now):
        return None
    fenced = node.inspection is not None and node.inspection.fenced
    if node.exit and not fenced and now - node.exit.at < _RESTART_SECONDS:
        return None
    if node.inspection is None or (node.exit and node.inspection.at < node.exit.at):
        return None
    return Repair(node.name, why)


def _recent(attempts: tuple[float, ...], now: float) -> list[float]:
    return [at for at in attempts if now - at < _ATTEMPT_WINDOW_SECONDS]


def _in_backoff(attempts: tuple[float, ...], now: float) -> bool:
    recent = _recent(attempts, now)
    return bool(recent) and now - recent[-1] < scaled(_backoff(len(recent)))


def _backoff(failures: int) -> float:
    """Return the backoff in seconds after `failures` failed attempts.

    >>> [_backoff(failures) for failures in (1, 2, 3, 20)]
    [2.0, 4.0, 8.0, 60.0]
    """
    return float(min(2.0**failures, _MAX_BACKOFF_SECONDS))


def _starting(node: Node) -> bool:
    return bool(node.misses) and node.misses[-1].kind is NoAnswer.STARTING


def _require_evidence(view: View, decision: FailOver, now: float) -> None:
    """Check the invariants of the module's docstring. A violation is a bug, and no node is fenced."""
    answering, _ = candidates(view, None, now)
    if view.busy or not answering:
        raise AssertionError(f"failover {'during maintenance' if view.busy else 'without a candidate'}: {decision}")
    if decision.old is None:
        return
    node = view.nodes[decision.old]
    probes = max(len(node.misses), len(node.refusals), len(node.crashes))
    stopped = any(miss.kind is NoAnswer.STOPPED for miss in node.misses)
    if not node.down and not stopped and probes < MISSES:
        raise AssertionError(f"failover after only {probes} missed probes: {decision}")
