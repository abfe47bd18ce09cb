"""The standby for a switchover. Patroni knows some seconds later than the servers that one is ready."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from haop.engines.base import Switch
from haop.engines.choosing import choose
from haop.engines.patroni.control import PatroniNodes
from haop.errors import ConnectionFailed, DeadlineExceeded, NoPrimary
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.system.waiting import wait_until

_READY_SECONDS = 20.0  # a start of Patroni and of its server, and two of its loops


def await_one(nodes: PatroniNodes, to: str | None) -> Switch:
    """Choose `to`, or the best standby that is ready; wait some seconds for standbys that are about to be.

    Raises:
        NoPrimary: there is no primary, or Patroni would not promote the standby.
        Refused: no standby is streaming, or `to` is not.
    """

    def settled() -> tuple[ClusterStatus, set[str]] | None:
        status, found = _look(nodes)
        if not is_worth_waiting(status, found, to):
            return status, found
        for node in status.reachable:
            nodes.look_now(node.name)
        return None

    try:
        status, found = wait_until(settled, deadline=_READY_SECONDS, pause=0.2, waiting_for="a standby to be ready")
    except DeadlineExceeded:
        status, found = _look(nodes)
    plan = choose(status, to, found)
    if plan.new not in found:
        problem = f"switchover not started: Patroni would not promote {plan.new}"
        raise NoPrimary(problem, hint=f"see why: haop status, then haop logs --node {plan.old}")
    return plan


def ready(status: ClusterStatus, members: Iterable[Mapping[str, Any]], *, sync: bool) -> set[str]:
    """The standbys that stream and that Patroni would promote; `members` are those of its answer to `/cluster`."""
    roles = {"sync_standby", "quorum_standby"} if sync else {"replica"}
    accepted = {
        each["name"] for each in members if each["role"] in roles and not each.get("tags", {}).get("nofailover")
    }
    return {node.name for node in status.standbys if node.name in accepted and status.streams(node.name)}


def is_worth_waiting(status: ClusterStatus, found: set[str], to: str | None) -> bool:
    """Whether a standby runs and may stream soon, or the wanted one streams and is not among the ready ones yet."""
    if not status.primary or to == status.primary.name:
        return False
    running = {node.name for node in status.nodes if node.service.state is State.RUNNING} - {status.primary.name}
    able = {name for name in running if not status.replay_hold(name) and not status.lacks_wal(name)}
    wanted = able & {to} if to else able
    return bool(wanted) and not (wanted & found and all(map(status.streams, able)))


def _look(nodes: PatroniNodes) -> tuple[ClusterStatus, set[str]]:
    status, members = nodes.observe(), list[Mapping[str, Any]]()
    if status.primary:
        with suppress(ConnectionFailed):
            answer = nodes.ask(status.primary.name, "/cluster")
            members = answer.body["members"] if answer.accepted else []
    return status, ready(status, members, sync=nodes.sync)
