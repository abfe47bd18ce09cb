"""`haop up --from-backup`: recreates a cluster that has lost all its data from its backups."""

import logging
import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from haop.backup import choice, folder, previous_version, repository
from haop.backup.choice import Target
from haop.backup.config import Offsite, archives
from haop.backup.recovery import Recovery
from haop.backup.repository import Backup, History, Lineage, Repository, local_time
from haop.backup.restore import node_to_restore, require_hosts, restorable
from haop.backup.service import BackupService, OffsiteStore, started
from haop.core.cluster import Cluster, adopted_volume
from haop.core.cluster.feature import features, prepare_machine
from haop.core.operations import declared
from haop.core.operations.apply import apply
from haop.core.project import applied, locks
from haop.core.project.audit import audited
from haop.core.state.records import replacement
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.model.server import Fork
from haop.model.service import State
from haop.system.alongside import alongside
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import in_background

if TYPE_CHECKING:
    from concurrent.futures import Future

_LOG = logging.getLogger(__name__)
_LAST_SEGMENTS = 8  # segments to scan for the last commit of a lineage
_TIMELINE = "timeline-"


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The operator's options for restoring into a new cluster."""

    target: Target
    accept_loss: bool = False
    lineage: str | None = None  # the lineage that --line names
    store_time: datetime | None = None  # read the offsite store as it was at this time
    is_for_store: bool = False  # `lineage` and `store_time` mean nothing if a repository has the backups
    ask: Callable[[Sequence[Lineage]], Lineage]  # asks which of several lineages to restore
    confirm: Callable[[str], bool]  # asks whether to continue although commits may be missing


class Origin:
    """The repository or offsite store from which a new cluster is restored."""

    def __init__(self, service: BackupService, store: OffsiteStore | None, progress: Progress) -> None:
        """Prepare to read the offsite store, or without a store the service's repository.

        With a store, the service's repository starts empty, and the needed files are fetched into it.
        """
        self._service, self._store, self._progress = service, store, progress
        self._postgres = service.cluster.project.spec.postgres
        self._lineage: Lineage | None = None
        self._fetched: str | None = None  # the first segment
        self._configuration: Future[applied.Files] | None = None

    def recovery(self, request: Request) -> Recovery:
        """Choose which cluster's backups (the lineage) and which backup to restore, and return the planned recovery.

        Raises:
            Refused: the target cannot be reached, or the lineage is ambiguous.
        """
        with self._progress.step("list the offsite store" if self._store else "read the repository"):
            found = self._store.lineages() if self._store else self._local_lineages()
        if not found and request.store_time:
            hint = "name a later time with --store-as-of; the bucket must have kept its versions since then"
            raise Refused(f"the offsite store had no backup at {local_time(request.store_time)}", hint=hint)
        if not found:
            hint = (
                "check the store's path; if the backups were deleted, the key needs the right to list and read versions"
            )
            raise Refused("the offsite store has no backups", hint=hint)
        self._lineage = lineage = self._choose(found, request)
        try:
            previous_version.require_version(lineage, self._postgres)
            recovery = self._recover(lineage.repository, request)
            if request.lineage is None and (concurrent := self._concurrent_timelines(recovery)):
                recovery = self._recover(request.ask(concurrent).repository, request)
            _confirm_possible_loss(recovery, request)
            recovery.require_target()
        except Refused as error:
            if request.lineage is None and not lineage.repository.ended:
                previous_version.refuse_older_target(
                    request.target, found, SYSTEM_CLOCK.now(), offsite=self._store is not None
                )
            if others := [str(each) for each in found if each.name != lineage.name]:
                error.hint = Hint(
                    f"{error.hint}. Or choose another lineage with --line: {'. '.join(others)}", includes=[error.hint]
                )
            raise
        if lineage.repository.ended and request.lineage is None:
            recovery.warnings.append(f"this is the lineage {lineage}; what was written after that is not in it")
        elif lineage.restored_at and request.lineage is None and len(repository.active_lineages(found)) == 1:
            recovery.warnings.append(
                f"this is the lineage {lineage}. For an earlier one see: haop backup list --offsite"
            )
        return recovery

    def begin_configuration(self) -> None:
        """Begin to fetch the project's files that the store has for the chosen lineage, in the background."""
        if self._store and self._lineage:
            fetch = partial(self._store.configuration, self._lineage)
            self._configuration = in_background(fetch, name="the store's configuration")

    def configuration(self) -> applied.Files:
        """Return the files that `begin_configuration` fetches, if any."""
        return self._configuration.result() if self._configuration else {}

    def fetch_rest(self) -> str | None:
        """Fetch the other backups and the older WAL once the cluster runs. Returns the error message, if any."""
        if self._store and self._lineage and self._fetched:
            try:
                with self._progress.step("the cluster is running; fetch the other backups from the offsite store"):
                    self._store.fetch_rest(self._lineage, self._fetched)
            except HaopError as error:
                return f"the other backups were not fetched from the offsite store: {error.message}"
        return None

    def _local_lineages(self) -> Sequence[Lineage]:
        own = self._service.read(nowait=True)
        found = [Lineage(name=repository.ORIGINAL_LINEAGE, repository=own)]
        for writer in own.health.displaced:
            other = self._service.displaced(writer).read(nowait=True)
            found.append(
                Lineage(name=writer, repository=other, restored_at=other.restores[-1].at if other.restores else None)
            )
        return [*found, *self._service.previous_lineages(own)]

    def _choose(self, found: Sequence[Lineage], request: Request) -> Lineage:
        if request.lineage and request.lineage.removeprefix(_TIMELINE).isdecimal():
            timeline = int(request.lineage.removeprefix(_TIMELINE))
            if timeline in {1, *found[0].repository.histories}:
                return replace(found[0], repository=_up_to_timeline(found[0].repository, timeline))
        if request.lineage:
            lineage = next((each for each in found if each.name == request.lineage), None)
            if lineage is None:
                raise Refused(f"there is no lineage '{request.lineage}'", hint=". ".join(map(str, found)))
        elif len(possible := self._candidates(found)) > 1:
            with self._progress.step("read the last commit of each lineage"):
                possible = [replace(each, commit=self._last_commit_of(each)) for each in possible]
            lineage = request.ask(possible)
        else:
            (lineage,) = possible
        if lineage.damaged:
            hint = "if the bucket keeps versions, name a time before the damage: --store-as-of TIME"
            raise Refused(f"objects of the lineage {lineage.name} were overwritten or damaged", hint=hint)
        if self._service.read_only and lineage.name in found[0].repository.former:
            self._service = self._service.previous_version(lineage.name)
        elif not self._store and lineage.name != repository.ORIGINAL_LINEAGE:
            hint = (
                "move that folder elsewhere, name it as backup.repository in the haop.toml of a project that is not "
                "running, and repeat the command there without --line"
            )
            if lineage.repository.ended:
                hint = f"{previous_version.copy_command(lineage, offsite=False)}; or {hint}"
            raise Refused(
                f"the lineage {lineage.name} has a repository of its own: {lineage.repository.folder}", hint=hint
            )
        return lineage

    def _candidates(self, found: Sequence[Lineage]) -> Sequence[Lineage]:
        """Return the lineages that may be production."""
        if self._store:
            return repository.active_lineages(found)
        return [lineage for lineage in found if lineage.name not in found[0].repository.former]

    def _last_commit_of(self, lineage: Lineage) -> datetime | None:
        if lineage.damaged or lineage.repository.postgres not in {None, self._postgres}:
            return None
        content, history = lineage.repository, lineage.repository.history
        first = next(iter(content.numbers(history)[-_LAST_SEGMENTS:]), 0)
        service = self._service
        if self._store:
            self._store.fetch(lineage, content.name(content.highest, first))
        elif lineage.name != repository.ORIGINAL_LINEAGE:
            service = service.displaced(lineage.name)
        return _last_commit(service, content, history, first)

    def _recover(self, content: Repository, request: Request) -> Recovery:
        def fetch(backup: Backup, first_segment: tuple[int, int]) -> None:
            self._fetch(content.name(*first_segment), content.chain(backup))

        with self._progress.step("fetch a backup, and read its WAL" if self._store else "read the WAL"):
            return Recovery(self._service, content, request.target, accept_loss=request.accept_loss, fetch=fetch)

    def _fetch(self, segment: str, backups: Sequence[str] = ()) -> None:
        if self._store and self._lineage:
            self._store.fetch(self._lineage, segment, backups)
            first = self._fetched or segment
            self._fetched = min(segment[:8], first[:8]) + min(segment[8:], first[8:])

    def _concurrent_timelines(self, recovery: Recovery) -> Sequence[Lineage]:
        """Return the timelines that were written at the same time, as lineages to choose from; usually none.

        In format 2, a restored cluster wrote to the original's store, and both may have run at the same time.
        """
        content, history = recovery.repository, recovery.route.history
        if history != content.history or recovery.route.lsn:
            return ()
        found, restored_at, is_fetched = [], None, False
        for fork in history.forks:
            if recovery.choice.end < fork.at or not (began := _overlap_start(content, fork)):
                continue
            if self._store and _is_after_format_2(content, fork):
                continue
            first = content.number(fork.at)
            if not is_fetched:  # the first fork's fetch brings the WAL of all later timelines
                self._fetch(content.name(fork.timeline, first))
                is_fetched = True
            commit = _last_commit(self._service, content, content.history_of(fork.timeline), first)
            # Both ran at the same time if the new timeline has a transaction before the last commit of the old one.
            if commit and self._service.scan(choice.wal_run(content, history, fork.at).arguments(commit)).stop:
                truncated, restored_at = _up_to_timeline(content, fork.timeline), began
                found.append(Lineage(name=f"{_TIMELINE}{fork.timeline}", repository=truncated, commit=commit))
        if not found:
            return ()
        commit = _last_commit(self._service, content, history, content.number(history.forks[-1].at))
        return [
            *found,
            Lineage(name=f"{_TIMELINE}{history.timeline}", repository=content, restored_at=restored_at, commit=commit),
        ]


def _overlap_start(content: Repository, fork: Fork) -> datetime | None:
    """Return when a fork's child timeline was first written, if its parent was still written afterwards.

    Returns None otherwise, and if a restore has abandoned the parent.
    """
    own = [each for (timeline, _), each in sorted(content.segments.items()) if timeline == fork.timeline]
    later = [each.written for (timeline, _), each in content.segments.items() if timeline > fork.timeline]
    if not own or not later or own[-1].abandoned or any(each.left == fork.timeline for each in content.restores):
        return None
    return min(later) if own[-1].written >= min(later) else None


def _is_after_format_2(stored: Repository, fork: Fork) -> bool:
    """Return whether a store has WAL in zstd before a fork, which no restore of format 2 could have replayed.

    A store's times are those of the uploads, so they make many a failover look like an overlap. Disproving that would
    take a download of all WAL since.
    """
    ends = {each.timeline: stored.number(each.at) for each in stored.history.forks if each.at <= fork.at}
    return any(
        each.is_zstd and not each.abandoned and number < ends.get(timeline, 0)
        for (timeline, number), each in stored.segments.items()
    )


def _confirm_possible_loss(recovery: Recovery, request: Request) -> None:
    """Ask the operator whether to continue if commits before the target time may be missing, without proof.

    No data are overwritten here.
    """
    chosen, (_, until) = recovery.choice, recovery.repository.last_segment
    if recovery.accept_loss or not recovery.route.time:
        return
    if chosen.missing:
        warning = (
            f"{chosen.missing}. The WAL after that has no commit before the target; if that part has one, it is lost."
        )
        recovery.accept_loss = recovery.may_be_complete() and request.confirm(f"{warning} Before it: {chosen.reached}.")
    elif (
        chosen.open_ended
        and recovery.route.history == recovery.repository.history
        and until
        and until < recovery.route.time
    ):
        recovery.choice = replace(chosen, missing=f"nothing was archived after {local_time(until)}")
        recovery.accept_loss = request.confirm(
            f"{recovery.choice.missing}, which is before the target: {chosen.reached}."
        )


def _up_to_timeline(content: Repository, timeline: int) -> Repository:
    """Return the repository without the timelines after `timeline`."""
    restores = tuple(each for each in content.restores if each.left < timeline)
    return replace(content, timeline=timeline, restores=restores, health=replace(content.health, received=None))


def _last_commit(service: BackupService, content: Repository, history: History, first: int) -> datetime | None:
    """Return the time of the last commit in the WAL from segment `first` on."""
    wal = choice.wal_run(content, history, Lsn(first * content.segment_bytes))
    return service.scan(wal.arguments()).commit


def restore_first_node(
    cluster: Cluster, request: Request, progress: Progress, *, compares: bool
) -> tuple[Recovery, Origin]:
    """Restore a backup onto the first node of a cluster without data; `haop up` then starts the cluster.

    With `compares`, the caller will ask for the store's configuration.

    Raises:
        Refused: a node has data, another cluster uses the repository, or the target cannot be reached.
    """
    spec = cluster.project.spec
    services = BackupService.all_of(cluster, running=False)
    if request.store_time:
        OffsiteStore.of(cluster, request.store_time)
    declared.check(cluster)
    require_hosts(cluster)
    cluster.runtime.check_image()
    # Only a container can tell whether an adopted volume is empty.
    _require_empty(cluster, [node.name for node in spec.nodes if not node.volume])
    folder.check(cluster, restoring=True)
    prepare_machine(cluster, progress)
    if spec.application.volumes:
        named = (source for source, _, _ in spec.compose.mounts if not source.startswith("/"))
        adopted_volume.create_missing(cluster, *named)
    cluster.runtime.check(cluster.settings())
    apply(cluster, progress)
    _require_empty(cluster, [*spec.application.volumes])
    with _services_stopped_on_error(cluster):
        service = _best_service(services, request.target)
    node = node_to_restore(service, spec.nodes[0].name)
    with _services_stopped_on_error(cluster), audited(cluster.project, "restore", node=node) as outcome:
        cluster.runtime.start(service.service)
        found = service.read(nowait=True)
        if found.receiving:
            hint = "for a rehearsal or for staging, run this in its project: haop copy FOLDER"
            raise Refused(f"a running cluster writes to {found.folder}", hint=hint)
        if request.store_time and not (found.empty or request.is_for_store):
            hint = "to restore from the offsite store, name an empty folder as backup.repository"
            raise Refused(f"--store-as-of reads the offsite store, but {found.folder} has backups", hint=hint)
        store = OffsiteStore.of(cluster, request.store_time) if found.empty and Offsite.name in spec.sidecars else None
        if store:
            cluster.runtime.start(store.service)
        elif request.is_for_store:
            request = replace(request, lineage=None, store_time=None)
        elif Offsite.name in spec.sidecars and request.target == Target():
            _LOG.warning(
                "only %s is read. If that folder is an older copy, as from a snapshot of the machine, the offsite "
                "store has later commits: to restore those, name an empty folder as backup.repository",
                found.folder,
            )
        origin = Origin(service, store, progress)
        with _with_offsite_hint(cluster, offered=store is None):
            recovery = origin.recovery(request)
            if compares:
                origin.begin_configuration()
            with alongside(partial(_prepare_start, cluster)):
                recovery.stage(node, progress, "primary", note_of_new_cluster(recovery))
        outcome.detail = recovery.choice.summary
        service.run("restored")
        replacement.begin(cluster.project, replacement.FROM_BACKUP, are_older=True)
        restorable(cluster).activate_restored_data(node, node)
    return recovery, origin


def _prepare_start(cluster: Cluster) -> None:
    for feature in features(cluster.deployment):
        with suppress(HaopError, OSError):  # `haop up` does the same, and reports the error
            feature.beside_recovery(cluster)


def _best_service(services: Sequence[BackupService], target: Target) -> BackupService:
    """Return the backup service with the latest WAL, preferring those that have a backup for the target."""
    if len(services) == 1:
        return services[0]

    def rank(service: BackupService) -> tuple[bool, int, Lsn, float]:
        with started(service.cluster, service.name):
            found = service.read(nowait=True)
        try:
            has_target = bool(choice.find_route(found, target, SYSTEM_CLOCK.now()).backups)
        except Refused:
            has_target = False
        end, written = found.last_segment
        return has_target, found.highest, end, written.timestamp() if written else 0.0

    return max(services, key=rank)


def note_of_new_cluster(recovery: Recovery, *, is_copy: bool = False) -> str:
    """Return the note for the timeline history file that gives a restored cluster its own writer name."""
    end, _ = recovery.repository.last_segment
    writer = f"{SYSTEM_CLOCK.now():%Y%m%dT%H%M%SZ}-{secrets.token_hex(2)}"
    return repository.restore_note(recovery.repository.history, end, repository.COPY_PREFIX * is_copy + writer)


def _require_empty(cluster: Cluster, nodes: Sequence[str]) -> None:
    left = [name for name in nodes if cluster.runtime.state(name).state is not State.ABSENT]
    # A protected container makes new data at its first start. They do not admit haop, and are kept in a volume.
    if left and (cluster.deployment.manages_nodes or cluster.engine.observe().primary):
        hint = Hint("to restore a cluster that has data: haop restore", "restore")
        raise Refused(f"{' and '.join(left)} already {'have' if len(left) > 1 else 'has'} data", hint=hint)


@contextmanager
def _services_stopped_on_error(cluster: Cluster) -> Iterator[None]:
    """Stop the services on error, and on entry: the backup service may hold the lost cluster's lock."""

    def stop() -> None:
        for name in (Offsite.name, *archives(cluster.project.spec.sidecars)):
            if name in cluster.project.spec.sidecars:
                cluster.runtime.stop(name)

    stop()
    try:
        yield
    except BaseException:
        # If the lock is refused, the command that holds it decides about them.
        with (
            tolerated("the backup services may still run"),
            suppress(Refused),
            locks.hold_project(cluster.project, "up"),
        ):
            if not cluster.engine.observe().primary:  # another command may have started one during a question
                stop()
        raise


@contextmanager
def _with_offsite_hint(cluster: Cluster, *, offered: bool) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        if offered and Offsite.name in cluster.project.spec.sidecars:
            error.hint = Hint(
                f"{error.hint}. To restore from the offsite store, name an empty folder as backup.repository",
                includes=[error.hint],
            )
        raise
