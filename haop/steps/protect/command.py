"""The steps of `haop protect`, `haop protect --accept-data` and `haop protect --undo`."""

import json
import os
import shutil
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path

from haop.application import exposure, gitignore
from haop.backup import commands, folder, post_restore
from haop.backup.config import Archive, Offsite
from haop.backup.layout import SWITCHING
from haop.backup.records import FORMER_RECOVERY_FILES, RECOVERY_FILE
from haop.backup.service import BackupService, concise_errors
from haop.backup.store import changes, recovery_file
from haop.backup.store import hooks as store_hooks
from haop.clients.postgres.connection import query
from haop.clients.postgres.roles import READER
from haop.core.cluster import Cluster
from haop.core.operations import down, init, status, up
from haop.core.operations.apply import apply
from haop.core.operations.init import Protection
from haop.core.project import (
    CONFIG,
    ENV,
    STACK,
    Edit,
    Secrets,
    load,
    locks,
    migration,
    private_folder,
    rendering,
    toml_text,
)
from haop.core.project.audit import audited, record
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.rename import RENAME, present_name
from haop.errors import HaopError, Refused
from haop.model.config.container import IMAGE_PREFIX, NODE, TABLE
from haop.model.hint import only_up
from haop.model.service import State
from haop.model.settings import ARCHIVE
from haop.steps.adoption.facts import Additions, OldContainer
from haop.steps.adoption.undo import UNDONE_CONFIG
from haop.steps.protect import setup
from haop.steps.protect.client import ContainerClient
from haop.steps.protect.conversion import SUPERUSER_KEY, chosen_passwords
from haop.steps.protect.plan import Plan, selector
from haop.steps.protect.records import EXAMINATION, Verdict
from haop.steps.protect.runtime import ContainerRuntime
from haop.steps.protect.server import is_running
from haop.system.programs import defer_signals
from haop.system.progress import NO_PROGRESS, Progress
from haop.system.tolerance import tolerated


def project_files(plan: Plan, protection: Protection) -> dict[str, str]:
    """Return the content of the new project's files, by name."""
    return {
        **init.with_protection(rendering.project_files(plan.spec), protection),
        gitignore.NAME: gitignore.text(plan.spec),
    }


def protect(plan: Plan, protection: Protection, progress: Progress) -> tuple[Cluster, status.Assessment]:
    """Write the project, start its services, and take the first backup. If the start fails, nothing is left."""
    cluster = Cluster.of(init.write_project(plan.root, project_files(plan, protection), protection))
    exposure.carry_out(plan.root, plan.secrets)
    migration.migrate_if_needed(cluster.project)
    with locks.hold_project(cluster.project, "protect"):
        try:
            assessment = up.up(cluster, progress)
        except HaopError as error:
            with (
                defer_signals(),
                tolerated(f"parts of haop may be left; to remove them: haop -C {plan.root} protect --undo"),
            ):
                undo(Cluster.of(load(plan.root)), NO_PROGRESS, keeps_roles=plan.has_roles)
                result = "keeps the roles of haop that it had, and their rules" if plan.has_roles else "is as it was"
                error.hint = f"{plan.container.name} {result}; remove the cause, then repeat this command"
            raise
        record(cluster.project, "protect", plan.container.name, node=NODE)
        return _with_first_backup(plan.root, assessment, progress)


def resume(cluster: Cluster, progress: Progress) -> tuple[Cluster, status.Assessment]:
    """Do what `haop up` does, and take a backup if one is needed. Only haop's own services may restart."""
    return _with_first_backup(cluster.project.root, up.up(cluster, progress, lambda _plan: True), progress)


def _with_first_backup(
    root: Path, assessment: status.Assessment, progress: Progress
) -> tuple[Cluster, status.Assessment]:
    cluster = Cluster.of(load(root))
    if not cluster.engine.observe().sender(ARCHIVE):  # a finding says why
        return cluster, assessment
    if _has_only_backups_of_cluster(cluster):
        commands.take(cluster, progress)
    else:
        post_restore.take_first_backup(cluster, progress)
    return cluster, store_hooks.with_failed_edits(status.observe(cluster), store_hooks.failed_edits(assessment))


def _has_only_backups_of_cluster(cluster: Cluster) -> bool:
    """Return whether no backup has followed an undone adoption. A cluster's lack the container's settings."""
    done = (event.action for event in cluster.project.newest_events() if event.outcome == "done")
    last = (action for action in done if action in {"backup", "adopt --undo"})
    return (cluster.project.root / UNDONE_CONFIG).exists() and next(last, None) == "adopt --undo"


def directed_at(cluster: Cluster, found: OldContainer) -> Cluster:
    """Return the project with this container in `haop.toml`. Refuses while the one that it names still exists."""
    spec = cluster.project.spec
    rename = RENAME.read_if_intact(cluster.project)
    if spec.container == selector(found) and not rename:
        return cluster
    if (present := runtime_of(cluster).server.inspect()) and present["Id"] != found.id:
        raise Refused(
            f"{cluster.project.root} protects {spec.container}", hint="choose a name for a second project: --name"
        )
    if rename and present_name(selector(found), rename) != selector(found):  # The stack has a former name again.
        RENAME.remove(cluster.project)
    keys = asdict(selector(found)).items()
    edits = [partial(toml_text.with_key, table=TABLE, key=key, value=value) for key, value in keys]
    return cluster.edited(*(Edit(CONFIG, edit) for edit in edits))


def other_data(cluster: Cluster) -> str | None:
    """Return why the container's data are not those of the backups; None if they are.

    Raises:
        Refused: that is unknown.
    """
    runtime = runtime_of(cluster)
    require_running(cluster)
    if _is_switching(cluster):
        return "an earlier call was interrupted"
    if (examined := runtime.server.examine(again=True)).verdict is Verdict.UNKNOWN:
        raise Refused(f"haop cannot compare the data with the backups: {examined.why}", hint=only_up())
    return examined.why if examined.has_other_data else None


def _is_switching(cluster: Cluster) -> bool:
    return os.path.exists(Path(BackupService.of(cluster, running=False).archive.repository, SWITCHING))  # noqa: PTH110 - it never raises


def accept_data(cluster: Cluster, progress: Progress) -> tuple[Cluster, status.Assessment]:
    """Set the existing backups aside in the repository, and go on with the provisional ones of the present data."""
    runtime = runtime_of(cluster)
    folder.require_mounted(cluster)  # another major version is found without the repository
    inside = runtime.server.client()
    major = int(inside.sql("SHOW server_version_num")) // 10000
    if major != cluster.project.spec.postgres:
        cluster = cluster.edited(
            Edit(CONFIG, partial(toml_text.with_key, table="cluster", key="postgres", value=major))
        )
    facts = setup.ServerFacts.read(inside)
    setup.require_possible(facts, inside.container.name)
    if not _is_switching(cluster) and runtime.stack.is_running(Archive.name):  # The guard may not have seen these data.
        with suppress(Refused), concise_errors():  # The script of an earlier release has no provisional backups.
            runtime.server.backup_script("use_provisional", runtime.server.provisional_lineage()[0])
    with audited(cluster.project, "protect --accept-data", node=NODE), defer_signals():
        for name in (Offsite.name, Archive.name):
            runtime.stop(name)
        cluster, _ = apply(cluster, progress)
        with progress.step("set the earlier backups aside"), concise_errors():
            service = BackupService.of(cluster, running=False)
            for _line in service.run_isolated(("switch", facts.system, "anew"), lambda _: None, node=service.name):
                pass
        EXAMINATION.remove(cluster.project)  # Its verdict would take a gap in the accepted backups for an old copy.
    return resume(Cluster.of(cluster.project), progress)


def require_removable(cluster: Cluster) -> None:
    """Refuse while the container is stopped, or refuses its own superuser: haop's roles could not be removed."""
    if (runtime := runtime_of(cluster)).state(NODE).state is State.ABSENT:
        return
    require_running(cluster)
    inside = runtime.server.client()
    try:
        inside.docker.query_catalogue(inside.container)  # without the fallback to haop_admin, which cannot drop itself
    except Refused as error:
        error.hint = "give the container the present POSTGRES_USER and POSTGRES_PASSWORD; then repeat this command"
        raise


def undo(cluster: Cluster, progress: Progress, *, keeps_roles: bool = False) -> list[str]:
    """Remove haop's services, what it has added to the server, and the project's files. Return what is left."""
    runtime, spec, root = runtime_of(cluster), cluster.project.spec, cluster.project.root
    left = [f"the backups in {BackupService.of(cluster, running=False).archive.repository}"]
    is_opened = changes.save_access(cluster.project, progress)
    down.down(cluster, progress, volumes=True, report=lambda _: None)
    if not runtime.server.inspect():
        left.append(f"haop's roles in the data of {spec.container}, which has no container")
    elif not keeps_roles:
        with progress.step("remove haop's roles, database, rules and settings"):
            drop_cluster_roles(runtime.server.client(), cluster.secrets)
            left += setup.remove(runtime.server.client(), cluster.secrets)
    runtime.stack.containers.untag(f"{IMAGE_PREFIX}{spec.name}")
    left += [f"the volume {name}, with the data from before a restore" for name in runtime.kept_volumes()]
    recovery_files = [path for each in (RECOVERY_FILE, FORMER_RECOVERY_FILES) for path in root.glob(each.in_project)]
    if is_opened:
        left.append(f"{recovery_file.path_of(cluster.project)}, which opens the offsite backups")
    untested = (path for path in recovery_files if not (is_opened and path == recovery_file.path_of(cluster.project)))
    left += [f"{path}, which may open offsite backups; it was not tested" for path in untested]
    if (root / UNDONE_CONFIG).exists():
        shutil.rmtree(root / STACK, ignore_errors=True)
        kept = f"its settings, the passwords in {ENV} (also any OFFSITE_PASSWORD), and any saved WAL in {DOT_HAOP}"
        return [*left, f"the former cluster's files in {root}: {kept}"]
    shutil.rmtree(root / STACK, ignore_errors=True)
    _empty_except(root / DOT_HAOP, recovery_files)
    if recovery_files or cluster.secrets.values.get("OFFSITE_PASSWORD"):
        return [*left, f"{CONFIG} and {ENV} in {root}, with any OFFSITE_PASSWORD"]
    if keys := chosen_passwords(cluster.secrets.values):
        return [*left, f"{CONFIG} and {ENV} in {root}: haop adopt has set {' and '.join(keys)} in the database"]
    left += [f"{path}, which may have former passwords" for path in private_folder.delete(root)]
    for name in (CONFIG, ENV, f"{ENV}.example", gitignore.NAME):
        (root / name).unlink(missing_ok=True)
    with suppress(OSError):  # it has files of the user
        root.rmdir()
    return left


def _empty_except(parent: Path, kept: list[Path]) -> None:
    """Delete a folder; or all its other entries, if some are kept or the folder is a link."""
    for path in {*parent.glob("*")} - {*kept} if kept or parent.is_symlink() else {parent}:
        shutil.rmtree(path, ignore_errors=True)
        with suppress(OSError):
            path.unlink()


def additions(inside: ContainerClient) -> Additions:
    """Return the roles with a grant on haop's database, and haop's settings."""
    found = json.loads(inside.sql(query("steps/protect/own")))
    return Additions(tuple(found["roles"]), tuple(found["settings"]))


def cluster_roles(found: Additions, secrets: Secrets) -> set[str]:
    """Return the roles of a former cluster that a restore has brought back; not a user's role of the same name."""
    return {*found.roles} & {secrets.values.get(key, "") for key in ("REWIND_USER", SUPERUSER_KEY)}


def drop_cluster_roles(inside: ContainerClient, secrets: Secrets) -> None:
    """Drop the roles of a former cluster, if the server has any, and haop's database, which has their grants."""
    if names := cluster_roles(additions(inside), secrets):
        superuser = "postgres" if "postgres" in names else None
        inside.docker.drop_roles(inside.container, (*names - {"postgres"}, READER), superuser)


def require_running(cluster: Cluster) -> None:
    """Refuse unless the protected container runs."""
    runtime, container = runtime_of(cluster), cluster.project.spec.container
    if container and not is_running(found := runtime.server.inspect()):
        start = f"start it: {container.start_command}"
        if container.name and not found:
            start = "run it again; if it has another name: haop protect NAME"
        raise Refused(f"{container} does not run", hint=f"{start}; then repeat this command")


def runtime_of(cluster: Cluster) -> ContainerRuntime:
    """Return the runtime of a protected container's project. Refuses the project of a cluster."""
    if not isinstance(cluster.runtime, ContainerRuntime):
        raise Refused(
            f"{cluster.project.root} is a cluster, and not the project of a protected container",
            hint="see it: haop status",
        )
    return cluster.runtime
