"""The hooks of a second machine. Each imports what it needs: `haop status` loads this module for every cluster."""

# ruff: noqa: PLC0415
import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from haop.application.records import STOPPED_APPLICATION
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.engines.base import EventCallback
from haop.core.project import CONFIG, Project, locks
from haop.core.state.records import pairing
from haop.core.state.records.pairing import PAIRING, Pairing, Stage
from haop.core.state.records.replacement import Replacement, Task
from haop.errors import HaopError, Refused
from haop.model.config.sidecar import LINK
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.service import State
from haop.model.settings import FOLLOWER
from haop.model.status import ClusterStatus
from haop.steps.follow.prerequisites import require_guard_service
from haop.steps.follow.records import FOLLOWER_HOLD
from haop.steps.peer.settings import link_of
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_HOLD_SECONDS = 5
_DISCONNECT = "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name = %s"
_NO_PAIRING = f"{CONFIG} has [follow], but no other machine is paired with this one"
_PAIR = Hint("remove the table, then: haop up; haop follow on the other machine writes it", "up")


class FollowFeature(Feature):
    on_follower = True

    def adapt_configuration(self, cluster: Cluster, progress: Progress) -> Cluster:
        """Remove a source's link, slots and `[follow]` if `haop follow --stop` was run on either machine."""
        paired = pairing.read(cluster.project.records)
        if not (paired and paired.stage is Stage.SOURCE and paired.is_ended):
            return cluster
        from haop.steps.follow import unpairing

        with progress.step(f"end the pairing with {paired.peer}"):
            return unpairing.remove(cluster)

    def before_up(self, cluster: Cluster) -> None:
        """Refuse a cluster with `[follow]` that has no pairing record, or whose guard Docker does not start at boot."""
        spec = cluster.project.spec
        if spec.has_link and not pairing.read(cluster.project.records):
            raise Refused(_NO_PAIRING, hint=_PAIR)
        if spec.has_link:
            require_guard_service(cluster)

    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        """Start the link, which the nodes ask for their role, and refresh the record of synced mounts."""
        if cluster.project.spec.has_link:
            cluster.runtime.resume(LINK)
            cluster.runtime.start(cluster.sidecar(LINK))
        if _syncs_files(cluster):
            from haop.steps.file_sync import recording

            with tolerated("the mounts of the application's files were not updated", HaopError, OSError):
                recording.refresh(cluster.project)

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Restore the application's restart policies on a machine without a pairing; with one, the guard does that."""
        if STOPPED_APPLICATION.exists(cluster.project) and not PAIRING.exists(cluster.project):
            from haop.application import stopping

            stopping.restore_restart_policies(cluster.project)

    def after_restart(self, cluster: Cluster, sidecars: Sequence[str]) -> None:
        """Wait for the first report of a restarted link; until then `haop promote` would take this machine for lost."""
        if LINK in sidecars:
            from haop.steps.follow import follower

            follower.await_contact(cluster.project, lambda _contact: True)

    def after_replacement(
        self, cluster: Cluster, task: Task, replaced: Replacement, progress: Progress
    ) -> Iterable[str]:
        """Do a task that follows `haop promote`: begin a new lineage of offsite backups, or start the application.

        The application is started here only if another command completes an interrupted promotion.
        """
        command = locks.COMMAND.command(cluster.project)
        if task is Task.DECLARATIONS and replaced.by == "promote" and command != "promote":
            from haop.steps.follow import serving

            serving.complete(cluster, progress)
        if task is Task.ARCHIVE and replaced.by == "promote" and "offsite" in cluster.project.spec.sidecars:
            from haop.backup import post_restore

            post_restore.begin_offsite_lineage(cluster)
        return ()

    def guard_threads(self, cluster: Cluster) -> Mapping[str, Callable[[Cluster, threading.Event], None]]:
        """Return the loops that the guard runs in threads, by name: for the pairing, and for the application."""
        if not cluster.project.spec.has_link:
            return {}
        from haop.steps.file_sync import supervision as file_sync_supervision
        from haop.steps.follow import supervision

        threads = {self.name: supervision.supervise, "files": file_sync_supervision.supervise}
        if cluster.project.spec.application.service:
            from haop.steps.follow.application import image_sync, mount_watch

            threads |= {"images": image_sync.supervise, "mounts": mount_watch.supervise}
        return threads

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Yield the findings about the second machine: replication, settings, synced files and images."""
        project = cluster.project
        if not (paired := pairing.read(project.records)):
            if project.spec.has_link:
                yield Finding(code="follower-ended", severity=Severity.WARNING, message=_NO_PAIRING, hint=_PAIR)
            return
        from haop.steps.follow import config_merge, findings

        if cluster.runtime.state(LINK).state is State.RUNNING or paired.is_ended:  # else it has a finding
            yield from findings.findings(
                paired, pairing.read_contact(project.records), time.time(), status.nodes[0].name
            )
        if paired.stage is Stage.FOLLOWER and (changes := config_merge.changed_names(project)):
            yield findings.outdated(paired, changes)
        if paired.stage is Stage.FOLLOWER and (undecided := config_merge.undecided_names(project)):
            yield findings.damaged_base(paired, pairing.BASE_FILES.path(project), undecided)
        if _syncs_files(cluster) and not paired.is_ended:
            from haop.steps.follow.application import coverage

            yield from coverage.findings(project, paired)
        elif project.spec.application.service and not paired.is_ended:
            from haop.steps.follow.application import coverage

            yield from coverage.recorded_findings(project, paired)
        if project.spec.application.service and not paired.is_ended:
            yield from _image_findings(cluster, paired)
        if project.spec.follows and project.spec.application.shares_machine:
            from haop.steps.follow import adoption_steps

            yield from adoption_steps.service_findings(cluster, status)

    @contextmanager
    def around_planned_stop(
        self, cluster: Cluster, note: EventCallback, *, force: bool, cancellable: bool
    ) -> Iterator[EventCallback]:
        """Disconnect the follower, and refuse its sessions for some seconds, when a node is about to stop.

        A primary that shuts down waits until each receiver has confirmed its WAL. It must not wait for the follower.
        """

        def on_event(event: str, node: str) -> None:
            if event == "stopping" and cluster.project.spec.has_link:
                with (
                    tolerated(f"the stop of {node} may wait for the follower", HaopError, OSError),
                    cluster.connected(node) as session,
                ):
                    (path := FOLLOWER_HOLD.path(cluster.project.records)).touch()
                    os.utime(path, (time.time(), time.time() + _HOLD_SECONDS))
                    session.execute(_DISCONNECT, [FOLLOWER])
            note(event, node)

        yield on_event

    def acknowledge_alone(self, project: Project) -> Iterable[str]:
        """Accept the file sync's held mass deletions and a promotion's wrong images; return a line for each loss."""
        if not project.spec.has_link:
            return ()
        from haop.steps.file_sync import acknowledgement
        from haop.steps.follow.application import stale_services

        return [*acknowledgement.acknowledge(project), *stale_services.acknowledge(project)]

    def after_deletion(self, cluster: Cluster) -> None:
        """Notify a paired machine that this cluster was deleted, and forget the pairing."""
        if pairing.stage_of(cluster.project.records):
            from haop.steps.follow import unpairing

            unpairing.after_deletion(cluster.project)


FEATURE = FollowFeature()


def _image_findings(cluster: Cluster, paired: Pairing) -> Iterator[Finding]:
    from haop.steps.follow.application import service_images, stale_services

    project, docker, link = cluster.project, cluster.runtime.containers(LINK), link_of(cluster.project.spec)
    if paired.stage is Stage.FOLLOWER:
        stale = service_images.ServiceImages(project, docker).at_risk()
        yield from service_images.findings(stale, paired, copies_files=bool(link and link.files))
    else:
        yield from stale_services.findings(project, paired, docker)


def _syncs_files(cluster: Cluster) -> bool:
    """Return whether the file sync is on; False in the guard, which does not see the application's folders."""
    link = link_of(cluster.project.spec)
    return bool(link and link.files and cluster.project.uses_folder)
