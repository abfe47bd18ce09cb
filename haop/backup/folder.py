"""The folder of the backups on this machine, looked at before anything starts."""

import shlex
from contextlib import suppress
from pathlib import Path, PurePosixPath

from haop.backup.config import Archive
from haop.cluster import Cluster
from haop.errors import HostSilent, Refused
from haop.model.config.sections import layout
from haop.model.service import State

_MARK = "system_identifier"  # see backup.sh
_FETCHING = "fetching"  # see offsite.sh
# What an interrupted beginning leaves, and a new disk has.
_BEGUN = {"README.txt", "wal", "backups", "abandoned", "segment_size", "points", "undone", "lost+found", _FETCHING}
_OF_SCRIPTS = ("offsite.", ".offsite-", ".fetch", ".new.", "drilled")


def check(cluster: Cluster, *, restoring: bool = False) -> None:
    """Refuse a folder that cannot have the backups; and, unless `restoring`, a new cluster beside those of a lost one.

    Raises:
        Refused: with what to do.
    """
    archive = cluster.project.spec.sidecars.get(Archive.name)
    if not isinstance(archive, Archive) or cluster.project.spec.hosts:  # Docker on that host looks
        return
    folder, root = Path(archive.repository), cluster.project.root
    if not folder.is_dir():
        hint = f"mount its disk, or create it: mkdir -p {shlex.quote(str(folder))}"
        raise Refused(f"backup.repository in haop.toml: there is no folder {folder}", hint=hint)
    if folder.is_symlink():
        raise Refused(f"backup.repository: {folder} is a symbolic link", hint=f"name the folder: {folder.resolve()}")
    if folder.resolve() == root or folder.resolve() in root.parents or root in folder.resolve().parents:
        raise Refused(f"backup.repository: {folder} shares a folder with the project", hint="choose one elsewhere")
    if not restoring and _has(folder, _FETCHING, hidden=False):
        raise Refused(f"{folder} was being filled from the offsite store", hint="to go on: haop up --from-backup")
    if not has_backups(folder):
        if strange := sorted(each.name for each in folder.iterdir() if _is_strange(each.name)):
            hint = "the backups need a folder of their own: create an empty one"
            raise Refused(f"backup.repository: {folder} has other files, such as {strange[0]}", hint=hint)
    elif not restoring and _is_empty(cluster):
        raise _of_lost_cluster(archive)


def _is_strange(name: str) -> bool:
    return name not in _BEGUN and not name.startswith(_OF_SCRIPTS)


def check_on_host(cluster: Cluster) -> None:
    """The last of these, for a folder of another host, once the containers exist. A silent host may have data.

    Raises:
        Refused: with what to do.
    """
    archive, spec = cluster.project.spec.sidecars.get(Archive.name), cluster.project.spec
    if not isinstance(archive, Archive) or not spec.hosts:
        return
    places = {node.name: PurePosixPath(layout(spec.postgres).data, "PG_VERSION") for node in spec.nodes}
    with suppress(HostSilent):
        if any(cluster.runtime.containers(name).files.read(name, path) for name, path in places.items()):
            return
        if cluster.runtime.containers(Archive.name).files.read(Archive.name, PurePosixPath(archive.repository, _MARK)):
            raise _of_lost_cluster(archive)


def _of_lost_cluster(archive: Archive) -> Refused:
    hint = "to go on with their latest state: haop up --from-backup; for a new cluster, name another folder"
    return Refused(f"no node has data, and {archive.repository} has the backups of a cluster", hint=hint)


def has_backups(folder: Path) -> bool:
    """Whether the folder is a repository. Once it is one, only the servers' user may be able to look."""
    return _has(folder, _MARK, hidden=True)


def _has(folder: Path, name: str, *, hidden: bool) -> bool:
    """Whether it has that file; `hidden` if this user cannot see that."""
    try:
        (folder / name).stat()
    except FileNotFoundError:
        return False
    except PermissionError:
        return hidden
    return True


def _is_empty(cluster: Cluster) -> bool:
    runtime = cluster.runtime
    assert runtime.data
    return all(
        runtime.state(node.name).state is State.ABSENT and not runtime.data.replacing(node.name)
        for node in cluster.project.spec.nodes
    )
