"""The guard's hooks: `haop up` starts it, `haop down` stops it, `haop status` reports on it."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime

from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.engines.base import Replicating
from haop.core.project import applied, guard_hold
from haop.core.project.placement import PlacementFailed
from haop.core.state.records.configuration import Placement
from haop.errors import HaopError
from haop.guard import application_stack, boot, cron, own_container, process, service
from haop.model.finding import Finding, Severity, advice
from haop.model.hint import Hint, only_up
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.model.text import elapsed
from haop.system import pids
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated

_WITHOUT_WATCH = "no alerts, and no backups after the next restart of the database"
_SYNC_SECONDS = 60.0
_HELD_SECONDS = 30.0  # a switchover or a restart takes a few


class GuardFeature(Feature):
    on_follower = True

    def place(self, cluster: Cluster, placement: Placement, progress: Progress | None) -> Placement:
        guard = cluster.project.spec.guard
        if placement.no_service or not (guard.enabled and guard.service):
            return placement
        return replace(placement, no_service=service.obstacle(cluster, progress))

    def after_new_code(self, cluster: Cluster, progress: Progress) -> None:
        """Replace the container of a running guard, whose image may lack a library of the new code."""
        if cluster.project.spec.guard_is_service and cluster.runtime.state(service.NAME).state is State.RUNNING:
            with tolerated("the guard may not run until haop up"):
                service.replace_outdated(cluster, progress)

    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        """Replace an outdated guard's container, and stop a process from before 0.7.0, which has recorded no digest.

        The update has replaced the files of such a process, so it could fence a primary and then fail.
        """
        if (guard := process.running_guard(cluster.project)) and not (guard.code or guard.is_service):
            with guard_hold.hold(cluster.project):
                process.stop(cluster.project)
        if cluster.project.spec.guard_is_service:
            service.replace_outdated(cluster, NO_PROGRESS)

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """End the pause that `haop down` has set, and start or stop the guard as `haop.toml` says, also at boot.

        Raises:
            NotPlaced: the guard does not start as a service.
        """
        project = cluster.project
        guard_hold.resume_after_stop(project)
        application_stack.forget(project)
        cron.verify(project)
        if cluster.deployment.has_service_network:
            service.remove_unwanted(cluster)
        if project.spec.guard_is_service:
            own_container.note_in_effect(project, applied.version(project))
        guard = process.running_guard(project)
        is_process = cluster.guarded and not project.spec.guard_is_service
        is_working = guard is not None and process.works(project, guard)
        if cluster.guarded != is_working or not process.is_current(project, guard):
            with progress.step("start the guard" if cluster.guarded else "stop the guard"), guard_hold.hold(project):
                _start_or_stop(cluster)
            # It may have set synchronous standbys by the former haop.toml.
            if guard and not project.spec.follows and isinstance(cluster.engine, Replicating):
                cluster.engine.await_streaming(frozenset(), _SYNC_SECONDS)
        if is_process:
            boot.provide(project, progress)
            if not process.running_guard(project):  # It was stopped for a unit that has failed.
                process.ensure(project)
        else:
            boot.retire(project, progress, keeps_edits=True)

    def before_down(self, cluster: Cluster, progress: Progress, *, volumes: bool) -> None:
        boot.retire(cluster.project, progress, keeps_edits=not volumes)

    def warnings(self, cluster: Cluster) -> Iterator[Finding]:
        return _not_a_service(cluster)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Report the findings about automatic failover, if haop.toml enables the guard."""
        if not cluster.guarded:
            return
        yield from _held(cluster) if cluster.deployment.manages_nodes else ()
        if not any(status.reachable):
            if not guard_hold.down_since(cluster.project):
                yield from _paused(cluster)  # that is why the nodes are not started again
            return
        yield from _not_a_service(cluster)
        if not boot.starter(cluster.project):
            yield advice(
                code="guard-not-installed",
                message="the guard will not survive a reboot",
                hint=f"to start it at boot: {boot.install_command(cluster.project)}",
            )
        if (guard := process.running_guard(cluster.project)) is None:
            lacks = "no automatic failover" if cluster.deployment.manages_nodes else _WITHOUT_WATCH
            yield Finding(
                code="guard-absent",
                severity=Severity.WARNING,
                message=f"guard not running: {lacks}",
                hint=only_up("start it"),
            )
            return
        if problem := process.runtime_problem(cluster.project, guard):
            yield Finding(
                code="guard-no-runtime",
                severity=Severity.ERROR,
                message=f"the guard cannot fence or start nodes, so it cannot fail over: {problem}",
                hint=Hint(
                    f"start Docker if it is stopped; else replace the guard: haop up; its log: {service.LOG_HINT}", "up"
                )
                if guard.is_service
                else Hint(
                    "restart it with this shell's environment: haop up; "
                    "under systemd: haop guard uninstall, then haop guard install",
                    "up",
                ),
            )
        if process.runs_older_code(guard):
            yield Finding(
                code="guard-outdated",
                severity=Severity.INFO,
                message=f"the guard runs older code than this command (process {guard.pid}, since {guard.since})",
                hint=only_up("restart it") + ("" if guard.is_service else "; under systemd: haop guard install"),
            )
        elif not (guard.copy or guard.is_service):
            yield advice(
                code="guard-without-copy",
                message="the guard has no copy of haop, so an update could break it",
                hint=f"see why in its log, {process.log(cluster.project)}; before an update: haop guard stop",
            )
        if why := process.stalled(cluster.project, guard):
            yield Finding(
                code="guard-stalled",
                severity=Severity.WARNING,
                message=f"guard not working: {why}",
                hint=only_up("replace it"),
            )
        else:
            yield from _paused(cluster)

    def forget_timelines(self, cluster: Cluster) -> None:
        if operations := cluster.engine.guard_operations:
            operations.forget()
            process.forget_status(cluster.project)

    def stop(self, cluster: Cluster) -> bool:
        return bool(process.stop(cluster.project))


FEATURE = GuardFeature()


def _start_or_stop(cluster: Cluster) -> None:
    project = cluster.project
    try:
        (process.ensure if cluster.guarded else process.stop)(project)
    except HaopError as error:
        if not project.spec.guard_is_service:
            raise
        raise PlacementFailed(error.message, replace(project.placement, no_service=error.message)) from error


def _not_a_service(cluster: Cluster) -> Iterator[Finding]:
    project = cluster.project
    if cluster.guarded and project.spec.guard.service and (why := project.placement.no_service):
        message = f"the guard is a process of this machine, not a service: {why}"
        yield Finding(code="guard-not-a-service", severity=Severity.INFO, message=message)


def _paused(cluster: Cluster) -> Iterator[Finding]:
    if pause := guard_hold.current_pause(cluster.project):
        yield Finding(
            code="guard-paused",
            severity=Severity.INFO if pause.until else Severity.WARNING,
            message=f"the guard is paused {pause.summary}",
            hint="haop guard resume",
        )


def _held(cluster: Cluster) -> Iterator[Finding]:
    """Yield a warning if a suspended or slow command keeps the guard from failing over.

    A follower has no failover anyway.
    """
    holder = guard_hold.held_by(cluster.project)
    if not holder or guard_hold.ACTING.command(cluster.project) or cluster.project.spec.follows:
        return
    if not guard_hold.will_act(cluster.project):  # that has a finding of its own
        return
    since, now = datetime.fromisoformat(holder.since), SYSTEM_CLOCK.now()
    is_suspended = pids.is_stopped(holder.pid)
    if is_suspended or (now - since).total_seconds() > _HELD_SECONDS:
        if_slow = Hint(f"wait if its terminal shows progress; if it hangs: kill -9 {holder.pid}, then: haop up", "up")
        yield Finding(
            code="guard-held",
            severity=Severity.WARNING,
            message=f"no automatic failover: `haop {holder.command}` (process {holder.pid}, started by {holder.actor}) "
            f"has held the guard for {elapsed(since, now)}",
            hint=holder.way_out if is_suspended else if_slow,
        )
