"""Chooses the state to which the application returns: a moment of the database, and the snapshots that fit it."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from haop.backup import choice, commands
from haop.backup.changes import listing
from haop.backup.choice import Target
from haop.backup.files.choice import moment as shown_time
from haop.backup.files.choice import time_without_database
from haop.backup.files.manifest import Manifest
from haop.backup.files.protocol import DEPLOYED, NAME, Snapshot
from haop.core.cluster import Cluster
from haop.errors import Refused
from haop.model.hint import Hint
from haop.restore.deployment import overview
from haop.restore.deployment.application import Application
from haop.restore.deployment.commits import MIGRATION_SECONDS
from haop.restore.deployment.history import History, Step
from haop.restore.deployment.moment import JUST_BEFORE, OWN_MIGRATION_SECONDS, Moment
from haop.restore.deployment.overview import Deployment
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator

_CHECKOUT_SECONDS = 3600  # Mounted code that has changed so shortly before a deployment is a part of it.
LIST = "to list the deployments: haop backup deployments"


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """The snapshots from which the files come; `CompareVersion` explains the fields."""

    data: Snapshot
    code: Snapshot
    folder: Snapshot
    until: float
    checkout_since: float
    checkout_until: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Destination:
    """An earlier state of the whole application."""

    title: str
    target: Target  # of the database
    at: float  # the time of that target
    sources: Sources
    manifest: Manifest  # of `sources.data`
    deployment: Deployment | None  # the first one after it, unless a return came first
    is_way_back: bool = False  # It is the state from before an earlier return.


def before_last(application: Application, history: History, operator: Operator) -> Destination | None:
    """Return the state before the last deployment; None if that is taken back. Asks if the moment is in doubt."""
    following, is_returned = None, False
    for step in history.steps():
        if step.is_deployment:
            break
        following, is_returned = step, is_returned or step.is_return
    else:
        raise Refused(
            "the snapshots show no deployment: no service has got another image or other settings",
            hint=Hint("for a restore point: --to-name NAME; for only the database: haop restore cluster", "restore"),
        )
    if is_returned and history.returns.periods and history.present.version != step.after.version:
        return None
    history.pause()
    deployment = overview.examine(application, step, following, operator)
    moment = _chosen(deployment, operator)
    title = f"{shown_time(moment.at)}, {moment.reason}"
    target = Target(time=datetime.fromtimestamp(moment.at, UTC))
    return _within(history, step, deployment, target=target, at=moment.at, title=title)


def at_target(application: Application, history: History, target: Target, operator: Operator) -> Destination:
    """Return the state at a target. Between a deployment's start and its migration, that has the earlier version."""
    history.pause()
    if application.cluster:
        at, title = _time_and_title(application.cluster, target, operator)
    else:
        at = time_without_database(history.snapshots, target)
        title = shown_time(at)
    own = [snapshot for snapshot in history.snapshots if target.name and snapshot.tags.get(NAME) == target.name]
    if own and target.name in history.returns.points:
        return _exactly(own, target, at, title, history, is_way_back=True)
    later, last = list[Step](), None  # the steps after the target, the first one last; and the one before it
    for step in history.steps():
        if step.created_at <= at:
            last = step
            break
        later.append(step)
    history.pause()
    following = later.pop() if later else None
    if last and last.is_deployment and not own and at < last.created_at + MIGRATION_SECONDS:
        deployment = overview.examine(application, last, following, operator)
        if precedes_migration(at, deployment.timing.started_at, deployment.migrated_at, is_last=not following):
            return _within(history, last, deployment, target=target, at=at, title=title)
    if following:
        examined = (
            overview.examine(application, following, later[-1] if later else None, operator)
            if following.is_deployment
            else None
        )
        return _within(history, following, examined, target=target, at=at, title=title)
    if own:  # The application may have been deployed by changing mounted code.
        return _exactly(own[-1:], target, at, title, history, is_way_back=False)
    hint = Hint(f"{LIST}; to take back only the database: haop restore cluster", "restore")
    raise Refused(f"no deployment follows {title}", hint=hint)


def precedes_migration(at: float, started_at: float, migrated_at: float | None, *, is_last: bool) -> bool:
    """Return whether a version had not migrated yet at a time. A late migration may be that of the next one. Pure."""
    is_own = migrated_at and (is_last or migrated_at < started_at + OWN_MIGRATION_SECONDS)
    return at <= started_at + JUST_BEFORE or bool(is_own and migrated_at and at < migrated_at)


def sources_of(
    run: Sequence[Snapshot], until: float, deployed_at: float, own: Snapshot | None = None
) -> Sources | None:
    """Choose among the snapshots of a version, for files as of `until`; None if all are later. Pure.

    Only the snapshot that follows the creation of the containers is sure to have no checkout of the next version.
    """
    complete = [snapshot for snapshot in run if snapshot.ended <= until or snapshot == own]
    if not complete:
        return None
    folder = next((snapshot for snapshot in reversed(complete) if DEPLOYED in snapshot.tags), complete[0])
    since = max(deployed_at - _CHECKOUT_SECONDS, folder.began)
    before_checkout = (snapshot for snapshot in complete if snapshot.ended <= since)
    code = max((folder, *before_checkout), key=lambda snapshot: snapshot.began)
    return Sources(
        data=complete[-1], code=code, folder=folder, until=until, checkout_since=since, checkout_until=deployed_at + 1
    )


def _within(
    history: History, step: Step, deployment: Deployment | None, *, target: Target, at: float, title: str
) -> Destination:
    """Return the state at a target, with the version that the step has ended."""
    named = (snapshot for snapshot in step.earlier if target.name and snapshot.tags.get(NAME) == target.name)
    own = max(named, key=lambda snapshot: snapshot.began, default=None)
    # A one-off container may convert uploads before its first commit.
    until = min(at, deployment.timing.first_at) if deployment else at
    deployed_at = deployment.timing.started_at if deployment else step.created_at
    if not (sources := sources_of(step.earlier, until, deployed_at, own)):
        first = step.earlier[0].ended
        hint = f"its first snapshot ended at {shown_time(first)}: " + overview.command(math.ceil(first))
        raise Refused(f"no snapshot has the application of {title}", hint=hint)
    manifest = history.manifest(sources.data)
    # The owner may have stopped a service for its update, before the last snapshot.
    manifest = replace(manifest, running=tuple(sorted({*manifest.running, *step.services})))
    return Destination(title=title, target=target, at=at, sources=sources, manifest=manifest, deployment=deployment)


def _exactly(
    own: Sequence[Snapshot], target: Target, at: float, title: str, history: History, *, is_way_back: bool
) -> Destination:
    """Return the state of a restore point.

    A return moves its point behind its snapshot. It has left the files that were written in between, so those stay.
    """
    last = own[-1]
    until = max(last.began, at)
    running = {service for snapshot in own for service in history.manifest(snapshot).running}
    return Destination(
        title=title,
        target=target,
        at=at,
        sources=Sources(data=last, code=last, folder=last, until=until, checkout_since=until, checkout_until=2**53),
        manifest=replace(history.manifest(last), running=tuple(sorted(running))),
        deployment=None,
        is_way_back=is_way_back,
    )


def _chosen(deployment: Deployment, operator: Operator) -> Moment:
    """Return the only moment, or the one that the operator chooses."""
    moments = deployment.moments
    if len(moments) == 1:
        return moments[0]
    operator.announce(f"haop cannot tell where {deployment.title} began to write:")
    for number, moment in enumerate(moments, start=1):
        operator.tell([f"{number}. {shown_time(moment.at)}, {moment.reason}", f"   {overview.command(moment.at)}"])
    hint = "run the command of the right moment; to see the changes: haop backup changes"
    if operator.assumes_yes or not operator.can_answer:
        raise Refused("the moment before the deployment is in doubt", hint=hint)
    numbers = {str(number): moment for number, moment in enumerate(moments, start=1)}
    if not (chosen := numbers.get(operator.prompt("Back to which moment?"))):
        raise Refused("that is none of these numbers", hint=hint)
    return chosen


def _time_and_title(cluster: Cluster, target: Target, operator: Operator) -> tuple[float, str]:
    backups = commands.contents(cluster)
    title = choice.find_route(backups, target, SYSTEM_CLOCK.now()).title
    if target.time:
        return target.time.timestamp(), title
    if target.before:
        with listing.between(cluster, target.before, target.before, operator) as commits:
            return next(commits).time.timestamp() - JUST_BEFORE, title
    points = [point.at for point in backups.points if point.name == target.name]
    time = (points or [backup.ended for backup in backups.backups if backup.id == target.name])[-1]
    return time.timestamp(), title
