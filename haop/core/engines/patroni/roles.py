"""A switchover through Patroni. It waits for the effect, not for Patroni's reply."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any

from haop.core.engines.base import REJOIN_SECONDS, EventCallback, Switch
from haop.core.engines.nodes import choose
from haop.core.engines.patroni import reported_loss
from haop.core.engines.patroni.control import NoCandidate, PatroniNodes
from haop.core.project.audit import audited
from haop.errors import ConnectionFailed, DeadlineExceeded, NoPrimary
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.waiting import wait_until

_MOVE_SECONDS = 90.0

_READY_SECONDS = 20.0  # the start of Patroni and of its server, and two HA loops


class Switchover:
    """Patroni stops the primary, waits until the standby has all of its WAL, and promotes it."""

    def __init__(self, nodes: PatroniNodes, to: str | None) -> None:
        self._nodes = nodes
        self._to = to

    @cached_property
    def plan(self) -> Switch:
        return _await_candidate(self._nodes, self._to)

    def run(self, progress: Progress, note: EventCallback) -> tuple[str, ...]:
        """Request the switchover; wait until the new primary accepts writes and the old one streams from it."""
        nodes, plan = self._nodes, self.plan
        before = nodes.observe()
        following = frozenset(node.name for node in before.standbys if before.streams(node.name)) - {plan.new} | {
            plan.old
        }
        with audited(nodes.project, "switchover", node=plan.new) as outcome:
            outcome.detail = str(plan)
            with progress.step(f"Patroni moves the primary from {plan.old} to {plan.new}"):
                note("stopping", plan.old)
                request_switchover(nodes, plan)
                await_primary(nodes, plan.new)
                note("promoted", plan.new)
                reported_loss.forget_primary(nodes, plan.old)
            with progress.step(f"{plan.old} follows {plan.new}"):
                return nodes.await_streaming(following, REJOIN_SECONDS, hurry=True).held_standbys


def request_switchover(nodes: PatroniNodes, plan: Switch) -> None:
    """Ask Patroni for a switchover, and retry while it finds no candidate.

    Patroni gives the candidate's API two seconds, and refuses if that is slow once.

    Raises:
        HaopError: Patroni refuses, with its reason.
    """
    deadline = SYSTEM_CLOCK.monotonic() + _READY_SECONDS
    while True:
        try:
            return nodes.request(plan.old, "/switchover", {"leader": plan.old, "candidate": plan.new})
        except NoCandidate:
            if SYSTEM_CLOCK.monotonic() > deadline:
                raise
        SYSTEM_CLOCK.sleep(0.5)


def await_primary(nodes: PatroniNodes, name: str) -> None:
    """Wait until that node is the only primary.

    Raises:
        DeadlineExceeded: the node was not promoted; Patroni may have refused silently, and its log says why.
    """

    def promoted() -> bool:
        primary = nodes.observe().primary
        return primary is not None and primary.name == name

    wait_until(
        promoted,
        deadline=_MOVE_SECONDS,
        pause=0.05,
        waiting_for=f"{name} to be the primary",
        hint=f"Patroni's reasons: haop logs --node {name}",
        progress=nodes.work_of_all,
    )


def _await_candidate(nodes: PatroniNodes, to: str | None) -> Switch:
    """Choose `to`, or the best standby that is ready; wait some seconds for standbys that are about to be.

    Raises:
        NoPrimary: there is no primary, or Patroni would not promote the standby.
        Refused: no standby is streaming, or `to` is not.
    """

    def settled() -> tuple[ClusterStatus, set[str]] | None:
        status, found = _probe_candidates(nodes)
        if not is_worth_waiting(status, found, to):
            return status, found
        for node in status.reachable:
            nodes.wake_ha_loop(node.name)
        return None

    try:
        status, found = wait_until(settled, deadline=_READY_SECONDS, pause=0.2, waiting_for="a standby to be ready")
    except DeadlineExceeded:
        status, found = _probe_candidates(nodes)
    plan = choose(status, to, found)
    if plan.new not in found:
        problem = f"switchover not started: Patroni would not promote {plan.new}"
        raise NoPrimary(problem, hint=f"see why: haop status, then haop logs --node {plan.old}")
    return plan


def ready(status: ClusterStatus, members: Iterable[Mapping[str, Any]], *, sync: bool) -> set[str]:
    """Return the standbys that stream and that Patroni would promote; `members` come from its `/cluster`."""
    roles = {"sync_standby", "quorum_standby"} if sync else {"replica"}
    accepted = {
        each["name"] for each in members if each["role"] in roles and not each.get("tags", {}).get("nofailover")
    }
    return {node.name for node in status.standbys if node.name in accepted and status.streams(node.name)}


def is_worth_waiting(status: ClusterStatus, found: set[str], to: str | None) -> bool:
    """Return whether a running standby may stream soon, or the wanted standby streams but is not ready yet."""
    if not status.primary or to == status.primary.name:
        return False
    running = {node.name for node in status.nodes if node.service.state is State.RUNNING} - {status.primary.name}
    eligible = {name for name in running if not status.replay_hold(name) and not status.lacks_wal(name)}
    wanted = eligible & {to} if to else eligible
    return bool(wanted) and not (wanted & found and all(map(status.streams, eligible)))


def _probe_candidates(nodes: PatroniNodes) -> tuple[ClusterStatus, set[str]]:
    status, members = nodes.observe(), list[Mapping[str, Any]]()
    if status.primary:
        with suppress(ConnectionFailed):
            answer = nodes.call_api(status.primary.name, "/cluster")
            members = answer.body["members"] if answer.accepted else []
    return status, ready(status, members, sync=nodes.sync)
