"""`haop backup` and `haop restore-point`: take, list, verify, keep and remove backups."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta

from haop.backup import choice, gaps, repository, space
from haop.backup.choice import WalRun
from haop.backup.config import Archive, Offsite
from haop.backup.repository import Backup, Health, History, Lineage, Repository
from haop.backup.service import BackupService, OffsiteStore, started
from haop.clients.postgres import replication
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.project.audit import audited
from haop.errors import HaopError, NoPrimary
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.model.text import size
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_SAME = timedelta(minutes=10)  # spans of two repositories that differ by less


def health(cluster: Cluster, name: str | None = None, *, asks_primary: bool = True) -> Health:
    """Return the status that a backup service reports of itself, by default that of the first running service.

    It needs no listing of the files. With `asks_primary`, the service first confirms an archive that it has not just
    confirmed.

    Raises:
        HaopError: backups are not configured, or the service does not answer.
    """
    services = BackupService.all_of(cluster)
    service = next((each for each in services if each.name == name), services[0])
    answers = {} if cluster.backup_answers is None else cluster.backup_answers
    if service.name not in answers:
        answers[service.name] = service.run("health") if asks_primary else service.run("health", "checked")
    found = repository.parse_health(answers[service.name].splitlines())
    if Offsite.name in cluster.project.spec.sidecars:
        return found
    return replace(
        found, offsite_synced_at=None, offsite_error=None, offsite_error_since=None, second_writer=None
    )  # from a removed store


def contents(cluster: Cluster) -> Repository:
    """Return the contents of the repository that covers the longest time.

    Works also while the cluster is down or lost.
    """
    return _fullest_repository(cluster)[1]


def estimate_space(cluster: Cluster) -> space.Estimate | None:
    """Estimate the space in a new offsite store from the newest full backup; None if no running service has one."""
    with suppress(HaopError):  # `haop status` reports a service that is stopped, or does not answer
        service = BackupService.of(cluster)
        for backup in reversed(service.read(nowait=True).backups):
            if not backup.parent:
                return space.estimate(service.archive, backup.kibibytes * 1024, has_store=True)
    return None


def restorable_periods(cluster: Cluster) -> Repository:
    """Return what `contents` does, after reading in the WAL where each restorable period ends."""
    service = fullest_service(cluster)
    is_running = cluster.runtime.state(service.name).state is State.RUNNING
    with started(cluster, service.name):
        return gaps.with_last_commits(service, service.read(nowait=not is_running))


def record_gaps(cluster: Cluster) -> None:
    """Add the gaps that the running backup services have found to the audit trail."""
    for service in BackupService.all_of(cluster):
        found = health(cluster, service.name).gaps
        gaps.record_events(cluster.project, service.name, gaps.to_report(cluster.project, found))


def previous_version_backups(cluster: Cluster, found: Repository) -> Sequence[Lineage]:
    """Return the backups and WAL that major upgrades have set aside in a repository, one set for each upgrade.

    Works also while the cluster is down or lost.
    """
    if not found.former:
        return ()
    service = fullest_service(cluster)
    with started(cluster, service.name):
        return service.previous_lineages(found)


def fullest_service(cluster: Cluster) -> BackupService:
    """Return the service of the repository that covers the longest time; it may be stopped."""
    services = BackupService.all_of(cluster, running=False)
    return _fullest_repository(cluster)[0] if len(services) > 1 else services[0]


def _fullest_repository(cluster: Cluster) -> tuple[BackupService, Repository]:
    """Return the service and contents of the repository that covers the longest time; of equal ones, the first.

    The repository of a replaced host begins late, and a stalled one ends early.
    """
    found = []
    for service in BackupService.all_of(cluster, running=False):
        is_running = cluster.runtime.state(service.name).state is State.RUNNING
        with started(cluster, service.name):
            found.append((service, service.read(nowait=not is_running)))
    now = SYSTEM_CLOCK.now()

    def span(content: Repository) -> float:
        begin, end = min((each.ended for each in content.backups), default=None), content.last_segment[1] or now
        return (end - begin) / _SAME if begin else -1

    longest = max(span(content) for _, content in found)
    return next(each for each in found if span(each[1]) >= longest - 1 and (longest < 0 or each[1].backups))


def offsite_contents(cluster: Cluster, time: datetime | None = None) -> Sequence[Lineage]:
    """Return the contents of the offsite store, now or at a time. Works also while the cluster is down or lost."""
    store = OffsiteStore.of(cluster, time)
    with started(cluster, Offsite.name):
        return store.lineages()


def take(cluster: Cluster, progress: Progress, *, unless_restorable: bool = False) -> Backup:
    """Take a base backup.

    With `unless_restorable`, a backup that the schedule is just taking is returned instead.

    Raises:
        Refused: there is no repository, or its service does not run.
        HaopError: the backup failed.
    """
    services, taken = BackupService.all_of(cluster), []
    kind = "first" if unless_restorable else "full"
    with audited(cluster.project, "backup") as outcome:
        for service in services:
            with progress.step(f"take a backup{_host_suffix(service)}"):
                taken.append(repository.parse_backup(service.run("take", kind).splitlines()[-1]))
        outcome.detail = f"{taken[0].id}, {size(taken[0].kibibytes * 1024)}"
    return taken[0]


def supersede_chain(cluster: Cluster, progress: Progress) -> tuple[Finding, ...]:
    """Take a backup if the newest one is incremental, and return a finding if that fails."""
    try:
        services = BackupService.all_of(cluster)
        if not any(health(cluster, service.name, asks_primary=False).ends_with_chain for service in services):
            return ()
    except HaopError:  # The status reports a service that is stopped, or does not answer.
        return ()
    try:
        take(cluster, progress, unless_restorable=True)
    except HaopError as error:
        message = f"the newest backup is incremental, and a full one failed: {error.message}"
        return (
            Finding(
                code="backup-failed", severity=Severity.ERROR, node=Archive.name, message=message, hint="haop backup"
            ),
        )
    return ()


def _host_suffix(service: BackupService) -> str:
    return f" on {service.cluster.project.spec.host_of(service.name)}" if service.archive.second_host else ""


def verify(cluster: Cluster, ids: Sequence[str], progress: Progress) -> tuple[Sequence[str], Sequence[str]]:
    """Read every byte of these backups (default: all) and every WAL record. Returns the IDs and the problems."""
    services, verified, problems = BackupService.all_of(cluster, running=False), list[str](), list[str]()
    for service in services:
        own = [name for name in ids if _service_with_backup(services, name) is service]
        if own or not ids:
            names, found = _verify(service, own, progress)
            verified += names
            problems += [f"{problem}{_host_suffix(service)}" for problem in found]
    return verified, problems


def _service_with_backup(services: Sequence[BackupService], name: str) -> BackupService:
    """Return the service whose repository has the named backup; the first service if none has it."""
    if len(services) > 1:
        for service in services:
            with started(service.cluster, service.name):
                if any(each.id == name for each in service.read(nowait=True).backups):
                    return service
    return services[0]


def _verify(service: BackupService, ids: Sequence[str], progress: Progress) -> tuple[Sequence[str], Sequence[str]]:
    problems = []
    with started(service.cluster, service.name):
        found = service.read(nowait=True)
        if not ids:
            ids = [each.id for each in found.backups]
            problems += [f"backup {name}: its file {name}.info is missing or damaged" for name in found.unreadable]
        for name in ids:
            with progress.step(f"verify backup {name}"):
                try:
                    service.run("verify", name)
                except HaopError as error:
                    problems.append(f"backup {name}: {error.message}")
        present = {None, *(each.id for each in found.backups)}
        orphans = (each for each in found.backups if each.id in ids and each.parent not in present)
        problems += [f"backup {each.id}: its parent {each.parent} is missing" for each in orphans]
        with progress.step("verify WAL"):
            problems += [f"WAL: {problem}" for problem in _verify_wal(service, service.read(nowait=True))]
    return ids, problems


def _verify_wal(service: BackupService, found: Repository) -> list[str]:
    """Verify the current history and those abandoned by restores; report damaged segments to the service."""
    damaged: dict[str, str] = {}
    problems, seen = list[str](), set[tuple[int, int]]()
    for history in dict.fromkeys([found.history, *(found.history_of(each.left) for each in found.restores)]):
        for whole in choice.wal_runs(found, history):
            if rest := tuple(each for each in whole.segments if each not in seen):
                problems += _read_all(service, found, history, _starting_at(found, whole, rest[0][1]), damaged)
            seen |= {*whole.segments}
    with tolerated("the result for the WAL was not stored for haop status"):  # the disk may be full
        service.run("damaged", *damaged)
    return [*damaged.values(), *dict.fromkeys(problems)]


def _read_all(
    service: BackupService, found: Repository, history: History, wal: WalRun, damaged: dict[str, str]
) -> Iterator[str]:
    """Scan the segments, also past damage. Adds to `damaged`, and yields problems about WAL missing at the end."""
    last = wal.segments[-1][1]
    while (scan := service.scan(wal.arguments())).damaged:
        damaged[scan.damaged] = f"segment {scan.damaged} is damaged at {scan.end}"
        number = next(number for key in wal.segments if found.name(*key) == scan.damaged for number in key[1:])
        if number == last:
            return
        wal = _starting_at(found, wal, number + 1)
    needed = any(
        history.has(each.timeline, each.end) and found.number(each.start) <= last + 1 and not found.is_standalone(each)
        for each in found.backups
    )
    if history == found.history and needed:
        if wal.gap:
            yield f"segment {wal.gap} is missing"
        elif scan.end and (lost := choice.lost_tail_reason(found, wal, scan.end)):
            yield lost


def _starting_at(found: Repository, wal: WalRun, number: int) -> WalRun:
    segments = tuple(each for each in wal.segments if each[1] >= number)
    return replace(wal, start=Lsn(number * found.segment_bytes), segments=segments)


def retention_findings(spec: ClusterSpec) -> tuple[Finding, ...]:
    """Return a warning if no backup is pruned because `backup.keep` has the ambiguous unit `m`."""
    archive = spec.sidecars.get(Archive.name)
    if not isinstance(archive, Archive) or not (count := archive.ambiguous_keep):
        return ()
    return (
        Finding(
            code="backup-keep-ambiguous",
            severity=Severity.WARNING,
            message=f'backup.keep = "{count}m" can mean {count} minutes or {count} months: no backup is pruned',
            hint=Hint(
                f'write "{count}min" for minutes or "{count}mo" for months in haop.toml, then: haop up --yes', "up"
            ),
        ),
    )


def prune(services: Sequence[BackupService], confirm: Callable[[Sequence[str]], None]) -> Sequence[str]:
    """Remove unneeded backups older than `keep`, and the WAL before the remaining ones. Returns the removed IDs."""
    if expired := [name for service in services for name in service.run("prune", "doomed").split()]:
        confirm(expired)
    with audited(services[0].cluster.project, "backup prune") as outcome:
        removed = [name for service in services for name in service.run("prune").split()]
        outcome.detail = ", ".join(removed) or "nothing"
    return removed


def set_kept(cluster: Cluster, name: str, *, kept: bool) -> None:
    """Exempt a backup from pruning, or lift the exemption."""
    service = _service_with_backup(BackupService.all_of(cluster), name)
    with audited(cluster.project, "backup keep" if kept else "backup unkeep") as outcome:
        service.run("keep" if kept else "unkeep", name)
        outcome.detail = name


def create_restore_point(cluster: Cluster, name: str) -> str:
    """Create a restore point; returns its LSN.

    Raises:
        NoPrimary: there is no primary.
    """
    services = BackupService.all_of(cluster)
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    with audited(cluster.project, "restore-point") as outcome:
        with connected(primary.endpoint, cluster.accounts.admin) as link:
            lsn = replication.create_restore_point(link, name)
        for service in services:
            service.run("point", name, str(lsn), str(primary.server.timeline))
        outcome.detail = f"{name} at {lsn}"
    return str(lsn)
