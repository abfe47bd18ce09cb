"""`haop adopt` for an adopted service: restores the project folder and the override, and reconnects the service."""

from collections.abc import Sequence
from contextlib import suppress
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
    files: Sequence[str]  # of --file
    present: Override  # where the override is, or was
    is_written: bool
    start: OverridePlacement
    is_replaced: bool  # its container was created without the override
    problem: str | None  # None: there is nothing to do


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
    started = present.project
    if container and container.project and compose_project.existing_files(container.project):
        may_be_overruled = not container.running and present.file in container.project.files[:-1]  # by a later file
        if is_replaced or may_be_overruled:
            started = container.project
    if files:
        started = start_command.with_files(started, files)
    # A start without a file that was lost is no sign of -f.
    may_create = not (files or Path(present.file).exists())
    chosen = override_placement.choose_file(present, started, record.taken.volume, root, may_create=may_create)

    name, problem = Path(present.file).name, None
    if not project:
        problem = f"haop's files in {incomplete} are missing"
    elif not is_written:
        problem = f"haop's override is missing in {name}"
    elif project.spec.hosts and not override_file.is_for_hosts(present):
        problem = f"haop's override in {name} is from before the move"
    elif is_replaced:
        problem = f"it was started without haop's override in {name}"
    elif chosen.override.file != recorded.file or [*chosen.override.project.files] != [*recorded.project.files]:
        problem = "its stack is started with other Compose files"
    elif not project.spec.follows:  # there the service starts with the promotion
        problem = _outage_reason(project, container)
    return RepairPlan(
        root=root,
        record=record,
        lost=lost,
        files=files,
        present=present,
        is_written=is_written,
        start=chosen,
        is_replaced=is_replaced,
        problem=problem,
    )


def execute(repair: RepairPlan, progress: Progress) -> status.Assessment | None:
    """Restore the project folder and the override, and start the adopted service. Idempotent.

    Returns the cluster's status; None on a follower, whose service is not started.
    """
    root = repair.root
    if lost := repair.lost:
        with progress.step(f"write {root.name} again"):
            join.complete(root, lost.files, lost.cluster)
        # The cluster's own records may be newer.
        repair = plan(root, AdoptionRecord.read(root) or lost.record, repair.files)
    if successor := _incomplete_successor(root):
        with progress.step(f"write {successor.name} again"):
            restored = join.restore_over_hosts(successor).project
            gitignore.write_if_missing(successor, restored.spec)
        render.write_stack(Cluster.of(load(successor)), progress, is_urgent=True)
    project = _serving_project(root)
    cluster = Cluster.of(project)
    with locks.hold_project(project, "adopt"):
        migration.migrate_if_needed(project)
        if not (project.spec.follows or project.spec.hosts):
            unfinished.require_allowed(project, "up", changing=True)
            apply(cluster, progress)  # `haop down` removes the network that the service needs
        override_refresh.fill_endpoint_volume(cluster, progress)
        override = override_refresh.updated_override(project, repair.start.override)
        with progress.step(f"write {Path(override.file).name}"), defer_signals():
            override_setup.install(override, repair.record.taken.volume, former=repair.present)
            record = _save_override(repair, project, override)
        audit.record(project, "adopt", f"haop's override is in {override.file}")
        if project.spec.follows:
            compose_project.create(override.project, override.service)
            return None
        if project.spec.hosts:
            database_service.point_at_cluster(cluster, progress)
            ENDPOINT.after_up(cluster, progress)
            FILE_BACKUP.after_up(cluster, progress)
            return status.observe(cluster)
    return adopt.execute(root, record, progress)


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
    with connect_client() as docker, suppress(Refused):  # Compose has just removed it
        if listed := docker.of_service(override):
            found = docker.find(listed["Id"])
            if found.project and Path(found.project.folder).resolve() == Path(override.project.folder).resolve():
                return found
            if found.project and found.managed_by_haop and not compose_project.existing_files(found.project):
                return found  # its labels keep the path from before a rename
    return None


def _outage_reason(project: Project, container: OldContainer | None) -> str | None:
    if not (container and container.running):
        return "it does not run"
    return next((finding.message for finding in adopt.outage_findings(status.observe(Cluster.of(project)))), None)


def _save_override(repair: RepairPlan, project: Project, override: Override) -> AdoptionRecord:
    if project.spec.hosts:
        HOSTS_OVERRIDE.write(project, override)
    return replace(repair.record, override=override).save(repair.root)
