"""Writes the project of a lost machine, and opens it again when the restore is repeated."""

from dataclasses import asdict
from pathlib import Path

from haop.application import compose_project
from haop.application.compose_project import ComposeProject
from haop.backup import folder as repository_folder
from haop.backup.files.manifest import CONFIGURATION
from haop.backup.records import STORED_FILE
from haop.backup.store import recovery_file
from haop.core.cluster import Cluster
from haop.core.operations import init
from haop.core.operations.apply import save_edits
from haop.core.project import CONFIG, ENV, applied, identity, load_folder, private_folder
from haop.core.state.record import DOT_HAOP
from haop.errors import HaopError
from haop.restore.machine import plan, secrets
from haop.restore.machine.plan import Plan
from haop.restore.machine.records import REPLACED_CONFIG, STORE_RESTORE, StoreRestore
from haop.restore.machine.stored import StoredProject
from haop.restore.request import MachineRequest
from haop.steps.protect.records import ORIGIN
from haop.steps.protect.runtime import ContainerRuntime
from haop.system import state_file
from haop.system.dialogue import Operator
from haop.system.programs import defer_signals


def has_begun(root: Path) -> bool:
    """Return whether an earlier call has written the project, and has not come to its end."""
    return STORE_RESTORE.exists(root / DOT_HAOP) and (root / ENV).exists()


def has_restored_files(root: Path) -> bool:
    """Return whether the restore that has begun includes the application's files."""
    begun = STORE_RESTORE.read(root / DOT_HAOP)
    return bool(begun and begun.snapshot)


def variables_of_begun(start: Path) -> dict[str, str] | None:
    """Return the store's address and secrets that an unfinished restore in or below `start` has written."""
    roots = (path.parents[1] for depth in ("", "*/") for path in start.glob(depth + STORE_RESTORE.in_project))
    return next((recovery_file.variables(load_folder(root)) for root in roots if has_begun(root)), None)


def write(planned: Plan, *, is_production: bool) -> None:
    """Write the planned files. `.env` comes last: without it, a repeated command plans anew."""
    root, stored, application = planned.root, planned.stored, planned.application
    files = {name: text.encode() for name, text in planned.files.items()}
    env, config = files.pop(ENV), plan.rehearsal_edit(is_rehearsal=not is_production).change(files.pop(CONFIG).decode())
    begun = StoreRestore(
        url=stored.access.url,
        digest=applied.digest(stored.files),
        is_new_cluster=not (stored.files or stored.of_hosts),
        next_step=application.next_step if application else "",
        compose_project=asdict(application.found.project) if application else None,
        snapshot=planned.snapshot,
        doubts=tuple(planned.doubts),
    )
    with defer_signals():
        init.create_backup_folder(init.Protection(str(planned.repository)))
        state_file.make_folder(root, mode=0o755)
        private_folder.settle(root)
        identity.forget_project_folder(root)
        if (root / CONFIG).exists() and not REPLACED_CONFIG.exists(root / DOT_HAOP):
            REPLACED_CONFIG.write(root / DOT_HAOP, (root / CONFIG).read_bytes())
        STORE_RESTORE.write(root / DOT_HAOP, begun)
        if original := stored.of_hosts or (stored.files if planned.changes else {}):
            STORED_FILE.named(CONFIG).write(root / DOT_HAOP, original[CONFIG])
        applied.restore_missing_files(root, files)
        if application:
            for path, text in application.found.stand_in.items():
                state_file.make_folder(Path(path).parent, mode=0o755)
                state_file.replace(Path(path), text.encode(), mode=0o600)
            application.write_record()
        state_file.replace(root / CONFIG, config.encode(), mode=0o644)
        state_file.replace(root / ENV, env, mode=0o600)
        private_folder.settle(root)
    if application and application.found.stand_in:
        secrets.of_unknown_application(root, stored)


def open_written(root: Path) -> Cluster:
    """Return the cluster of the project that `write` has written."""
    return Cluster.of(load_folder(root))


def with_options(cluster: Cluster, stored: StoredProject, request: MachineRequest) -> Cluster:
    """Return the cluster with the options of this call, which may differ from those of the first."""
    project = cluster.project
    edits = [*stored.access.edits, *plan.image_edits(project.spec, request.image)]
    if request.is_production:
        edits.append(plan.rehearsal_edit(is_rehearsal=False))
    if request.backup:
        folder = repository_folder.check_new(project.root, request.backup, project.root, may_have_backups=True)
        init.create_backup_folder(init.Protection(str(folder)))
        edits.append(plan.repository_edit(folder))
    return save_edits(cluster.edited(*edits))


def create_protected_container(cluster: Cluster, operator: Operator, *, has_record: bool) -> None:
    """Create the container without starting it, unless it has returned from Docker's record: haop needs its image."""
    runtime, origin = cluster.runtime, ORIGIN.read_if_intact(cluster.project)
    if not (isinstance(runtime, ContainerRuntime) and origin):
        return
    if (container := runtime.server.inspect()) and container["State"]["Status"] != "created":
        return
    project = ComposeProject(**origin.project)
    is_whole = container and has_record and container["Config"]["Labels"].get(CONFIGURATION)
    if container and (is_whole or not compose_project.existing_files(project)):
        return
    try:
        with operator.step(f"create the container of {origin.service}"):
            compose_project.create(project, origin.service)
    except HaopError as error:
        error.hint = (
            f"check the image and the mounts of {origin.service} in {project.files[0]}; then repeat this command"
        )
        raise
