"""The steps of `haop restore machine`."""

import os
import shlex
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from haop.application import compose_project, exposure
from haop.application.compose_project import ComposeProject
from haop.backup import folder as repository_folder
from haop.backup.records import STORED_FILE
from haop.backup.recovery import Recovery
from haop.backup.store import recovery_file
from haop.core.cluster import Cluster, command_lock
from haop.core.operations import init, up
from haop.core.operations.apply import save_edits
from haop.core.operations.status import Assessment
from haop.core.project import CONFIG, ENV, applied, identity, load_folder, migration, private_folder
from haop.core.state.record import DOT_HAOP
from haop.core.state.records import replacement
from haop.errors import HaopError, Refused
from haop.restore import install, nodes
from haop.restore.access import trial
from haop.restore.machine import new_cluster, plan, secrets
from haop.restore.machine.plan import Plan
from haop.restore.machine.records import REPLACED_CONFIG, STORE_RESTORE, StoreRestore
from haop.restore.machine.stored import StoredProject
from haop.restore.outcome import Check
from haop.restore.preflight import Preflight
from haop.restore.request import MachineRequest, NodesRequest
from haop.steps.protect import swap
from haop.steps.protect.records import ORIGIN
from haop.steps.protect.runtime import ContainerRuntime
from haop.system import state_file
from haop.system.dialogue import Operator, on_interrupt
from haop.system.programs import defer_signals


@dataclass(frozen=True, slots=True)
class Restored:
    """A project whose database runs again."""

    cluster: Cluster
    assessment: Assessment
    summary: str  # of the restored data
    next_step: str
    begun: StoreRestore


def has_begun(root: Path) -> bool:
    """Return whether an earlier call has written the project, and has not come to its end."""
    return STORE_RESTORE.exists(root / DOT_HAOP) and (root / ENV).exists()


def has_restored_files(root: Path) -> bool:
    """Return whether the restore that has begun includes the application's files."""
    begun = STORE_RESTORE.read(root / DOT_HAOP)
    return bool(begun and begun.snapshot)


def variables_of_begun(start: Path) -> dict[str, str] | None:
    """Return the store's address and secrets that an unfinished restore in or below `start` has written."""
    roots = (path.parents[1] for each in ("", "*/") for path in start.glob(each + STORE_RESTORE.in_project))
    return next((recovery_file.variables(load_folder(root)) for root in roots if has_begun(root)), None)


def write_project(planned: Plan, *, is_production: bool) -> None:
    """Write the planned files. `.env` comes last: without it, a repeated command plans anew."""
    root, stored, application = planned.root, planned.stored, planned.application
    files = {name: text.encode() for name, text in planned.files.items()}
    env, config = files.pop(ENV), plan.rehearsal_edit(is_rehearsal=not is_production).change(files.pop(CONFIG).decode())
    begun = StoreRestore(
        url=stored.access.url,
        digest=applied.digest(stored.files),
        is_new_cluster=not stored.files,
        next_step=application.next_step if application else "",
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
        if planned.changes and stored.files:
            STORED_FILE.named(CONFIG).write(root / DOT_HAOP, stored.files[CONFIG])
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


def run(
    root: Path,
    stored: StoredProject,
    request: MachineRequest,
    checks: Preflight,
    operator: Operator,
    *,
    hooks: nodes.Hooks,
    start_application: Callable[[StoreRestore, Cluster], None] | None = None,
) -> Restored:
    """Restore the data of the written project in `root`, and start it. After a failure it can be called again.

    `start_application` is called as soon as the database takes writes.
    """
    begun, cluster = STORE_RESTORE.read(root / DOT_HAOP), Cluster.of(load_folder(root))
    assert begun
    if begun.url != stored.access.url:
        raise Refused(f"{root} is being restored from {begun.url}", hint="name that store, or use another folder")
    if cluster.deployment.in_containers:
        secrets.of_written_project(root, stored, exposure.compose_of(cluster.project))
    with (
        command_lock.held(cluster.project, cluster.engine, "restore", replacing=True),
        on_interrupt(operator.caution, lambda: "the restore is not complete; to go on, repeat this command"),
    ):
        migration.migrate_if_needed(cluster.project)
        cluster = _with_options(cluster, stored, request)
        recovery_file.update(cluster.project)  # else `haop up` would ask to keep the file just used
        if isinstance(cluster.runtime, ContainerRuntime):
            swap.resume(cluster.runtime)  # before its first rename, that cancels the earlier restore
        if replacement.pending(cluster.project) or (begun.has_data and not nodes.are_lost(cluster)):
            operator.caution("an earlier call has restored the data, to its own target; they are started")
            assessment, summary = up.up(cluster, operator, lambda _plan: True), "the data of the earlier call"
            checks.resumed(assessment.findings)
            checks.run(Check.LOGIN, lambda: trial.of_application(cluster, operator))
            operator.warn("the older backups were not fetched", "they are still there: haop backup list --offsite")
        else:
            if begun.has_data:  # they were deleted since
                STORE_RESTORE.write(cluster.project, replace(begun, has_data=False))
            _create_protected_container(cluster, operator)
            source = replace(request.source, lineage=stored.lineage.name) if stored.is_chosen else request.source
            is_same = begun.digest == applied.digest(stored.files)
            fit = new_cluster.fitted_to_data if begun.is_new_cluster else _unchanged if is_same else None
            start = partial(start_application, begun) if start_application else None
            hooks = replace(hooks, is_for_store=True, fit=fit, start_application=start)
            done = nodes.restore(
                cluster, NodesRequest(source=source, skips_ids=request.skips_ids is not False), checks, operator, hooks
            )
            cluster, assessment, summary = done.cluster, done.assessment, install.summary(done.recovery)
    next_step = _about_new_cluster(cluster) if begun.is_new_cluster else begun.next_step
    return Restored(cluster, assessment, summary, next_step, begun)


def end(restored: Restored) -> None:
    """Record that nothing of the restore is left to repeat, if its database runs."""
    if restored.assessment.status.primary:
        STORE_RESTORE.remove(restored.cluster.project)


def _unchanged(cluster: Cluster, _recovery: Recovery) -> Cluster:
    return cluster


def _with_options(cluster: Cluster, stored: StoredProject, request: MachineRequest) -> Cluster:
    """Return the cluster with the options of this call, which may differ from those of the first."""
    project = cluster.project
    edits = [*stored.access.edits, *plan.image_edits(project.spec, request.image)]
    if request.is_production:
        edits.append(plan.rehearsal_edit(is_rehearsal=False))
    if request.backup:
        folder = repository_folder.check_new(project.root, request.backup, project.root, may_have_backups=True)
        init.create_backup_folder(init.Protection(str(folder)))
        edits.append(plan.repository_edit(folder, project.root))
    return save_edits(cluster.edited(*edits))


def _create_protected_container(cluster: Cluster, operator: Operator) -> None:
    """Create the container without starting it: haop's own services need its image."""
    runtime, origin = cluster.runtime, ORIGIN.read_if_intact(cluster.project)
    if not (isinstance(runtime, ContainerRuntime) and origin):
        return
    if (found := runtime.server.inspect()) and found["State"]["Status"] != "created":
        return
    project = ComposeProject(**origin.project)
    try:
        with operator.step(f"create the container of {origin.service}"):
            compose_project.create(project, origin.service)
    except HaopError as error:
        error.hint = (
            f"check the image and the mounts of {origin.service} in {project.files[0]}; then repeat this command"
        )
        raise


def _about_new_cluster(cluster: Cluster) -> str:
    spec, folder = cluster.project.spec, shlex.quote(os.path.relpath(cluster.project.root))
    return (
        f"{spec.owner} has a new password. To keep the former one, set it as DATABASE_PASSWORD in {ENV}; add your "
        f"former settings to {CONFIG}; then: haop -C {folder} up"
    )
