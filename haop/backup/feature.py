"""The hooks of backups in `haop up`, and their findings in `haop status`.

Each hook imports what it needs: `haop status` loads this module also for a cluster without backups.
"""

import logging
import os
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING

from haop.backup import defaults
from haop.backup.config import OFFSITE_DELAY_MINUTES, Archive, Offsite, archives
from haop.core.cluster import Cluster
from haop.core.cluster.feature import Feature
from haop.core.project import planned_work
from haop.core.state.records import replacement
from haop.core.state.records.replacement import Replacement, Task
from haop.errors import HaopError
from haop.model.config.sections import image_layout
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity, advice
from haop.model.hint import Hint
from haop.model.offsite_verdict import OffsiteVerdict
from haop.model.restore_limits import UNKNOWN_LIMIT, RestoreLimits
from haop.model.service import State
from haop.model.status import ClusterStatus
from haop.model.text import elapsed, size
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

if TYPE_CHECKING:
    from haop.backup.repository import Health

_LOG = logging.getLogger(__name__)
_MAX_ARCHIVE_DELAY = timedelta(minutes=2)
_MAX_BACKUP_AGE = timedelta(hours=26)  # a schedule has a time each day
_MAX_OFFSITE_DELAY = timedelta(minutes=OFFSITE_DELAY_MINUTES)
_CATCHING_UP = timedelta(hours=6)  # for the first backup and its upload, on a machine that takes the writes again
_FIRST_LOOK = timedelta(minutes=15)  # there, for the offsite service to find that it lacks the other machine's WAL
_SECOND_WRITER_WINDOW = timedelta(days=1)  # how long a second writer is reported after its last write
_WITHOUT_STANDBY = "REINDEX a damaged index, or restore from before the damage (haop backup list)"
_MIN_FREE_SHARE = 0.05  # the minimum share of free disk space


class BackupFeature(Feature):
    late_sidecars = frozenset({Archive.name, Offsite.name})  # a missing disk must not keep the cluster from starting
    runs_scripts = True

    def adapt_configuration(self, cluster: Cluster, progress: Progress) -> Cluster:
        """Keep the defaults that run, and take a changed password of the offsite store if it opens the store."""
        if Archive.name not in cluster.project.spec.sidecars:
            return cluster
        from haop.backup import default_keys  # noqa: PLC0415 - see above

        cluster = default_keys.with_running_values(cluster)
        if Offsite.name not in cluster.project.spec.sidecars:
            return cluster
        from haop.backup.store import hooks  # noqa: PLC0415 - see above

        return hooks.with_working_password(cluster, progress)

    def before_up(self, cluster: Cluster) -> None:
        """Refuse an unsuitable repository folder, a store that cannot run, and a new cluster in place of a lost one."""
        from haop.backup import folder  # noqa: PLC0415 - see above

        if Offsite.name in cluster.project.spec.sidecars:
            from haop.backup.store import hooks  # noqa: PLC0415 - see above

            hooks.require_python(cluster)
        replaced = replacement.pending(cluster.project)
        if replaced and Task.ARCHIVE in replaced.tasks:
            folder.require_data(cluster)
        else:
            folder.check(cluster)

    def after_new_code(self, cluster: Cluster, progress: Progress) -> None:
        """Replace the container of the offsite service, whose image may be unable to run the new script."""
        runtime, name = cluster.runtime, Offsite.name
        if not (cluster.deployment.in_containers and name in cluster.project.spec.sidecars):
            return
        if (state := runtime.state(name).state) in {State.ABSENT, State.UNKNOWN}:
            return
        service = cluster.sidecar(name)
        with tolerated("the offsite service may not work until haop up"):
            if runtime.create({name: service}, progress.step):
                runtime.stop(name)
                runtime.create({name: service}, progress.step)
            if state is State.RUNNING:
                runtime.start(service)

    def before_start(self, cluster: Cluster, orphans: Sequence[str]) -> None:
        """Refuse to start a cluster over several hosts if no node has data, but a host has a backup repository."""
        from haop.backup import folder  # noqa: PLC0415 - see above

        folder.check_on_host(cluster)

    def before_clones(self, cluster: Cluster, progress: Progress) -> None:
        """Retain the WAL of restored data for the archive, whose service may start only after the clones."""
        from haop.backup import post_restore  # noqa: PLC0415 - see above

        if (replaced := replacement.pending(cluster.project)) and replaced.are_older:
            post_restore.retain_wal(cluster)

    def beside_after_up(self, cluster: Cluster) -> None:
        """Give the current passwords to the running backup services."""
        for name in archives(cluster.project.spec.sidecars):
            _renew_passwords(cluster, name)

    def after_up(self, cluster: Cluster, progress: Progress) -> None:
        """Delete the staged data directory that an interrupted restore has left."""
        from haop.backup.recovery import discard_staged_data  # noqa: PLC0415 - see above

        discard_staged_data(cluster, progress)

    def verify(self, cluster: Cluster, progress: Progress) -> Iterable[Finding]:
        """Take a full backup after a stored chain; update the recovery file if new secrets open the offsite store."""
        if Archive.name not in cluster.project.spec.sidecars:
            return ()
        from haop.backup import commands  # noqa: PLC0415 - see above

        failed = commands.supersede_chain(cluster, progress)
        if Offsite.name not in cluster.project.spec.sidecars:
            return failed
        from haop.backup.store import hooks  # noqa: PLC0415 - see above

        return (*failed, *hooks.verify(cluster, progress))

    def after_replacement(
        self, cluster: Cluster, task: Task, replaced: Replacement, progress: Progress
    ) -> Iterable[str]:
        """Do the backups' part of a post-restore task: resume archiving and vacuum, or take the first backup."""
        from haop.backup import post_restore, vacuum  # noqa: PLC0415 - see above

        if task is Task.ARCHIVE and Archive.name in cluster.project.spec.sidecars:
            post_restore.resume_archive(cluster, progress, is_other_cluster=replaced.is_other_cluster)
            if Task.START not in replaced.tasks:
                post_restore.await_archive(cluster)
                self.beside_after_up(cluster)
                self.after_up(cluster, progress)
        elif task is Task.BACKUP and Archive.name in cluster.project.spec.sidecars:
            post_restore.take_first_backup(cluster, progress)
        if task is Task.ARCHIVE and replaced.are_older:  # not earlier, because it writes much WAL
            vacuum.rebuild_visibility_maps(cluster, progress)
        return ()

    def has_recovered(self, cluster: Cluster, status: ClusterStatus, task: Task) -> bool:
        """Return whether every backup service receives the primary's WAL, or has a backup of these data."""
        from haop.backup import commands  # noqa: PLC0415 - see above

        found = archives(cluster.project.spec.sidecars)
        senders = [status.sender(archive.slots[0]) for archive in found.values()]
        is_archived = bool(found) and all(sender and sender.state == "streaming" for sender in senders)
        if task is Task.BACKUP:
            return is_archived and all(commands.health(cluster, name).restorable for name in found)
        return task is Task.ARCHIVE and is_archived

    def warnings(self, cluster: Cluster) -> Iterable[Finding]:
        """Return a warning if `backup.keep` is ambiguous."""
        from haop.backup import commands  # noqa: PLC0415 - see above

        return commands.retention_findings(cluster.project.spec)

    def findings(self, cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
        """Yield the problems of each repository whose service runs."""
        spec = cluster.project.spec
        found = archives(spec.sidecars)
        if spec.rehearsal and found:  # A copy has no backups, and stays a rehearsal.
            yield Finding(
                code="rehearsal",
                severity=Severity.INFO,
                message="this project is a rehearsal: it sends no heartbeat, deletes nothing in the offsite store, "
                "runs no jobs, and reaches no foreign server",
                hint=Hint("if it replaces production: haop restore machine --production", "restore"),
            )
        if len(found) == 1 and len(spec.hosts.machines) > 1 and Offsite.name not in spec.sidecars:
            host = spec.host_of(Archive.name)
            other = next(each.name for each in spec.hosts.machines if each.name != host)
            yield advice(
                code="backup-one-host",
                node=Archive.name,
                message=f"all backups would be lost with {host}",
                hint=f'create their folder on another host, and name that under [backup]: second_host = "{other}"',
            )
        offsite = spec.sidecars.get(Offsite.name)
        if isinstance(offsite, Offsite) and not offsite.include_configuration:
            yield advice(
                code="offsite-data-only",
                node=Offsite.name,
                message="after a lost machine the offsite store gives the data, but not haop.toml, .env and the "
                "certificates",
                hint=Hint(
                    "to store them too, encrypted, remove include_configuration under [offsite], and run haop up",
                    "up",
                ),
            )
        yield from defaults.findings(spec)
        for name, archive in found.items():
            if cluster.runtime.state(name).state is State.RUNNING:
                yield from (
                    _with_repository_named(spec, name, each) for each in _findings(cluster, status, name, archive)
                )

    def restorable(self, cluster: Cluster) -> RestoreLimits | None:
        """Return up to when the database can be restored. A service that has not answered is not asked again."""
        sidecars = cluster.project.spec.sidecars
        if not archives(sidecars):
            return None
        from haop.backup import limits, repository  # noqa: PLC0415 - see above
        from haop.backup.store import recovery_file  # noqa: PLC0415 - see above

        reports = [repository.parse_health(each.splitlines()) for each in (cluster.backup_answers or {}).values()]
        found = limits.restorable(reports, SYSTEM_CLOCK.now(), has_store=Offsite.name in sidecars)
        # Until the new store has been opened, the service may report the uploads to the former one.
        return replace(found, offsite=UNKNOWN_LIMIT) if recovery_file.is_of_another_store(cluster.project) else found

    def offsite_verdict(
        self, cluster: Cluster, status: ClusterStatus, findings: Sequence[Finding], files_at: datetime | None
    ) -> OffsiteVerdict | None:
        """Return whether the store brings the cluster back. A service that has not answered is not asked again."""
        if Offsite.name not in cluster.project.spec.sidecars:
            return None
        from haop.backup.store import hooks  # noqa: PLC0415 - see above

        return hooks.offsite_verdict(cluster, status, findings, files_at)


def _with_repository_named(spec: ClusterSpec, name: str, finding: Finding) -> Finding:
    """Return the finding with its service and host named, if there are two repositories."""
    if finding.node != Archive.name or len(archives(spec.sidecars)) == 1:
        return finding
    return replace(finding, node=name, message=f"on {spec.host_of(name)}: {finding.message}")


def _findings(cluster: Cluster, status: ClusterStatus, name: str, archive: Archive) -> Iterator[Finding]:
    from haop.backup import commands, gaps  # noqa: PLC0415 - see above

    if _shares_disk(cluster, name, archive.repository):
        is_accepted = archive.accept_same_disk or bool(archive.second_host)
        risk = "this copy is gone, too" if archive.second_host else "both are gone"
        yield Finding(
            code="backup-disk",
            severity=Severity.INFO if is_accepted else Severity.WARNING,
            node=Archive.name,
            message=f"the backups are on the disk of the database: if it fails, {risk} ({archive.repository})",
            hint=None
            if is_accepted
            else (
                "choose a folder on another disk (backup.repository in haop.toml), or accept it: "
                "accept_same_disk = true under [backup]"
            ),
        )
    try:
        # An idle container is asked each time, and that timeout would delay the alert of a frozen server.
        found = commands.health(cluster, name, asks_primary=cluster.deployment.manages_nodes or bool(status.primary))
    except HaopError as error:
        yield Finding(
            code="backup-unknown",
            severity=Severity.WARNING,
            node=Archive.name,
            message=f"the state of the backups is unknown: {error.message}",
            hint=f"haop logs --node {name}",
        )
        raise  # the other findings of backups are unknown, not over
    found = replace(found, gaps=gaps.to_report(cluster.project, found.gaps))
    gaps.record_events(cluster.project, name, found.gaps)
    yield from gaps.findings(found.gaps)
    if promoted_at := planned_work.promotion_within(cluster.project, _CATCHING_UP):
        found = _without_stale_times(found, promoted_at)
    yield from assess(
        found,
        SYSTEM_CLOCK.now(),
        has_primary=status.primary is not None,
        scheduled=bool(archive.times),
        service=name,
        has_standby=len(status.nodes) > 1,
    )
    if name == Archive.name and Offsite.name in cluster.project.spec.sidecars:  # the store copies that repository
        from haop.backup.store import findings  # noqa: PLC0415 - see above

        yield from findings.assess(found, status.primary.server.lsn if status.primary else None, SYSTEM_CLOCK.now())


FEATURE = BackupFeature()


def _without_stale_times(found: Health, promoted_at: datetime) -> Health:
    """Return the status without the newest backup's time, and without an offsite upload before the promotion.

    Those times are from this machine's last turn as the source, and so are backups that do not reach the present.
    """
    if found.offsite_synced_at and found.offsite_synced_at < promoted_at:
        found = replace(found, offsite_synced_at=None)
    if found.offsite_lacks_since and found.offsite_lacks_since < promoted_at + _FIRST_LOOK:
        found = replace(found, offsite_lacks="", offsite_lacks_since=None)
    return replace(found, newest=None, is_cut_off=found.is_cut_off and bool(found.gaps))


def _renew_passwords(cluster: Cluster, name: str) -> None:
    """Give the current passwords to a backup service's container.

    The servers refuse old passwords at once, and a restart of the service may be declined.
    """
    if not cluster.deployment.in_containers:
        return
    try:
        cluster.runtime.containers(name).execute(name, "sh", "/etc/haop/backup.sh", "passwords", user="root")
    except HaopError as error:
        if cluster.runtime.state(name).state is State.RUNNING:  # one that starts copies them by itself
            advice = f"if they have changed: haop restart {name}"
            _LOG.warning("cannot give %s the passwords: %s; %s", name, error.message, advice)


def _shares_disk(cluster: Cluster, service: str, repository: str) -> bool:
    """Return whether the repository is on the same device as a node's data."""
    from haop.backup import disk  # noqa: PLC0415 - see above

    spec, runtime = cluster.project.spec, cluster.runtime
    if not (spec.hosts or os.path.exists(repository)):  # noqa: PTH110 - the guard's container does not see it
        return False
    if not spec.deployment.in_containers:
        return disk.is_same(Path(repository), cluster.project.dot_haop)
    if not spec.hosts:
        first = spec.nodes[0].name
        container = runtime.containers(first).inspect(first)
        return container is not None and disk.is_same(Path(repository), disk.data_path(container))
    here = [node.name for node in spec.nodes if spec.host_of(node.name) == spec.host_of(service)]
    with suppress(HaopError):  # a stopped container has its own finding
        wanted = {service: repository, **dict.fromkeys(here[:1], image_layout(spec.postgres).mount)}
        devices = [runtime.containers(name).execute(name, "stat", "-c", "%d", path) for name, path in wanted.items()]
        return len(devices) == 2 and devices[0] == devices[1]
    return False


def assess(
    found: Health,
    now: datetime,
    *,
    has_primary: bool,
    scheduled: bool,
    service: str = Archive.name,
    has_standby: bool = True,
) -> Iterator[Finding]:
    """Yield the findings for the status that the backup service reports. Pure."""
    yield from _second_writers(found, now)
    if not found.restorable:
        soon = scheduled and not found.backup_error
        plan = "; a new one is being taken" if found.is_cut_off else "; the first one will be taken now"
        yield Finding(
            code="backup-none",
            severity=Severity.INFO if soon and not found.is_cut_off else Severity.ERROR,
            node=Archive.name,
            message=f"no backup can be restored to the present{plan if soon else ''}",
            hint="see it: haop backup list" if soon else "take one: haop backup",
        )
    if found.reinitialised:
        yield Finding(
            code="backup-anew",
            severity=Severity.WARNING,
            node=Archive.name,
            message="the backup repository was reinitialised; earlier backups are missing",
            hint="is its disk mounted? if the folder is new on purpose, this ends after a week",
        )
    if found.backup_error:
        yield Finding(
            code="backup-failed",
            severity=Severity.ERROR,
            node=Archive.name,
            message=f"the last scheduled backup failed: {found.backup_error}",
            hint="try again: haop backup; after a checksum error, "
            + ("find the damaged node: haop check" if has_standby else _WITHOUT_STANDBY),
        )
    if scheduled and found.newest and now - found.newest > _MAX_BACKUP_AGE and not found.needs_no_backup:
        yield Finding(
            code="backup-old",
            severity=Severity.INFO,
            node=Archive.name,
            message=f"the newest backup is {elapsed(found.newest, now)} old, and the schedule is overdue",
            hint=f"see why: haop logs --node {service}; take one: haop backup",
        )
    # Either can fail alone: WAL may be copied while backups are not.
    late = any(
        since and abs(now - since) > _MAX_OFFSITE_DELAY
        for since in (found.offsite_synced_at, found.offsite_error_since)
    )
    if late or (found.offsite_error and not found.offsite_synced_at):
        last = (
            f"the last complete one is {elapsed(found.offsite_synced_at, now)} old"
            if found.offsite_synced_at
            else "there has been none"
        )
        yield Finding(
            code="offsite-failed",
            severity=Severity.ERROR,
            node="offsite",
            message=f"the backups are not copied to the offsite store: {found.offsite_error or 'no answer'}; {last}",
            hint="see when it began: haop logs --node offsite",
        )
    held = found.held_backup and f"; all WAL since backup {found.held_backup} is held until the disk runs low"
    if found.unsound_backup:
        unsound, error = f"backup {found.unsound_backup}", found.test_error or ""  # a later test may have lacked space
        yield Finding(
            code="backup-untested",
            severity=Severity.ERROR,
            node=Archive.name,
            message=f"a restore test found damaged data: {error if error.startswith(unsound) else unsound}{held}",
            hint=Hint(
                ("find and repair the damaged node: haop check --contents" if has_standby else _WITHOUT_STANDBY)
                + "; then: haop backup; haop drill restore",
                "drill",
            ),
        )
    elif found.test_error:
        yield Finding(
            code="backup-untested",
            severity=Severity.ERROR,
            node=Archive.name,
            message=f"a backup could not be restored for a test: {found.test_error}{held}",
            hint="see what is damaged: haop backup verify; take a new one: haop backup",
        )
    if has_primary and found.current and abs(now - found.current) > _MAX_ARCHIVE_DELAY:
        period = f"for {elapsed(found.current, now)}" if found.current < now else "since the clock was set back"
        yield Finding(
            code="backup-behind",
            severity=Severity.ERROR,
            node=Archive.name,
            message=f"no WAL has arrived in the archive {period}: newer writes have no backup",
            hint=f"see why: haop logs --node {service}",
        )
    if found.free_share is not None and found.free_share < _MIN_FREE_SHARE:
        yield Finding(
            code="backup-disk-full",
            severity=Severity.ERROR,
            node=Archive.name,
            message=f"the disk of the backups is almost full: {size(found.free_bytes or 0)} left",
            hint=Hint(
                "remove old backups: lower backup.keep, keep_weekly or keep_monthly in haop.toml, haop up, "
                "haop backup prune",
                "up",
            ),
        )


def _second_writers(found: Health, now: datetime) -> Iterator[Finding]:
    if found.conflict:
        yield Finding(
            code="backup-second-writer",
            severity=Severity.ERROR,
            node=Archive.name,
            message=f"this cluster archives nothing: {found.conflict}",
            hint=Hint("give one of the two an empty folder as backup.repository in haop.toml, then: haop up", "up"),
        )
    for name in found.displaced:
        yield Finding(
            code="backup-second-writer",
            severity=Severity.WARNING,
            node=Archive.name,
            message=f"a cluster that was restored from the repository has written to it; that is in displaced/{name}",
            hint="if it was a rehearsal, delete that folder of the repository; for the next one: haop copy",
        )
    if found.second_writer and now - found.second_writer[0] < _SECOND_WRITER_WINDOW:
        at, lineage = found.second_writer
        yield Finding(
            code="offsite-second-writer",
            severity=Severity.WARNING,
            node="offsite",
            message=f"another cluster has written to the offsite store {elapsed(at, now)} ago, "
            f"as the backup history {lineage}",
            hint="remove [offsite] from the one that is not production; see both: haop backup list --offsite",
        )
