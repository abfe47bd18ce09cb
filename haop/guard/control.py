"""`haop guard status`, `pause` and `resume`. Where Patroni fails over, it is paused instead of a guard."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any

from haop.core.cluster import Cluster
from haop.core.engines.base import Distributed
from haop.core.project import Event, guard_hold
from haop.errors import Refused
from haop.guard import boot, cron, process
from haop.model.config import limits
from haop.model.hint import only_up
from haop.model.service import State


@dataclass(frozen=True, slots=True)
class Overview:
    guard: process.GuardProcess | None
    state: Mapping[str, Any]  # what the guard has last seen
    stalled: str | None
    idle_reason: str | None
    events: Sequence[Event]
    starter: str | None  # what starts it at boot
    remedy: str  # the command that gives it a starter


def overview(cluster: Cluster) -> Overview:
    """Return the guard's state and last actions.

    Raises:
        Refused: this deployment has no guard.
    """
    project = cluster.project
    if not cluster.deployment.has_guard:
        raise Refused(limits.GUARD.reason, hint=limits.GUARD.instead)
    guard, idle_reason = process.running_guard(project), guard_hold.idle_reason(project)
    newest = (event for event in project.newest_events() if event.action.startswith("guard"))
    events = [*islice(newest, 5)][::-1]
    state, stalled = (process.status_of(project, guard), process.stalled(project, guard)) if guard else ({}, None)
    cron.verify(project)
    starter, remedy = boot.starter(project), boot.install_command(project)
    if starter == "docker" and cluster.runtime.state("guard").state is not State.RUNNING:
        starter, remedy = None, only_up()  # Docker does not start a container that was stopped
    return Overview(guard, state, stalled, idle_reason, events, starter, remedy)


def pause(cluster: Cluster, seconds: float | None, why: str, duration: str | None) -> str:
    """Pause automatic failover; `duration` is `seconds` as typed. Returns what is paused, and how long."""
    if isinstance(cluster.engine, Distributed):
        cluster.engine.pause(on=True, seconds=seconds)
        end = f"for {duration}" if duration else "until haop guard resume"
        return f"Patroni is paused: no automatic failover {end}"
    try:
        paused = guard_hold.pause(cluster.project, seconds, why)
    except OverflowError as error:
        raise Refused(f"--for {duration} is too long", hint="omit --for to pause until haop guard resume") from error
    return f"paused {paused.summary}"


def resume(cluster: Cluster) -> str:
    """End a pause; returns what has changed."""
    if isinstance(cluster.engine, Distributed):
        cluster.engine.pause(on=False)
        return "Patroni fails over again"
    return "guard resumed" if guard_hold.resume(cluster.project) else "the guard was not paused"
