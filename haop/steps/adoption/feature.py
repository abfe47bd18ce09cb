"""The adoption's hooks in `haop up` and `haop status`. Their modules import Docker's library, which is slow."""

# ruff: noqa: PLC0415

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from haop.core.cluster import Cluster, adopted_volume
from haop.core.cluster.feature import Feature
from haop.core.state.records import replacement
from haop.errors import HaopError, NoPrimary
from haop.model.finding import Finding
from haop.model.status import ClusterStatus
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated


class AdoptionFeature(Feature):
    def adapt_configuration(self, cluster: Cluster, progress: Progress) -> Cluster:
        """Repair an adopted cluster's set-up for `haop up`, and return the updated cluster.

        This covers a removed volume, a renamed or overwritten folder, and a service that leads to the wrong cluster.
        """
        if cluster.project.spec.application.volumes:
            from haop.steps.adoption import lone_volume

            lone_volume.notice(cluster)
        adopted_volume.replace_lost(cluster, progress)
        if not cluster.project.spec.application.service:
            return cluster
        from haop.application import database_service, gitignore
        from haop.application.adoption_record import AdoptionRecord
        from haop.steps.adoption import after_move, renamed, renamed_service

        with tolerated("git may not ignore .env", OSError):
            gitignore.write_if_missing(cluster.project.root, cluster.project.spec)
        database_service.restore_files(cluster, progress)
        after_move.apply_rename(cluster.project, progress)
        after_move.reclaim_service(cluster, progress)
        if replacement.pending(cluster.project) and not AdoptionRecord.read(cluster.project.root):
            self.before_up_from_backup(cluster, progress)  # the Compose files may have arrived after the restore
            self.on_new_machine(cluster, progress)
        record = AdoptionRecord.read(cluster.project.root)
        if not (record and record.override):
            return cluster
        return renamed_service.apply_rename(renamed.apply_rename(cluster, record, progress), progress)

    def before_up_from_backup(self, cluster: Cluster, progress: Progress) -> None:
        """Write the override again, if the application's Compose files lack it."""
        if cluster.project.spec.application.shares_machine and cluster.project.spec.application.volumes:
            from haop.steps.adoption import new_machine

            new_machine.restore_override(cluster.project, progress)

    def on_new_machine(self, cluster: Cluster, progress: Progress) -> None:
        """Build or pull an adopted cluster's image, and write its adoption record if that is missing."""
        if cluster.project.spec.application.volumes:
            from haop.steps.adoption import new_machine

            new_machine.prepare(cluster, progress)

    def before_replacement(self, cluster: Cluster) -> None:
        """Record the application's passwords before the data are replaced.

        Only the present data can show which of the application's variables is its password.
        """
        if cluster.project.spec.application.shares_machine:
            from haop.steps.adoption import passwords

            with tolerated("the application's passwords were not noted"), suppress(NoPrimary):
                passwords.reconcile(cluster, may_set=False)

    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        """Restore the adopted volume's SELinux label, and refuse if the owner has replaced its data directory."""
        adopted_volume.relabel(cluster)
        adopted_volume.require_own_files(cluster)
        if cluster.project.spec.application.volumes:
            from haop.steps.adoption import lone_volume

            lone_volume.require_complete(cluster)

    def beside_after_up(self, cluster: Cluster) -> None:
        """Rewrite haop's explanatory note in the adopted volume, if the volume's node runs."""
        adopted_volume.write_note(cluster)

    def beside_recovery(self, cluster: Cluster) -> None:
        """Start the adopted service on a new machine; it waits for the nodes."""
        if cluster.project.spec.application.shares_machine:
            from haop.steps.adoption import service

            service.renew_container(cluster, NO_PROGRESS, is_restoring=True)

    def before_clones(self, cluster: Cluster, progress: Progress) -> None:
        self.after_up(cluster, progress)

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Reconcile the application's role passwords, and replace the adopted service's container if it is outdated."""
        if not cluster.project.spec.application.service:
            return
        from haop.steps.adoption import passwords, service

        if cluster.project.spec.application.shares_machine:
            passwords.reconcile(cluster, may_set=True)
        with tolerated("the adopted service was not updated", HaopError, OSError):
            service.renew_container(cluster, progress)
            replaced = replacement.pending(cluster.project)
            if replaced and replaced.by == replacement.FROM_BACKUP and cluster.project.spec.application.shares_machine:
                service.await_health_check(cluster, progress)

    def after_join(self, cluster: Cluster, start: Path) -> None:
        """Point the Compose override in the folder `start` at the joined cluster, and write a missing `.gitignore`."""
        from haop.application import gitignore
        from haop.steps.adoption import after_move

        gitignore.write_if_missing(cluster.project.root, cluster.project.spec)
        after_move.attach_copied_folder(cluster, start)

    def follow_passwords(self, cluster: Cluster) -> None:
        """Give the roles the passwords that were changed in `.env`, if the application has them, too."""
        from haop.steps.adoption import passwords

        passwords.set_changed_passwords(cluster)

    def find_passwords(self, cluster: Cluster) -> bool:
        """Record any new password that the application has given its role; no role changes.

        Returns whether the application is on the cluster's machine, not whether a password was found.
        """
        if not cluster.project.spec.application.shares_machine:
            return False
        from haop.steps.adoption import passwords

        passwords.reconcile(cluster, may_set=False)
        return True

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Yield the findings about the adopted Compose service and its override; none without an adoption."""
        application = cluster.project.spec.application
        # The hosts' monitoring has no applied configuration, nor the application's files.
        is_moved = application.service and application.hosts_endpoint and cluster.project.is_applied
        if not (application.shares_machine or application.volumes or is_moved):
            return
        from haop.steps.adoption import findings

        if is_moved:
            yield from findings.hosts_override_findings(cluster.project)
            return
        yield from findings.endpoint_findings(cluster)
        if application.shares_machine:
            yield from findings.service_findings(cluster, status)


FEATURE = AdoptionFeature()
