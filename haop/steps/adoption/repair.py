"""`haop adopt` for an adopted service: restores the project folder and the override, and reconnects the service."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from haop.addons.endpoint.feature import FEATURE as ENDPOINT
from haop.application import (
    compose_project,
    database_service,
    gitignore,
    override_file,
    override_record,
    override_refresh,
    start_command,
)
from haop.application.adoption_record import AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.application.records import HOSTS_OVERRIDE
from haop.backup.files.feature import FEATURE as FILE_BACKUP
from haop.core.cluster import Cluster
from haop.core.operations import join, render, status
from haop.core.operations.apply import apply
from haop.core.project import CONFIG, ENV, Project, audit, load, locks, migration, moved, unfinished
from haop.errors import Refused
from haop.steps.adoption import adopt, override_placement, override_setup
from haop.steps.adoption.container import connect_client
from haop.steps.adoption.facts import OldContainer, OverridePlacement
from haop.steps.adoption.lost_folder import LostFolder
from haop.system.programs import defer_signals
from haop.system.progress import Progress


@dataclass(frozen=True, slots=True, kw_only=True)
class RepairPlan:
    """The plan for reconnecting an adopted service to its cluster."""

    root: Path
    record: AdoptionRecord
    lost: LostFolder | None
    files: Sequence[str]  # The paths of --file.
    present: Override  # The override in the file in which it is, or was.
    is_written: bool  # That file has the override.
    start: OverridePlacement
    is_replaced: bool  # The service's container was created without the override.
    problem: str | None  # None if there is nothing to do.


def plan(root: Path, record: AdoptionRecord, files: Sequence[str], lost: LostFolder | None = None) -> RepairPlan:
    """Find what keeps an adopted service from reaching its cluster, and return the repair's plan. Changes nothing.

    Raises:
        Refused: Compose cannot read the files, or the cluster has moved to a folder that is gone.
    """
    assert record.override
    incomplete = root if lost else _incomplete_successor(root)
    project = None if incomplete else _serving_project(root)
    recorded = (project and override_record.override_of(project)) or record.override
    present, container = override_file.as_on_disk(recorded, root), _service_container(recorded)
    override_file.require_separable(present)
    is_written = override_file.is_written(present)
    is_replaced = bool(container and not container.managed_by_haop)
    start = _placement(root, record, present, container, files)

    name = Path(present.file).name
    problem: str | None
    if not project:
        problem = f"haop's files in {incomplete} are missing"
    elif not is_written:
        problem = f"haop's override is missing in {name}"
    elif project.spec.hosts and not override_file.is_for_hosts(present):
        problem = f"haop's override in {name} is from before the move"
    elif is_replaced:
        problem = f"it was started without haop's override in {name}"
    elif not _has_same_files(start.override, recorded):
        problem = "its stack is started with other Compose files"
    else:
        problem = _outage_reason(project, container)
    return RepairPlan(
        root=root,
        record=record,
        lost=lost,
        files=files,
        present=present,
        is_written=is_written,
        start=start,
        is_replaced=is_replaced,
        problem=problem,
    )


def execute(repair: RepairPlan, progress: Progress) -> status.Assessment | None:
    """Restore the project folder and the override, and start the adopted service. Idempotent.

    Returns the cluster's status; None on a follower, whose service is not started.
    """
    if repair.lost:
        repair = _write_lost_folder(repair, repair.lost, progress)
    if successor := _incomplete_successor(repair.root):
        _write_successor(successor, progress)
    cluster = Cluster.of(_serving_project(repair.root))
    if cluster.project.spec.follows:
        _repair_on_follower(repair, cluster, progress)
        return None
    if cluster.project.spec.hosts:
        return _repair_over_hosts(repair, cluster, progress)
    return _repair_on_one_machine(repair, cluster, progress)


def _placement(
    root: Path, record: AdoptionRecord, present: Override, container: OldContainer | None, files: Sequence[str]
) -> OverridePlacement:
    """Choose the file for the override, among those with which the operator starts the stack."""
    started = _started_project(present, container)
    if files:
        started = start_command.with_files(started, files)
    # If the override's file was lost, a start without it does not show that the operator names the files with -f.
    may_create = not (files or Path(present.file).exists())
    return override_placement.choose_file(present, started, record.taken.volume, root, may_create=may_create)


def _started_project(present: Override, container: OldContainer | None) -> ComposeProject:
    """Return the container's Compose project if the override has had no effect on it; else the recorded one."""
    if not (container and container.project and compose_project.existing_files(container.project)):
        return present.project
    later_file_may_overrule = not container.running and present.file in container.project.files[:-1]
    if later_file_may_overrule or not container.managed_by_haop:
        return container.project
    return present.project


def _has_same_files(one: Override, other: Override) -> bool:
    return one.file == other.file and [*one.project.files] == [*other.project.files]


def _write_lost_folder(repair: RepairPlan, lost: LostFolder, progress: Progress) -> RepairPlan:
    """Write the project folder again, and plan anew, because the cluster's own records may be newer."""
    with progress.step(f"write {repair.root.name} again"):
        join.complete(repair.root, lost.files, lost.cluster)
    return plan(repair.root, AdoptionRecord.read(repair.root) or lost.record, repair.files)


def _write_successor(folder: Path, progress: Progress) -> None:
    with progress.step(f"write {folder.name} again"):
        restored = join.restore_over_hosts(folder).project
        gitignore.write_if_missing(folder, restored.spec)
    render.write_stack(Cluster.of(load(folder)), progress, is_urgent=True)


def _repair_on_one_machine(repair: RepairPlan, cluster: Cluster, progress: Progress) -> status.Assessment:
    with _locked(cluster.project):
        unfinished.require_allowed(cluster.project, "up", changing=True)
        apply(cluster, progress)  # `haop down` removes the network that the service needs.
        record = _write_override(repair, cluster, progress)
    return adopt.execute(repair.root, record, progress)


def _repair_on_follower(repair: RepairPlan, cluster: Cluster, progress: Progress) -> None:
    """Only create the service's container. It starts with the promotion."""
    with _locked(cluster.project):
        override = _write_override(repair, cluster, progress).override
        assert override, "the record was saved with it"
        compose_project.create(override.project, override.service)


def _repair_over_hosts(repair: RepairPlan, cluster: Cluster, progress: Progress) -> status.Assessment:
    """Start only what runs on the application's machine. The hosts need nothing."""
    with _locked(cluster.project):
        _write_override(repair, cluster, progress)
        database_service.point_at_cluster(cluster, progress)
        ENDPOINT.after_up(cluster, progress)
        FILE_BACKUP.after_up(cluster, progress)
        return status.observe(cluster)


@contextmanager
def _locked(project: Project) -> Iterator[None]:
    """Hold the project's lock, with the project in today's format."""
    with locks.hold_project(project, "adopt"):
        migration.migrate_if_needed(project)
        yield


def _write_override(repair: RepairPlan, cluster: Cluster, progress: Progress) -> AdoptionRecord:
    """Write the override for this cluster into the chosen file, and return the saved record that has it."""
    project = cluster.project
    override_refresh.fill_endpoint_volume(cluster, progress)
    override = override_refresh.updated_override(project, repair.start.override)
    with progress.step(f"write {Path(override.file).name}"), defer_signals():
        override_setup.install(override, repair.record.taken.volume, former=repair.present)
        if project.spec.hosts:
            HOSTS_OVERRIDE.write(project, override)
        record = replace(repair.record, override=override).save(repair.root)
    audit.record(project, "adopt", f"haop's override is in {override.file}")
    return record


def _incomplete_successor(root: Path) -> Path | None:
    """Return the folder to which the cluster has moved, if it lacks files that haop can write again."""
    if not (departure := moved.departure(load(root))):
        return None
    folder = Path(departure.to)
    is_complete = (folder / CONFIG).exists() and (folder / ENV).exists()
    return folder if not is_complete and join.is_restorable(folder) else None


def _serving_project(root: Path) -> Project:
    """Return the project that the service must use: the one in `root`, or its successor after a move.

    The old cluster of a move has older data.
    """
    project = load(root)
    if not (departure := moved.departure(project)):
        return project
    if moved.is_arriving(Path(departure.to)) or not Path(departure.to, CONFIG).exists():
        unfinished.require_allowed(project, "up", changing=True)
    return load(Path(departure.to))


def _service_container(override: Override) -> OldContainer | None:
    """Return the adopted service's container; None if it has none, or was started from another folder."""
    with connect_client() as docker, suppress(Refused):  # Compose has just removed the container.
        if listed := docker.of_service(override):
            container = docker.find(listed["Id"])
            return container if _is_of_folder(container, Path(override.project.folder)) else None
    return None


def _is_of_folder(container: OldContainer, folder: Path) -> bool:
    if not container.project:
        return False
    if Path(container.project.folder).resolve() == folder.resolve():
        return True
    # After a rename of the folder, the container's labels keep the former path.
    return container.managed_by_haop and not compose_project.existing_files(container.project)


def _outage_reason(project: Project, container: OldContainer | None) -> str | None:
    """Return why the application cannot use the service; None if it can, or need not yet."""
    if project.spec.follows:
        return None  # On a follower the service starts with the promotion.
    if not (container and container.running):
        return "it does not run"
    return next((finding.message for finding in adopt.outage_findings(status.observe(Cluster.of(project)))), None)
