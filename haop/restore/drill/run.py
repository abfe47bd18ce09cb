"""The steps of `haop drill restore --offsite` and of `haop backup verify --offsite`."""

import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, cast

from haop.backup import repository
from haop.backup.config import Archive, Offsite, archive_with_files
from haop.backup.files.feature import task_of
from haop.backup.files.jobs import FileRepository
from haop.backup.files.status import StatusStore
from haop.backup.files.task import Task
from haop.backup.repository import Lineage
from haop.backup.store import recovery_file
from haop.backup.store.access import STORE, StoreAccess
from haop.backup.store.last_drill import LastDrill, showing_scheduled_drill
from haop.backup.store_hint import store_hint
from haop.clients.docker.containers import Containers
from haop.clients.postgres.connection import Unanswered
from haop.core.cluster import Cluster
from haop.core.project import CONFIG, ENV, Project, actor, differences, env_file, locks
from haop.core.runtimes.local.runtime import LocalRuntime
from haop.core.state.records.runtimes import NODE_FOLDERS
from haop.errors import HaopError, HostUnreachable, Refused
from haop.model.hint import Hint
from haop.model.text import elapsed_seconds, one_line, shortened
from haop.restore.checks import room
from haop.restore.drill import database, history, production, store
from haop.restore.drill.production import Catalog, Primary
from haop.restore.drill.records import FRUITLESS_DOWNLOADS, OPERATOR_LOCK, Downloads, OffsiteReport
from haop.restore.drill.scratch import Halted, NoRoom, Processes, Scratch
from haop.restore.drill.snapshot import SnapshotCheck
from haop.restore.drill.store import SandboxStore
from haop.restore.machine import files as machine_files
from haop.restore.machine import stored
from haop.restore.machine.stored import StoredProject
from haop.restore.request import Source
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

if TYPE_CHECKING:
    from haop.system.dialogue import Operator

_LONGEST_PROBLEM = 1000  # rclone names the cause last, after a long URL
_PROVES_LESS = "so the objects were only verified as a stream. That proves less: nothing was restored"


class NotUploaded(Exception):
    """The store has not got its first backup and the WAL since then."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Occasion:
    """Why a drill runs."""

    is_scheduled: bool = False
    awaits_upload: bool = False  # it is the first of this store: it may raise `NotUploaded`
    approved_by: str = ""
    ticket: str = ""
    reason: str = ""


def drill(cluster: Cluster, variables: Mapping[str, str], occasion: Occasion, progress: Progress) -> OffsiteReport:
    """Simulate a lost machine, with these variables of the recovery file. Stores the report, and returns it.

    Raises:
        Refused: the project has no store, or the drill cannot run here or now.
        NoPrimary: there is no production to compare with.
    """
    began = time.monotonic()
    with _scratch(cluster, variables, is_scheduled=occasion.is_scheduled) as scratch:
        primary = Primary.find(cluster)
        steps = _Steps(cluster, scratch, variables, occasion, progress)
        report = steps.report
        try:
            with production.yielding(cluster.project, scratch, primary, is_scheduled=occasion.is_scheduled):
                steps.drill(primary)
            report.verdict = "missed" if report.problems else "passed"
        except (Halted, Unanswered, HostUnreachable) as error:
            report.caveat = f"the drill has yielded, and proves nothing: {error}"
    report.total_seconds = time.monotonic() - began
    if report.verdict != "inconclusive" or not occasion.is_scheduled:
        history.save(cluster.project, report)
    return report


def verify(cluster: Cluster, variables: Mapping[str, str], progress: Progress) -> OffsiteReport:
    """Verify every object that a lost machine needs as a stream, without a primary. Stores a failure, or its end."""
    with _scratch(cluster, variables, is_scheduled=False, compares=False) as scratch:
        steps = _Steps(cluster, scratch, variables, Occasion(), progress)
        try:
            with production.yielding(cluster.project, scratch, None, is_scheduled=False):
                steps.verify()
        except Halted as error:
            raise Refused(f"the store was not verified: {error}", hint="repeat the command afterwards") from None
    report, last_drill = steps.report, LastDrill.of(cluster.project)
    with tolerated("the status does not get the result of the verification", HaopError, OSError):
        if report.problems:
            report.verdict = "missed"
            history.save(cluster.project, report)
        elif (last := last_drill.load()) and last.problems and not last.is_restored:
            last_drill.forget()
    return report


def docker_of(cluster: Cluster) -> Containers | None:
    """Return the engine of the drill: this machine's; over hosts the repository's, unless the files are here."""
    spec = cluster.project.spec
    if not spec.deployment.in_containers:
        return None
    if spec.hosts and cluster.project.uses_folder and not task_of(cluster):
        return cluster.runtime.containers(Archive.name)
    return Containers(spec.name, cluster.secrets.cluster_id)


@contextmanager
def _scratch(
    cluster: Cluster, variables: Mapping[str, str], *, is_scheduled: bool, compares: bool = True
) -> Iterator[Scratch]:
    project = cluster.project
    if Offsite.name not in project.spec.sidecars:
        raise Refused("this cluster has no offsite store", hint=store_hint(project.spec))
    if not variables:  # no verdict: the owner may have moved the file, and the store may be whole
        path = recovery_file.path_of(project)
        raise Refused(f"the recovery file {path} is missing, or cannot be read", hint=Hint("write it: haop up", "up"))
    if archive_with_files(project.spec.sidecars):
        task = task_of(cluster)
        if not task and project.spec.hosts:
            machine = StatusStore.of(project).read().machine or "the application's machine"
            raise Refused(f"the application's files are on {machine}", hint="run the command there")
        if compares and not (task and task.selection.layout):
            raise Refused("haop has not examined the application's mounts", hint=Hint("haop up", "up"))
    with ExitStack() as stack:
        lock = locks.locked(project.records.parent, OPERATOR_LOCK.path(project), {"actor": actor()})
        if is_scheduled:
            stack.enter_context(showing_scheduled_drill(project.records))
        elif not stack.enter_context(lock):
            raise Refused("another drill or verification reads the offsite store", hint="wait until it ends")
        name = f"{project.spec.name}-{'scheduled' if is_scheduled else 'offsite'}-drill"
        if not (docker := docker_of(cluster)):
            assert isinstance(cluster.runtime, LocalRuntime)
            yield Scratch(Processes(NODE_FOLDERS.path(project), cluster.runtime.run_as), name)
        elif project.spec.hosts:
            yield Scratch(docker, name, store_network="host")
        else:
            stack.enter_context(closing(docker.client))
            network = project.spec.name if docker.have_networks(project.spec.name) else "bridge"
            yield Scratch(docker, name, store_network=network)


class _Steps:
    """The steps of one drill. Each adds to the report, and a fault of the store ends only its own step."""

    def __init__(
        self, cluster: Cluster, scratch: Scratch, variables: Mapping[str, str], occasion: Occasion, progress: Progress
    ) -> None:
        self._scratch, self._variables, self._occasion, self._progress = scratch, variables, occasion, progress
        self._cluster, self._project, now = cluster, cluster.project, SYSTEM_CLOCK.now()
        self.report = OffsiteReport(
            id=f"{now:%Y%m%dT%H%M%S.%f}"[:-3] + "Z-offsite",
            at=now.isoformat(timespec="milliseconds"),
            cluster=self._project.spec.name,
            store=recovery_file.variables(self._project)[STORE],
            operator="the schedule" if occasion.is_scheduled else actor(),
            approved_by=occasion.approved_by,
            ticket=occasion.ticket,
            reason=occasion.reason,
        )

    def drill(self, primary: Primary) -> None:
        """Commit, wait until the store has that commit, restore, and compare."""
        with self._reporting(""), SandboxStore.opened(self._cluster, self._scratch, self._access()) as reader:
            candidates = self._candidates(reader)
            before = primary.catalog()
            lineage, token = self._await_commit(reader, candidates, primary)
            if self._occasion.is_scheduled:
                FRUITLESS_DOWNLOADS.update(
                    self._project, lambda old: Downloads(old.count + 1 if old else 1, time.time())
                )
            found = self._read(reader, lineage)
            free, total = reader.sandbox.disk()
            with self._reporting("the database cannot be restored: "):
                try:
                    database.require_room(found.lineage, self._project.spec.postgres, free, total)
                    self._restore(found, primary, before, token, room.reserve(total))
                except NoRoom as error:
                    self.report.method, self.report.caveat = "stream", f"{error}, {_PROVES_LESS}"
                    self._stream(reader, found.lineage)
            self.report.lacks += tuple(database.unlogged_tables(before))
            self._check_files(reader, found, task_of(self._cluster))
            self._compare_configuration(reader, found)

    def verify(self) -> None:
        """Read the objects of the database and of the files."""
        self.report.method = "stream"
        with self._reporting(""), SandboxStore.opened(self._cluster, self._scratch, self._access()) as reader:
            for lineage in self._candidates(reader):
                found = self._read(reader, lineage)
                with self._reporting("the database cannot be restored: "):
                    self._stream(reader, found.lineage)
            self._check_files(reader, found, None)

    @contextmanager
    def _reporting(self, prefix: str) -> Iterator[None]:
        try:
            yield
        except Unanswered, HostUnreachable:  # of production, and not of the store
            raise
        except HaopError as error:
            self._scratch.check()
            self.report.problems += (prefix + shortened(one_line(error.message), _LONGEST_PROBLEM),)

    def _access(self) -> StoreAccess:
        name = recovery_file.path_of(self._project).name
        if not recovery_file.opens_same_backups(self._variables, recovery_file.variables(self._project)):
            raise HaopError(
                f"the recovery file {name} is outdated: production writes to another store, or with another password; "
                "haop up writes it again"
            )
        return StoreAccess.from_variables(self._variables)

    def _candidates(self, reader: SandboxStore) -> list[Lineage]:
        """Return the lineages among which `haop restore machine` would let the operator choose."""
        with self._progress.step("list the offsite store"):
            found = [*repository.active_lineages(reader.lineages())]
        if uploads := [each.last_write for each in found if each.last_write]:
            self.report.last_upload_age_seconds = max(0.0, (SYSTEM_CLOCK.now() - max(uploads)).total_seconds())
        if not any(each.repository.backups or each.damaged for each in found):
            if self._occasion.awaits_upload:
                raise NotUploaded
            raise HaopError(f"the store has {'WAL, but ' if found else ''}no backup: a lost machine cannot come back")
        return found

    def _await_commit(self, reader: SandboxStore, candidates: list[Lineage], primary: Primary) -> tuple[Lineage, str]:
        """Return production's lineage, and the token of the commit if that has arrived."""
        token, position = primary.commit()  # first, because an idle server may not have begun its present segment
        if self._occasion.awaits_upload and not any(map(reader.reached, candidates)):
            raise NotUploaded
        began = time.monotonic()
        with self._progress.step("wait until a new commit is in the store"):
            lineage = reader.await_commit(candidates, primary, token, position)
        self.report.waited_seconds = time.monotonic() - began
        if not lineage:
            waited = elapsed_seconds(store.ARRIVAL_SECONDS)
            self.report.problems += (f"a commit did not reach the store within {waited}; see haop logs --node offsite",)
            return candidates[-1], ""
        self.report.commit_delay_seconds = self.report.waited_seconds
        if len(candidates) > 1:
            self.report.lacks += (
                f"certainty which backup history is production's: name it with --line {lineage.name}",
            )
        return lineage, token

    def _read(self, reader: SandboxStore, lineage: Lineage) -> StoredProject:
        self.report.lineage = lineage.name
        # With a lineage, nobody is asked.
        return stored.read(reader.access, Source(lineage=lineage.name), cast("Operator", self._progress), reader.run)

    def _compare_configuration(self, reader: SandboxStore, found: StoredProject) -> None:
        project = self._project
        if project.spec.hosts and found.of_hosts:  # The timer has no `.env` to compare it with.
            return
        if not Offsite.among(project.spec.sidecars)[Offsite.name].include_configuration or project.spec.hosts:
            self.report.lacks += (f"{CONFIG}, {ENV} and the certificates, which the store does not get",)
            return
        deadline = time.monotonic() + store.ROUND_SECONDS  # `haop up` may just have applied an edit
        while (problem := _other_configuration(found, project)) and time.monotonic() < deadline:
            with self._progress.step("wait until the store has the present configuration"):
                time.sleep(store.ROUND_SECONDS / 8)
            found = self._read(reader, found.lineage)
        self.report.problems += (problem,) if problem else ()

    def _restore(self, found: StoredProject, primary: Primary, before: Catalog, token: str, reserve: int) -> None:
        report, began = self.report, SYSTEM_CLOCK.now()
        copy = database.restore(
            self._cluster, self._scratch, found.access, found.lineage, primary, reserve=reserve, progress=self._progress
        )
        report.backup, report.read_bytes = copy.backup.id, copy.read_bytes
        report.restore_seconds, report.check_seconds = copy.restore_seconds, copy.check_seconds
        report.last_commit_age_seconds = max(0.0, (began - (copy.last_commit or copy.backup.ended)).total_seconds())
        report.problems += (*copy.problems, *store.unusable_backups(found.lineage, copy.backup))
        if token and token not in copy.tokens:
            report.commit_delay_seconds = None
            report.problems += ("the restored copy lacks the drill's commit: the store has another server's data",)
        after = primary.catalog()
        report.problems += tuple(database.missing_relations(before, after, copy.relations))
        compared = before.keys() & after.keys() & copy.relations
        report.tables = sum(bool(table) for _, table in compared)
        report.databases = len(compared) - report.tables

    def _stream(self, reader: SandboxStore, lineage: Lineage) -> None:
        with self._progress.step("verify the backup and its WAL as a stream"):
            backup, count = reader.verify(lineage)
        self.report.backup = backup.id
        self.report.read_bytes += count
        self.report.problems += tuple(store.unusable_backups(lineage, backup))

    def _check_files(self, reader: SandboxStore, found: StoredProject, task: Task | None) -> None:
        """Read the snapshot's data, and with a task compare it with production."""
        spec, access = self._project.spec, found.access
        if not archive_with_files(spec.sidecars):
            if spec.container or spec.application.service:
                self.report.lacks += ("the application's folder and volumes: files under [backup] is not true",)
            return
        cluster_id = self._cluster.secrets.cluster_id
        snapshots = FileRepository.in_store(spec.name, cluster_id, access.offsite, access.variables)
        with self._reporting("the files cannot be restored: "):
            chosen = machine_files.choose(snapshots, found, Source(), self._progress)
            status = StatusStore.of(self._project)
            check = SnapshotCheck(self.report, self._scratch, chosen, status, self._progress)
            check.run(task, reader.sandbox.disk(), is_scheduled=self._occasion.is_scheduled)


def _other_configuration(found: StoredProject, project: Project) -> str | None:
    """Return how the store's `haop.toml` and `.env` differ from those that the cluster runs with."""
    if not found.files:
        return f"the store lacks {CONFIG} and {ENV}"
    old, new = env_file.values(found.text(ENV)), env_file.values(project.text(ENV))
    keys = differences.changed_keys(found.text(CONFIG), project.config)
    keys += [key for key in old | new if old.get(key) != new.get(key)]
    return f"the store's configuration has other values of {', '.join(keys)}" if keys else None
