"""A project's private folder: it has `.env` and `.haop` where the application cannot copy or read them.

The project folder then has symbolic links with these names. An image or a container gets only the links.

Each private folder belongs to one project folder. A copied project folder has its original's links, so its first
command gives it a private folder of its own.
"""

import errno
import logging
import os
import re
import secrets
import shlex
import shutil
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from haop.core.project.names import ENV
from haop.core.state.record import DOT_HAOP, locked_folder
from haop.errors import BadConfiguration, Refused
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK
from haop.system.files import sync_folder
from haop.system.programs import defer_signals

_LOG = logging.getLogger(__name__)

NAMES = (ENV, DOT_HAOP)
_OWNER = "project-folder"  # in the private folder: a symbolic link to its project folder
_COPY = f"{DOT_HAOP}.copy"  # in the private folder: a whole copy, whose source is yet to be deleted
_PATH = re.compile(r"(/.*)?/haop[^/]*/[^/]+\.[0-9a-f]{8}", re.DOTALL)


def of(root: Path) -> Path | None:
    """Return the private folder to which a project folder's links lead, or None. It need not exist."""
    return _linked_folder(root / DOT_HAOP) or _linked_folder(root / ENV)


def owner(folder: Path) -> Path | None:
    """Return the project folder for which a private folder was last used; None for any other folder."""
    with suppress(OSError):
        return (folder / _OWNER).readlink() if _PATH.fullmatch(str(folder)) else None
    return None


def is_link(path: Path) -> bool:
    """Return whether a path is haop's link into a private folder, and leads no further.

    Raises:
        Refused: it is, but another user controls that folder.
    """
    if not (folder := _linked_folder(path)):
        return False
    with suppress(PermissionError):
        try:
            status = folder.lstat()
        except FileNotFoundError, NotADirectoryError:
            return True
        is_trusted = status.st_uid in {0, os.geteuid(), path.lstat().st_uid} and not status.st_mode & 0o022
        if stat.S_ISDIR(status.st_mode) and is_trusted and os.access(folder, os.X_OK, effective_ids=True):
            return not (folder / path.name).is_symlink()
    raise Refused(f"{path} leads into {folder}, which is not yours alone", hint=_ways_out(path.parent))


def is_missing(root: Path) -> bool:
    """Return whether a project folder has only links, and this machine lacks the private folder to which they lead."""
    return bool((folder := of(root)) and not folder.is_dir() and not any((root / name).exists() for name in NAMES))


def require_present(root: Path) -> None:
    """Raise `BadConfiguration` if the project folder has come to this machine without its private folder."""
    if is_missing(root):
        raise BadConfiguration(
            f"the passwords and keys of {root} are in {of(root)}, which is missing", hint=_ways_out(root)
        )


def parent_outside(visible: Sequence[Path]) -> Path:
    """Return the folder for this user's private folders: the first that lies in none of the `visible` folders.

    Raises:
        Refused: there is none that only this user can change.
    """
    for parent in _parents():
        nearest = next(filter(os.path.lexists, (parent, *parent.parents)))
        is_own = os.access(nearest, os.W_OK | os.X_OK) and nearest.is_dir() and nearest.stat().st_uid == os.geteuid()
        if is_own and not any(map(parent.is_relative_to, visible)):
            return parent
    raise Refused(
        "haop has no folder for its passwords and keys outside the application's build contexts and mounts",
        hint=f"create one, then repeat this command: sudo install -d -m 700 -o {os.geteuid()} {_last_resort()}",
    )


def create(parent: Path, name: str) -> Path:
    """Create an empty private folder in `parent`, and return it."""
    state_file.make_folder(parent, mode=0o700)
    state_file.make_folder(folder := parent / f"{name}.{secrets.token_hex(4)}", mode=0o700)
    return folder


def move(root: Path, parent: Path) -> Path:
    """Move a project's `.env` and `.haop` into a new private folder in `parent`, link them, and return that folder."""
    with locked_folder(root), defer_signals():
        folder = _move(root, parent)
    for former in sorted(each for each in parent.iterdir() if each != folder and owner(each) == root):
        _LOG.warning("a former private folder of %s stays, with any recovery files: %s", root.name, former)
    return folder


def settle(root: Path) -> None:
    """Make a project folder's links lead into a private folder of its own. Does nothing if it has no such links.

    This repairs the links after a copy, after the loss of the private folder, and after a program such as `sed -i`
    has replaced a link with a file.
    """
    if not of(root) or _is_settled(root):
        return
    with locked_folder(root), defer_signals():
        if not (folder := of(root)) or not all(is_link(root / name) for name in NAMES if (root / name).is_symlink()):
            return
        if _may_keep(folder, root):
            _fill(folder, root)
            return
        if not folder.is_dir():
            _LOG.warning("%s is missing; %s gets a new private folder", folder, root)
        is_usable = folder.parent.is_dir() and folder.parent.stat().st_uid == os.geteuid()
        is_edited = _is_edited_since_link(root / ENV, folder)
        _move(root, folder.parent if is_usable else parent_outside([root.parent]))
        if is_edited:
            message = "%s was edited while it was shared with this copy, so both have the edit; check it before haop up"
            _LOG.warning(message, (owner(folder) or folder) / ENV)


def separate_copy(root: Path) -> None:
    """Give a copied project folder a private folder of its own, if it still has the links of its original."""
    with suppress(OSError):  # The command may only read, and one that writes calls `settle`.
        if (folder := of(root)) and folder.stat().st_uid == os.geteuid() and not _may_keep(folder, root):
            settle(root)


def unlink(root: Path) -> None:
    """Remove a project folder's links, but not the files to which they lead."""
    for name in NAMES:
        if _linked_folder(root / name):
            (root / name).unlink()


def delete(root: Path) -> list[Path]:
    """Remove a project folder's links, and its private folder unless that belongs to another project folder.

    Returns the other files of the private folder, which stay: a former `.env` may have the only password of a store.
    """
    kept = []
    if (folder := of(root)) and _may_keep(folder, root):
        with suppress(FileNotFoundError):
            shutil.rmtree(folder / DOT_HAOP)
        for name in (ENV, _OWNER):
            (folder / name).unlink(missing_ok=True)
        if not (kept := sorted(folder.iterdir())):
            folder.rmdir()
    unlink(root)
    return kept


def abandoned_beside(own: Path) -> list[Path]:
    """Return this user's private folders beside `own` to which their project folders no longer lead."""
    return [
        folder
        for folder in sorted(own.parent.iterdir())
        if folder != own and (root := owner(folder)) and folder.stat().st_uid == os.geteuid() and of(root) != folder
    ]


def remove_if_empty(folder: Path) -> None:
    """Remove a private folder that has nothing but the link to its project folder."""
    if [path.name for path in folder.iterdir()] == [_OWNER]:
        (folder / _OWNER).unlink()
        folder.rmdir()


def move_file(path: Path, folder: Path) -> None:
    """Copy a file into a private folder, and replace the file with a symbolic link to that copy."""
    state_file.replace(folder / path.name, path.read_bytes(), mode=0o600)
    _link(path, folder / path.name)


def _linked_folder(link: Path) -> Path | None:
    with suppress(OSError):
        target = link.readlink()
        if link.name in NAMES and target.name == link.name and _PATH.fullmatch(str(target.parent)):
            return target.parent if ".." not in target.parts else None
    return None


def _ways_out(root: Path) -> str:
    links = shlex.join(str(root / name) for name in NAMES)
    return (
        f"copy that folder from the former machine to the same path, or its {ENV} and {DOT_HAOP} in place of the "
        f"links; without that folder: rm -f {links}; then: haop join"
    )


def _parents() -> Iterator[Path]:
    home = Path(os.path.expanduser("~"))  # noqa: PTH111 - it never raises
    parents = [Path(os.environ.get("XDG_STATE_HOME", ""), "haop"), home / ".local/state/haop", _last_resort()]
    if (shutil.which("docker") or "").startswith("/snap/"):  # a snap reads only the visible folders of the home
        parents = [home / "haop-private"]
    yield from (Path(os.path.realpath(each.parent), each.name) for each in parents if each.is_absolute())


def _last_resort() -> Path:
    return Path(f"/var/lib/haop-{os.geteuid()}")


def _may_keep(folder: Path, root: Path) -> bool:
    """Return whether a private folder is that of `root`, or of a project folder that was renamed or deleted."""
    if not folder.is_dir() or folder.stat().st_uid != os.geteuid():
        return False
    last = owner(folder)
    return last is None or of(last) != folder or last.samefile(root)


def _is_edited_since_link(link: Path, folder: Path) -> bool:
    """Return whether this user's file in a private folder was written after a copied link to it was made."""
    if _linked_folder(link) != folder or not link.exists():
        return False
    return link.stat().st_uid == os.geteuid() and link.stat().st_mtime_ns > link.lstat().st_ctime_ns


def _is_settled(root: Path) -> bool:
    folder = _linked_folder(root / DOT_HAOP)
    has_env_link = _linked_folder(root / ENV) == folder or not os.path.lexists(root / ENV)
    return bool(folder and has_env_link and owner(folder) == root and (folder / DOT_HAOP).is_dir())


def _move(root: Path, parent: Path) -> Path:
    former = of(root)
    is_own = bool(former and _may_keep(former, root))
    _fill(folder := create(parent, root.name), root)
    if former and is_own:
        for path in former.iterdir():
            if path.name not in {*NAMES, _OWNER}:
                shutil.move(path, folder)
        shutil.rmtree(former)
    return folder


def _fill(folder: Path, root: Path) -> None:
    """Link `.env` and `.haop` to a private folder, which gets the content that the project folder shows."""
    _link(folder / _OWNER, root)
    env, dot_haop = root / ENV, root / DOT_HAOP
    if not env.exists():
        env.unlink(missing_ok=True)
    elif _linked_folder(env) != folder:
        if (folder / ENV).exists() and (folder / ENV).read_bytes() != env.read_bytes():
            _set_aside(folder / ENV)
            _LOG.warning("%s was a file, and is a link again; if an image has that file, build it again", env)
        move_file(env, folder)
    if dot_haop.is_dir() and _linked_folder(dot_haop) != folder and not (folder / _COPY).exists():
        if (folder / DOT_HAOP).exists():
            _set_aside(folder / DOT_HAOP)
        if dot_haop.is_symlink() or not _rename(dot_haop, folder / DOT_HAOP):
            shutil.rmtree(partial := folder / f"{_COPY}.part", ignore_errors=True)
            _copy_folder(dot_haop, partial)
            _rename(partial, folder / _COPY)
    if (folder / _COPY).exists():  # also of an interrupted call, which has deleted a part of the source
        if dot_haop.is_dir() and not dot_haop.is_symlink():
            shutil.rmtree(dot_haop)
        _rename(folder / _COPY, folder / DOT_HAOP)
    state_file.make_folder(folder / DOT_HAOP)
    _link(dot_haop, folder / DOT_HAOP)


def _set_aside(path: Path) -> None:
    path.rename(path.with_name(f"{path.name}.{SYSTEM_CLOCK.now():%Y%m%dT%H%M%S.%f}"))


def _rename(source: Path, target: Path) -> bool:
    """Rename a folder, and return whether that was possible. Its locks and the mounts of containers stay valid."""
    try:
        source.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        return False
    sync_folder(target.parent)
    return True


def _copy_folder(source: Path, target: Path) -> None:
    """Copy a folder durably, with its symbolic links, and without its sockets."""
    state_file.make_folder(target, mode=stat.S_IMODE(source.stat().st_mode))
    for path in source.iterdir():
        mode = path.lstat().st_mode
        if stat.S_ISDIR(mode):
            _copy_folder(path, target / path.name)
        elif stat.S_ISLNK(mode):
            (target / path.name).symlink_to(path.readlink())
        elif stat.S_ISREG(mode):
            with Path(shutil.copy2(path, target)).open("rb") as file:
                os.fsync(file.fileno())
    sync_folder(target)


def _link(path: Path, target: Path) -> None:
    """Replace a file or a link with a symbolic link, in one step."""
    (new := path.with_name(f".{path.name}.link")).unlink(missing_ok=True)
    new.symlink_to(target)
    new.replace(path)
    sync_folder(path.parent)
