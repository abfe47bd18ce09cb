"""Keeps the backup repository out of the application's build contexts and its Compose folder.

A build would copy all data into an image there, and `git clean` would delete them.

An existing repository is moved by a rename, so its services go on writing to it, and lose no WAL. A link takes its
place. The configuration follows that link, now or at the next `haop up`.
"""

import errno
import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, count
from pathlib import Path

from haop.application import exposure
from haop.application.compose_project import ComposeProject
from haop.application.exposure import VisibleFolder
from haop.core.cluster import Cluster
from haop.core.project import CONFIG, Edit, Project, loading, toml_text
from haop.errors import HaopError, Refused
from haop.model.config.sidecar_roles import ReceivesWal
from haop.model.config.spec import ClusterSpec, node_image
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.system.files import sync_folder

CODE = "backups-exposed"
_TABLE, _KEY = "backup", "repository"
_RISK = "a build could copy all data into an image, and git clean could delete them"


def require_outside(repository: str, root: Path, known: ComposeProject | None, *, source: str = "--backup") -> None:
    """Refuse a new backup folder within the application around the project folder `root`.

    `source` is the option or the key that names the folder.
    """
    unsafe = _unsafe_folders(root, known, exposure.visible_folders(root.parent, known))
    if outermost := _outermost(Path(repository), unsafe):
        example = shlex.quote(str(outermost.path.with_name(f"{root.name}-backups")))
        raise Refused(
            f"{source}: {repository} is in {outermost.name}: {_RISK}",
            hint=f"choose a folder outside {outermost.path}, best on another disk; on this one, for example: {example}",
        )


def require_safe_edit(project: Project) -> None:
    """Refuse an edit of `haop.toml` that would begin a repository within the application."""
    if project.is_applied or not (repository := _repository(project.spec)):
        return
    is_new = repository != _repository(loading.load(project.root).spec)
    if is_new and os.access(repository, os.R_OK) and not any(repository.glob("*")):
        require_outside(str(repository), project.root, exposure.compose_of(project), source=f"{_TABLE}.{_KEY}")


def findings(project: Project, visible: Sequence[VisibleFolder]) -> Iterator[Finding]:
    """Yield an error if the repository is within the application, or the configuration still says so."""
    if not (repository := _repository(project.spec)):
        return
    if moved := _moved_to(repository, project.spec.name):
        message = f"the backups were moved to {moved}, but {CONFIG} still names {repository}"
        yield Finding(
            code="backups-exposed", severity=Severity.ERROR, message=message, hint=Hint("haop up --yes", "up")
        )
    elif outermost := _outermost(repository, _unsafe_folders(project.root, exposure.compose_of(project), visible)):
        yield Finding(
            code="backups-exposed",
            severity=Severity.ERROR,
            message=f"the backups in {repository} are in {outermost.name}: {_RISK}",
            hint="move them out, with no restart of the database: haop doctor --fix; then build the image again",
        )


def move(cluster: Cluster) -> None:
    """Rename the repository to a folder beside the application's. Safe to repeat; `follow_move` is the next step.

    Raises:
        Refused: no such folder is on the repository's file system.
    """
    project, known = cluster.project, exposure.compose_of(cluster.project)
    if not (repository := _repository(project.spec)) or _moved_to(repository, project.spec.name):
        return
    unsafe = _unsafe_folders(project.root, known, exposure.visible_folders(project.root.parent, known))
    if not (outermost := _outermost(repository, unsafe)):
        return
    names = (f"{project.spec.name}-backups{number}" for number in chain([""], count(2)))
    target = next(path for path in map(outermost.path.with_name, names) if not os.path.lexists(path))
    # The link records the destination before the rename, so that `follow_move` finds it after an interruption.
    (link := _new_link(repository)).unlink(missing_ok=True)
    link.symlink_to(target)
    sync_folder(link.parent)
    try:
        repository.rename(target)
    except PermissionError:  # The repository belongs to the servers' user. The kernel checks the file system first.
        _rename_as_root(cluster, repository, target)
    except OSError as error:
        link.unlink()
        if error.errno not in {errno.EXDEV, errno.EBUSY}:
            raise
        raise Refused(
            f"{repository} cannot be renamed to {target}, on another file system; run haop down, mount or copy "
            f"(cp -a) it outside {outermost.path}, name that folder as {_TABLE}.{_KEY} in {CONFIG}, and run haop up"
        ) from error


def follow_move(cluster: Cluster) -> Cluster:
    """Complete a move of the repository, and return the cluster with the new path in its `haop.toml`."""
    repository = _repository(cluster.project.spec)
    if not (repository and (target := _moved_to(repository, cluster.project.spec.name))):
        return cluster
    if not repository.is_symlink():
        with suppress(FileNotFoundError):
            repository.rmdir()  # Docker creates the missing source of a mount.
        _new_link(repository).rename(repository)
    return cluster.edited(Edit(CONFIG, partial(_with_repository, target=target)))


def _repository(spec: ClusterSpec) -> Path | None:
    """Return the folder with the backups, if it is on this machine."""
    archive = next(iter(ReceivesWal.among(spec.sidecars).values()), None)
    return Path(archive.wal.parent) if archive and not spec.hosts else None


def _unsafe_folders(root: Path, known: ComposeProject | None, visible: Sequence[VisibleFolder]) -> list[VisibleFolder]:
    """Return the build contexts and the Compose folders. A mount of the backups is the owner's intention."""
    return [*(folder for folder in visible if folder.is_built), *exposure.compose_folders(root.parent, known)]


def _outermost(repository: Path, unsafe: Sequence[VisibleFolder]) -> VisibleFolder | None:
    real = Path(os.path.realpath(repository))
    around = (folder for folder in unsafe if real.is_relative_to(folder.path))
    return min(around, key=lambda folder: len(folder.path.parts), default=None)


def _new_link(repository: Path) -> Path:
    return repository.with_name(f".{repository.name}.moved")


def _moved_to(repository: Path, cluster_name: str) -> Path | None:
    """Return the folder to which `move` has renamed the repository, if it has."""
    with suppress(OSError):
        link = repository if repository.is_symlink() else _new_link(repository)
        target = link.readlink()
        return target if target.name.rstrip("0123456789") == f"{cluster_name}-backups" and target.is_dir() else None
    return None


def _with_repository(config: str, target: Path) -> str:
    """Return the text of `haop.toml` with the moved repository, unless the owner has named another one there."""
    named = toml_text.parse(config).get(_TABLE, {}).get(_KEY, "")
    is_moved = os.path.realpath(os.path.expanduser(named)) == os.path.realpath(target)  # noqa: PTH111 - it never raises
    return toml_text.with_table(config, _TABLE, {_KEY: str(target)}) if is_moved else config


def _rename_as_root(cluster: Cluster, repository: Path, target: Path) -> None:
    from haop.clients.docker import temporary  # noqa: PLC0415 - `haop status` loads this module
    from haop.clients.docker.engine import translate_errors  # noqa: PLC0415 - the same

    client = cluster.runtime.containers(_TABLE).client
    # Both paths are in one mount, or `mv` would copy the files while the services write to them.
    argv = ["mv", "-T", f"/parent/{repository.resolve().relative_to(target.parent)}", f"/parent/{target.name}"]
    host = {
        "binds": [f"{target.parent}:/parent"],
        "cap_drop": ["ALL"],
        "cap_add": ["DAC_OVERRIDE", "FOWNER"],
        "security_opt": ["label=disable"],
    }
    helper = temporary.container(client, node_image(cluster.project.spec), argv, host, user="0")
    with translate_errors(f"move {repository}"), helper as created:
        code, output = temporary.run(client, created)
    if code:
        raise HaopError(f"cannot move {repository} to {target}: {output}")
