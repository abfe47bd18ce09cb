"""Preflight checks of the repository's folder."""

import os
import shlex
from contextlib import suppress
from dataclasses import replace
from pathlib import Path, PurePosixPath

from haop.backup import disk, space
from haop.backup.config import A_FOLDER, FOLDER, Archive, archives
from haop.backup.layout import FETCHING, IDENTIFIER, SWITCHING, may_precede_identifier
from haop.core.cluster import Cluster
from haop.core.operations.init import Protection
from haop.errors import HostUnreachable, Refused
from haop.model.config.sections import image_layout
from haop.model.hint import Hint
from haop.model.service import State


def check(cluster: Cluster, *, restoring: bool = False, switching: bool = False) -> None:
    """Refuse a folder that is unsuitable as the backup repository; a cluster over several hosts is not checked.

    Unless `restoring`, also refuse if the folder has backups but no node has data: the cluster would start empty.

    With `switching` the caller completes an upgrade's interrupted change of the repository.

    Raises:
        Refused: the hint names the fix.
    """
    archive = cluster.project.spec.sidecars.get(Archive.name)
    if not isinstance(archive, Archive) or cluster.project.spec.hosts:  # Docker checks it on that host
        return
    folder, root = Path(archive.repository), cluster.project.root
    if not folder.is_dir():
        hint = f"mount its disk, or create it: mkdir -p {shlex.quote(str(folder))}"
        raise Refused(f"backup.repository in haop.toml: there is no folder {folder}", hint=hint)
    if folder.is_symlink():
        raise Refused(f"backup.repository: {folder} is a symbolic link", hint=f"name the folder: {folder.resolve()}")
    if folder.resolve() == root or folder.resolve() in root.parents or root in folder.resolve().parents:
        raise Refused(f"backup.repository: {folder} shares a folder with the project", hint="choose one elsewhere")
    if not restoring and _has_file(folder, FETCHING, if_denied=False):
        raise Refused(
            f"{folder} was being filled from the offsite store",
            hint=Hint("to resume: haop restore cluster --latest", "restore"),
        )
    if _has_file(folder, SWITCHING, if_denied=False):
        if switching:
            return
        raise Refused(
            f"an upgrade was interrupted while it changed {folder}",
            hint="repeat that haop upgrade" if cluster.deployment.manages_nodes else "haop protect --accept-data",
        )
    if not has_backups(folder):
        if unexpected := sorted(each.name for each in folder.iterdir() if not may_precede_identifier(each.name)):
            hint = "the backups need a folder of their own: create an empty one"
            raise Refused(f"backup.repository: {folder} has other files, such as {unexpected[0]}", hint=hint)
    elif not restoring and _nodes_are_empty(cluster):
        raise _lost_cluster_error(archive)


def require_mounted(cluster: Cluster) -> None:
    """Refuse if a backup folder lacks the file that marks it as a repository, as when its disk is not mounted.

    A new repository there would hide the backups. Call this only for a cluster whose backup service has run before:
    that is not checked, and a folder that was never used is refused, too.

    Raises:
        Refused: the folder is missing, or is no repository.
    """
    for name, archive in archives(cluster.project.spec.sidecars).items():
        if not _is_repository(cluster, name):
            hint = Hint("mount its disk; to do without backups, remove [backup] from haop.toml; then: haop up", "up")
            where = f" on {cluster.project.spec.host_of(name)}" if archive.second_host else ""
            raise Refused(
                f"{archive.repository}{where} is not the cluster's backup repository: it has no {IDENTIFIER}", hint=hint
            )


def _is_repository(cluster: Cluster, name: str) -> bool:
    """Return whether a backup service's folder holds a repository; over hosts, True if it has no container."""
    folder = Path(archives(cluster.project.spec.sidecars)[name].repository)
    if not cluster.project.spec.hosts:
        return has_backups(folder) or _has_file(folder, SWITCHING, if_denied=False)
    containers = cluster.runtime.containers(name)
    paths = (PurePosixPath(folder, file) for file in (IDENTIFIER, SWITCHING))
    return not containers.inspect(name) or any(containers.files.read(name, each) is not None for each in paths)


def require_data(cluster: Cluster) -> None:
    """Refuse to start a cluster on one machine if it has backups configured, and no node has data.

    Call it after a restore: the restored data are then gone or have not arrived, and the cluster would start empty.

    The contents of the backup folder do not matter.

    Raises:
        Refused: no node has data.
    """
    archive = cluster.project.spec.sidecars.get(Archive.name)
    if isinstance(archive, Archive) and not cluster.project.spec.hosts and _nodes_are_empty(cluster):
        raise _lost_cluster_error(archive)


def check_new(base: Path, name: str, project: Path, *, may_have_backups: bool = False) -> Path:
    """Return the folder that `--backup` names, if it can become the repository of a new project. It need not exist.

    Raises:
        Refused: the hint names the fix.
    """
    try:
        folder = (base / Path(name).expanduser()).resolve()
        entries = sorted(each.name for each in folder.glob("*"))
    except (OSError, RuntimeError, ValueError) as error:
        raise Refused(f"--backup: cannot read {name}", hint="choose another folder") from error
    if not FOLDER.fullmatch(str(folder)):
        raise Refused(f"--backup: expected {A_FOLDER}, not {str(folder)!r}", hint="choose another folder")
    if folder == project or folder in project.parents or project in folder.parents:
        raise Refused(f"--backup: {folder} shares a folder with the project", hint="choose one elsewhere")
    if folder.is_dir() and has_backups(folder):
        if may_have_backups:  # the caller checks whose they are
            return folder
        hint: str = Hint(
            "choose an empty one; to restore them, name it under [backup] in haop.toml: haop restore cluster --latest",
            "restore",
        )
        raise Refused(f"--backup: {folder} has the backups of another cluster, or cannot be read", hint=hint)
    if unexpected := [entry for entry in entries if not may_precede_identifier(entry)]:
        hint = f"the backups need a folder of their own, such as {folder / project.name}"
        raise Refused(f"--backup: {folder} has other files, such as {unexpected[0]}", hint=hint)
    require_creatable(folder)
    return folder


def require_creatable(folder: Path) -> None:
    """Refuse a folder that does not exist and that this user cannot create.

    An adoption creates the folder only after its questions and its plan.
    """
    existing = next(each for each in (folder, *folder.parents) if os.path.lexists(each))
    if not existing.is_dir():
        raise Refused(f"--backup: {existing} is a file", hint="choose a folder")
    if existing != folder and not os.access(existing, os.W_OK | os.X_OK, effective_ids=True):
        hint = f"choose another folder, or create it first: sudo mkdir -p {shlex.quote(str(folder))}"
        raise Refused(f"--backup: you cannot create a folder in {existing}", hint=hint)


def estimate_new(protection: Protection, database_bytes: int, *, has_store: bool) -> space.Estimate:
    """Estimate the space that a new project's backups take, beside what is free for their folder."""
    archive = space.archive_with(str(protection.backup), protection.keys)
    estimate = space.estimate(archive, database_bytes, has_store=has_store)
    return replace(estimate, free_bytes=disk.free_and_total(Path(archive.repository))[0])


def check_on_host(cluster: Cluster) -> None:
    """Refuse to start a cluster over several hosts if no node has data, but a host has a backup repository.

    The caller must have created the containers, through which the files are read.

    An unreachable host may have data, so it prevents the refusal.

    Raises:
        Refused: the hint names the fix.
    """
    archive, spec = cluster.project.spec.sidecars.get(Archive.name), cluster.project.spec
    if not isinstance(archive, Archive) or not spec.hosts:
        return
    version_files = {node.name: PurePosixPath(image_layout(spec.postgres).data, "PG_VERSION") for node in spec.nodes}
    with suppress(HostUnreachable):
        if any(cluster.runtime.containers(name).files.read(name, path) for name, path in version_files.items()):
            return
        for name in archives(spec.sidecars):
            if cluster.runtime.containers(name).files.read(name, PurePosixPath(archive.repository, IDENTIFIER)):
                raise _lost_cluster_error(archive)


def _lost_cluster_error(archive: Archive) -> Refused:
    hint = Hint(
        "to restore their latest state: haop restore cluster; for a new cluster, name another folder", "restore"
    )
    return Refused(f"no node has data, and {archive.repository} has the backups of a cluster", hint=hint)


def has_backups(folder: Path) -> bool:
    """Return whether the folder has the file that marks a backup repository, even one without a backup yet.

    It is also True if access is denied: a repository may be readable only by the servers' user.
    """
    return _has_file(folder, IDENTIFIER, if_denied=True)


def _has_file(folder: Path, name: str, *, if_denied: bool) -> bool:
    """Return whether the folder contains that file; `if_denied` if this user lacks the permission to check."""
    try:
        (folder / name).stat()
    except FileNotFoundError:
        return False
    except PermissionError:
        return if_denied
    return True


def _nodes_are_empty(cluster: Cluster) -> bool:
    runtime = cluster.runtime
    return runtime.data is not None and all(
        runtime.state(node.name).state is State.ABSENT and not runtime.data.replacing(node.name)
        for node in cluster.project.spec.nodes
    )
