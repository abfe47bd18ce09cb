"""`haop restore machine`, from top to bottom: `choose` and `check` change nothing, and `restore` does the rest."""

import os
import shlex
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from haop.application import exposure
from haop.backup.files.protocol import MOVED
from haop.backup.store import recovery_file
from haop.core.cluster import Cluster, command_lock
from haop.core.operations.status import Assessment
from haop.core.project import CONFIG, ENV, applied, migration
from haop.core.state.records import replacement
from haop.errors import Refused
from haop.restore import install, nodes, sequences
from haop.restore.machine import files, new_cluster, plan, project, secrets, whole_application
from haop.restore.machine.files import FileRestore
from haop.restore.machine.plan import Plan
from haop.restore.machine.records import STORE_RESTORE, StoreRestore
from haop.restore.machine.stored import StoredProject
from haop.restore.machine.whole_application import ApplicationStart
from haop.restore.outcome import RestoreOutcome
from haop.restore.preflight import Preflight
from haop.restore.request import MachineRequest, NodesRequest
from haop.steps.protect import swap
from haop.steps.protect.runtime import ContainerRuntime
from haop.system.dialogue import Operator, on_interrupt

_REHEARSAL = (
    "until you confirm that it replaces production, it sends no heartbeat, deletes nothing in the store, runs no jobs, "
    "and reaches no foreign server"
)
_START = {True: "start the application", False: "ask before starting the application; with --yes it stays stopped"}
_IDS = {
    None: f"unless you decline, {sequences.SKIPPED}",
    True: f"before the database starts, {sequences.SKIPPED}",
    False: "new rows may get the ids of lost rows",
}
_MOVED = "the backup of a planned move lacks no row, so no ids are skipped"
_ASK_PRODUCTION = "Does this machine replace production? For a rehearsal, answer no."
_ASK_START = "Start the application at the end? It may send real mail, and run its jobs."
_ASK_SKIP = "Skip ids ahead, so that no new row gets the id of a lost one?"


@dataclass(frozen=True, slots=True, kw_only=True)
class Chosen:
    """What a restore takes from the store, and where it puts that."""

    request: MachineRequest
    stored: StoredProject
    start: Path  # the working folder
    root: Path  # the project's folder
    project: Plan | None  # None: an earlier call has written the project
    files: FileRestore | None  # None: only the database comes back

    @property
    def is_moved(self) -> bool:
        """Whether this is the latest state of a planned move, which lacks no row."""
        return bool(self.files and self.files.stored.is_latest and MOVED in self.files.stored.chosen.snapshot.tags)

    @property
    def skips_ids(self) -> bool | None:
        """None: the operator is asked."""
        return False if self.is_moved and self.request.skips_ids is None else self.request.skips_ids

    def lines(self) -> Sequence[str]:
        """Return the plan for the operator."""
        if not self.project:
            return [f"go on with the restore of {self.stored.target} in {self.root}"]
        lines = [*self.project.lines(), *(self.files.lines() if self.files else ())]
        lines.append(_MOVED if self.is_moved and not self.skips_ids else _IDS[self.skips_ids])
        if self.files and self.stored.files:
            lines.append(_START[self.request.is_production])
        return lines if self.request.is_production else [*lines, _REHEARSAL]


@dataclass(frozen=True, slots=True)
class _Answers:
    is_production: bool
    skips_ids: bool
    starts_application: bool


@dataclass(frozen=True, slots=True)
class Restored:
    """A project whose database runs again."""

    cluster: Cluster
    assessment: Assessment
    outcome: RestoreOutcome


def choose(stored: StoredProject, start: Path, request: MachineRequest, operator: Operator) -> Chosen:
    """Choose the snapshot of the files and the project's folder, and plan the project."""
    snapshot = files.find(stored, request.source, operator) if request.with_files else None
    root = plan.project_folder(stored, start, has_files=bool(snapshot))
    planned = None if project.has_begun(root) else plan.make(stored, start, root, request, awaits_files=bool(snapshot))
    if not planned and request.image and stored.spec and stored.spec.container:
        hint = "name the image in the Compose file, and leave that option out"
        raise Refused("--image: the restore has begun", hint=hint)
    file_restore = None
    if snapshot and planned:
        file_restore = files.plan(snapshot, root, planned.spec)
        file_restore.require_unused()
    elif snapshot and project.has_restored_files(root):
        file_restore = files.plan(snapshot, root, project.open_written(root).project.spec)
    return Chosen(request=request, stored=stored, start=start, root=root, project=planned, files=file_restore)


def check(chosen: Chosen, checks: Preflight, operator: Operator) -> None:
    """Check the snapshot, and that no file of the user's is in the way. The database is checked once it is fetched."""
    writes = chosen.project.stand_in if chosen.project else ()
    if not chosen.files:
        checks.check_files(None, None, writes=writes)
        return
    checks.check_files(chosen.files.stored.chosen, chosen.files.stored.manifest, writes=writes)
    whole_application.check_updates(chosen.files, checks, operator)


def restore(chosen: Chosen, checks: Preflight, operator: Operator) -> Restored:
    """Ask, and bring back the files, the project, the database and the application. It goes on if it is repeated."""
    answers = _ask(chosen, checks, operator)
    _stage_project(chosen, answers, checks, operator)
    cluster, begun = _open_project(chosen)
    application = None
    if chosen.files:
        application = ApplicationStart(chosen.files, begun, checks, operator, starts=answers.starts_application)
    with (
        command_lock.held(cluster.project, cluster.engine, "restore", replacing=True),
        on_interrupt(operator.caution, lambda: "the restore is not complete; to go on, repeat this command"),
    ):
        cluster = _prepare_project(cluster, chosen)
        if replacement.pending(cluster.project) or (begun.has_data and not nodes.are_lost(cluster)):
            restored = install.take_over(cluster.project, checks, operator)
            assessment = install.start_earlier_data(cluster, checks, operator)
            operator.warn("the older backups were not fetched", "they are still there: haop backup list --offsite")
        else:
            if application:
                application.create_database(cluster.project)
            data = _activate_database(cluster, chosen, begun, checks, operator, skips_ids=answers.skips_ids)
            if chosen.files and application:
                chosen.files.fit_to_database(data.recovery, checks, operator)
                application.create_containers(data.cluster.project)
                application.expect_files(data.cluster.project)
            elif not chosen.request.with_files:
                files.expect_later(data.cluster.project, chosen.stored, chosen.request.source, operator)
            announce = partial(nodes.announce_writable, checks, operator)
            assessment = nodes.start(data, operator, on_writable=application.early if application else announce)
            nodes.verify(data, checks, operator)
            cluster, restored = data.cluster, install.summary(data.recovery)
    secrets.out_of_git(chosen.start, chosen.stored)
    outcome = _verify_application(cluster, begun, application, restored, checks)
    if assessment.status.primary:
        STORE_RESTORE.remove(cluster.project)
    return Restored(cluster, assessment, outcome)


def _ask(chosen: Chosen, checks: Preflight, operator: Operator) -> _Answers:
    request, may_ask = chosen.request, not operator.assumes_yes
    operator.confirm("Restore it on this machine?")
    checks.acknowledge()
    is_production = request.is_production or bool(chosen.project and may_ask and operator.allows(_ASK_PRODUCTION))
    skips_ids = operator.agrees(_ASK_SKIP) if chosen.skips_ids is None else chosen.skips_ids
    can_start = bool(chosen.files and chosen.stored.files)
    starts = request.is_production or (can_start and may_ask and operator.allows(_ASK_START))
    return _Answers(is_production, skips_ids, starts)


def _stage_project(chosen: Chosen, answers: _Answers, checks: Preflight, operator: Operator) -> None:
    """Restore the files and images, and write the project, unless an earlier call has. Nothing runs yet."""
    if not (planned := chosen.project):
        return
    if chosen.files:
        planned = whole_application.prepare(
            chosen.files, planned, chosen.start, chosen.request, checks=checks, operator=operator
        )
    project.write(planned, is_production=answers.is_production)


def _open_project(chosen: Chosen) -> tuple[Cluster, StoreRestore]:
    cluster = project.open_written(chosen.root)
    begun = STORE_RESTORE.read(cluster.project)
    assert begun
    if begun.url != chosen.stored.access.url:
        hint = "name that store, or use another folder"
        raise Refused(f"{chosen.root} is being restored from {begun.url}", hint=hint)
    if cluster.deployment.in_containers:
        secrets.of_written_project(chosen.root, chosen.stored, exposure.compose_of(cluster.project))
    return cluster, begun


def _prepare_project(cluster: Cluster, chosen: Chosen) -> Cluster:
    """Give the project the options of this call, and settle what an interrupted call has left."""
    migration.migrate_if_needed(cluster.project)
    cluster = project.with_options(cluster, chosen.stored, chosen.request)
    recovery_file.update(cluster.project)  # Otherwise `haop up` would ask to keep the file that was just used.
    if isinstance(cluster.runtime, ContainerRuntime):
        swap.resume(cluster.runtime)  # Before its first rename, that cancels the earlier restore.
    return cluster


def _activate_database(
    cluster: Cluster, chosen: Chosen, begun: StoreRestore, checks: Preflight, operator: Operator, *, skips_ids: bool
) -> nodes.Activated:
    """Fetch and recover the database, put it into place, and fit the configuration to it."""
    stored, source = chosen.stored, chosen.request.source
    if begun.has_data:  # They were deleted since.
        STORE_RESTORE.write(cluster.project, replace(begun, has_data=False))
    has_record = bool(chosen.files and chosen.files.stored.manifest.docker.all_containers)
    project.create_protected_container(cluster, operator, has_record=has_record)
    if stored.is_chosen:
        source = replace(source, lineage=stored.lineage.name)
    has_stored_config_changed = not begun.is_new_cluster and begun.digest != applied.digest(stored.files)
    request = NodesRequest(source=source, skips_ids=skips_ids, lacks_no_row=chosen.is_moved, is_for_store=True)
    data = nodes.activate(cluster, request, checks, operator, compares_config=has_stored_config_changed)
    if begun.is_new_cluster:
        return replace(data, cluster=new_cluster.fitted_to_data(data.cluster, data.recovery))
    return data


def _verify_application(
    cluster: Cluster, begun: StoreRestore, application: ApplicationStart | None, restored: str, checks: Preflight
) -> RestoreOutcome:
    """Start the application if that is still due, observe it, and return the outcome of the whole restore."""
    next_step = _about_new_cluster(cluster) if begun.is_new_cluster else begun.next_step
    if not application:
        return checks.outcome([restored], next_step or None)
    if begun.is_new_cluster:
        checks.note(next_step)
    application_step = application.finish(cluster)
    return checks.outcome([restored, application.summary], application_step)


def _about_new_cluster(cluster: Cluster) -> str:
    spec, folder = cluster.project.spec, shlex.quote(os.path.relpath(cluster.project.root))
    return (
        f"{spec.owner} has a new password. To keep the former one, set it as DATABASE_PASSWORD in {ENV}; add your "
        f"former settings to {CONFIG}; then: haop -C {folder} up"
    )
