"""The hooks through which commands call features without naming them; `haop/features.py` lists the features."""

import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from datetime import datetime
from pathlib import Path
from typing import ClassVar

from haop.core.cluster import Cluster
from haop.core.cluster.routes import Route
from haop.core.engines.base import EventCallback, Promotion, Switch, ignore_event
from haop.core.project import Project, guard_hold
from haop.core.state.records.configuration import Placement
from haop.core.state.records.replacement import Replacement, Task
from haop.features import OF_ANY_SERVER, feature_modules
from haop.model.config.deployment import Deployment
from haop.model.finding import Finding
from haop.model.offsite_verdict import OffsiteVerdict
from haop.model.restore_limits import RestoreLimits
from haop.model.status import ClusterStatus
from haop.system.progress import Progress


class Feature:
    """The hooks that commands call on each feature.

    Each hook does nothing by default. It is called whether `haop.toml` enables the feature or not.
    """

    # On replaced data `haop up` starts the cluster without these sidecars, and without this feature's `after_up`.
    late_sidecars: ClassVar[frozenset[str]] = frozenset()
    on_follower: ClassVar[bool] = False  # whether `haop up` and `haop status` call its hooks on a follower, too
    runs_scripts: ClassVar[bool] = False  # whether `findings` waits for a service's script, and so gets its own thread

    @property
    def name(self) -> str:
        """The name of the feature's package."""
        return self.__module__.removesuffix(".feature").rpartition(".")[2]

    def place(self, cluster: Cluster, placement: Placement, progress: Progress | None) -> Placement:
        """Return the placement of state and guard, without what the feature cannot have on this machine.

        With `progress` it may take a while.
        """
        return placement

    def adapt_configuration(self, cluster: Cluster, progress: Progress) -> Cluster:
        """Return the cluster with the configuration edits that outside changes require, before `haop up`."""
        return cluster

    def before_up(self, cluster: Cluster) -> None:
        """Raise `Refused` if the feature could not start. Changes nothing."""

    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        """Check or prepare the feature in `haop up`, once the containers exist and before they start.

        `orphans` are the services removed from `haop.toml`.
        """

    def beside_recovery(self, cluster: Cluster) -> None:
        """Do slow work of the next `haop up` in a thread, while `haop restore cluster` recovers the data."""

    def before_clones(self, cluster: Cluster, progress: Progress) -> None:
        """Do what the application's writes need, once the primary runs: the standbys' clones may take hours.

        A failure is tolerated, so `after_up` has to do the same.
        """

    def clean_up(self, cluster: Cluster) -> None:
        """Remove the leftovers of an interrupted command; `haop up` has repaired the cluster."""

    def beside_after_up(self, cluster: Cluster) -> None:
        """Run a short script of the feature in a thread, beside the `after_up` hooks, none of which may need it."""

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Set up the feature in `haop up`, once replication is verified.

        Services are restarted for a changed `haop.toml` only afterwards.
        """

    def after_restart(self, cluster: Cluster, sidecars: Sequence[str]) -> None:
        """Wait until the feature's own services among the restarted ones work."""

    def verify(self, cluster: Cluster, progress: Progress) -> Iterable[Finding]:
        """Test the feature's edited configuration at the end of `haop up`, and return findings for what has failed.

        A command that applies the project folder reports them as warnings, and exits 3.
        """
        return ()

    def after_new_code(self, cluster: Cluster, progress: Progress) -> None:
        """Replace a container whose image cannot run the code that any command has just applied."""

    def before_up_from_backup(self, cluster: Cluster, progress: Progress) -> None:
        """Write the feature's lost files outside the project folder, before the configuration is adapted."""

    def on_new_machine(self, cluster: Cluster, progress: Progress) -> None:
        """Provide what the project folder does not bring along to a new machine.

        The backups are about to be read where no node may have run.
        """

    def before_replacement(self, cluster: Cluster) -> None:
        """Record what only the present data can tell, before a command replaces them with older data."""

    def after_replacement(
        self, cluster: Cluster, task: Task, replaced: Replacement, progress: Progress
    ) -> Iterable[str]:
        """Do the feature's part of a post-restore task, once the cluster runs on replaced data. Returns warnings."""
        return ()

    def has_recovered(self, cluster: Cluster, status: ClusterStatus, task: Task) -> bool:
        """Return whether the result of a failed post-restore task can be observed by now, as after a restart."""
        return False

    def routes(self, cluster: Cluster) -> Iterable[Route]:
        """Return the feature's addresses at which the application writes."""
        return ()

    def follow_passwords(self, cluster: Cluster) -> None:
        """Set the application's new passwords on its roles.

        The guard calls this every few seconds while an application has other passwords than `.env`.
        """

    def guard_threads(self, cluster: Cluster) -> Mapping[str, Callable[[Cluster, threading.Event], None]]:
        """Return the feature's threads for the guard of a cluster whose sidecars ask for threads, by name.

        Each runs until the event is set; to set it restarts the guard.
        """
        return {}

    def warnings(self, cluster: Cluster) -> Iterable[Finding]:
        """Return findings that only `haop up` prints; they do not change its exit code."""
        return ()

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterable[Finding]:
        """Return the feature's findings for `haop status`."""
        return ()

    def restorable(self, cluster: Cluster) -> RestoreLimits | None:
        """Return up to when the database can be restored, from the answers that `findings` has got."""
        return None

    def offsite_verdict(
        self, cluster: Cluster, status: ClusterStatus, findings: Sequence[Finding], files_at: datetime | None
    ) -> OffsiteVerdict | None:
        """Return whether the offsite store brings the cluster back, given all findings and the files' newest backup."""
        return None

    def files_backed_up_at(self, cluster: Cluster) -> datetime | None:
        """Return the time of the newest backup of the application's files, for `haop status`."""
        return None

    def find_passwords(self, cluster: Cluster) -> bool:
        """Look for the application's current password, and return whether its login is worth another try.

        `haop status` calls this when the primary refuses the application's role.
        """
        return False

    def switchover_warnings(self, cluster: Cluster, switch: Switch) -> Iterable[Finding]:
        """Return what the new primary will not have, for the plan of a switchover.

        Changes nothing, and refuses nothing.
        """
        return ()

    def before_switchover(self, cluster: Cluster, new: str | None, progress: Progress, *, force: bool) -> None:
        """Prepare the standby `new` (None: any standby) while clients still work. Without `force`, it may refuse."""

    def around_planned_stop(
        self, cluster: Cluster, note: EventCallback, *, force: bool, cancellable: bool
    ) -> AbstractContextManager[EventCallback]:
        """Return a context around a switchover or a restart of the primary.

        Yields an `EventCallback` that also calls `note`.

        Args:
            cluster: the cluster.
            note: gets each event; "stopping" comes just before the primary stops.
            force: whether long transactions may be terminated.
            cancellable: whether a long transaction cancels the stop.
        """
        return nullcontext(note)

    def after_failover(self, cluster: Cluster, promotion: Promotion) -> None:
        """Do the feature's work after `haop failover`; the guard does not call this."""

    def forget_timelines(self, cluster: Cluster) -> None:
        """Discard the timelines and WAL positions that the feature has stored.

        `haop upgrade` calls this while no node runs: the next primary may have lower ones.
        """

    def acknowledge(self, project: Project) -> Iterable[str]:
        """Forget the losses that the feature reports. Returns what was lost."""
        return ()

    def acknowledge_alone(self, project: Project) -> Iterable[str]:
        """Clear the feature's reports whose acknowledgement deletes files, and return what was lost.

        This is called only if nothing else was open: consent to lost commits must not delete files.
        """
        return ()

    def after_join(self, cluster: Cluster, start: Path) -> None:
        """Set up the feature after `haop join` has made this machine an operator of a cluster over hosts.

        `start` is the folder in which the command was run.
        """

    def after_folder_restored(self, cluster: Cluster) -> None:
        """Do the feature's work after `haop join` has written `.env` into a project folder that lacked the file."""

    def before_down(self, cluster: Cluster, progress: Progress, *, volumes: bool) -> None:
        """Remove what would start the feature at boot, before `haop down` stops the nodes."""

    def after_deletion(self, cluster: Cluster) -> None:
        """Remove the feature's records of the data that `haop down --volumes` has deleted."""

    def stop(self, cluster: Cluster) -> bool:
        """Stop the feature's processes that the runtime does not manage. Returns whether one was running."""
        return False


def features(deployment: Deployment, *, of_follower: bool = False) -> list[Feature]:
    """Return the features whose hooks run in a deployment."""
    modules = feature_modules("feature", None if deployment.manages_nodes else OF_ANY_SERVER)
    return [module.FEATURE for module in modules if module.FEATURE.on_follower or not of_follower]


def prepare_switchover(cluster: Cluster, new: str | None, progress: Progress, *, force: bool = False) -> None:
    """Let every feature prepare the standby `new` for a switchover; without `force`, a feature may refuse."""
    for feature in features(cluster.deployment):
        feature.before_switchover(cluster, new, progress, force=force)


@contextmanager
def planned_stop(
    cluster: Cluster, note: EventCallback = ignore_event, *, force: bool = False, cancellable: bool = True
) -> Iterator[EventCallback]:
    """Enter every feature's context around a planned stop of the primary, so that clients wait.

    The last feature gets each event first.
    """
    with ExitStack() as contexts:
        for feature in features(cluster.deployment):
            note = contexts.enter_context(
                feature.around_planned_stop(cluster, note, force=force, cancellable=cancellable)
            )
        yield note


def prepare_machine(cluster: Cluster, progress: Progress) -> None:
    """Let every feature provide what it needs on a machine where no node may have run."""
    for feature in features(cluster.deployment):
        feature.on_new_machine(cluster, progress)


def prepare_replacement(cluster: Cluster) -> None:
    """Let every feature record what it needs of the present data, before older data replace them."""
    for feature in features(cluster.deployment):
        feature.before_replacement(cluster)


def prepare_down(cluster: Cluster, progress: Progress, *, volumes: bool) -> None:
    """Let every feature remove what would start it at boot."""
    for feature in features(cluster.deployment):
        feature.before_down(cluster, progress, volumes=volumes)


def stop_features(cluster: Cluster) -> bool:
    """Stop every feature's processes that the runtime does not manage. Returns whether a process was running."""
    with guard_hold.hold(cluster.project):  # not during a failover
        stopped = [feature.stop(cluster) for feature in features(cluster.deployment)]
    return any(stopped)
