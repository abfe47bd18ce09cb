"""Finds a project's folder, and checks that no other user controls its files."""

import os
import re
import shlex
import stat
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path

from haop.core.project import identity, lost_folders, private_folder
from haop.core.project.names import CONFIG, ENDPOINT_CLIENT, ENV, STACK
from haop.core.state import directory
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.configuration import APPLIED, APPLIED_CONFIGURATION, CURRENT, NEXT
from haop.core.state.records.runtimes import METRICS_FOLDER, NODE_FOLDERS, SERVICE_SECRETS
from haop.errors import Refused
from haop.model import named_folder
from haop.model.config import reading
from haop.model.hint import Hint
from haop.system import privileges

_PROTECTS = re.compile(r"""(?m)^\s*runtime\s*=\s*["']container["']""")  # also in a file that is broken elsewhere


class FolderLost(Refused):
    """The project folder of the application's database is missing."""


def find(start: Path) -> Path:
    """Return the project folder of `start`: the nearest folder, from there upwards, that has or had a `haop.toml`.

    In the folder of an application whose database was adopted in place, it is the project that the override in the
    Compose files names; without an override, the subfolder that the adoption created.

    Raises:
        Refused: there is none.
    """
    start = start.resolve()
    if found := next(filter(is_project, (start, *start.parents)), None):
        if owner := private_folder.owner(found):  # a copied folder's link may have led here, too
            raise Refused(
                f"{found} is a private folder of haop",
                hint=f"change to the project's folder: cd {shlex.quote(str(owner))}",
            )
        return found
    named = [*named_by_compose_files(start)]
    for folder in named:
        with suppress(OSError):
            if is_project(folder):
                return folder
    protected = protected_projects(start)
    if len(below := sorted({*adopted_projects(start), *protected})) == 1:
        return below[0]
    if protected:
        names = [shlex.quote(each.name) for each in below]
        raise Refused(f"{start} has several projects: {', '.join(names)}", hint=f"choose one with -C {names[0]}")
    if lost := next((folder for folder in named if not os.path.lexists(folder)), None):
        raise FolderLost(
            f"no {CONFIG} in {start}: the folder {lost.name}, which your Compose files name, is missing",
            hint=f"write it again: haop join {shlex.quote(str(lost))}",
        )
    clusters = lost_folders.clusters_of(start)
    if known := [each for each in clusters if each.is_protected]:
        commands = [f"haop join --name {each.name}" for each in known] if len(known) > 1 else ["haop join"]
        raise FolderLost(
            f"no {CONFIG} in {start}: the files of {' and '.join(each.name for each in known)} are missing",
            hint=f"write them again: {'; '.join(commands)}",
        )
    hint = "to see this machine's projects and their folders: haop list"
    if intact := next((cluster.root for cluster in clusters if is_project(cluster.root)), None):
        hint = f"change to the project's folder: cd {shlex.quote(str(intact))}"
    elif _has_compose_file(start):
        repair = Hint("its adopted database has lost haop's folder; to write it again: haop adopt SERVICE", "adopt")
        hint = repair if clusters else "to back this stack up: haop protect"
    elif application := next(filter(adopted_projects, filter(_has_compose_file, start.parents)), None):
        hint = f"change to the application's folder: cd {shlex.quote(str(application))}"
    raise Refused(f"no {CONFIG} in {start} or its parent folders", hint=hint)


def adopted_projects(application: Path) -> list[Path]:
    """Return the project folders within an application's folder that have adopted its database service."""
    traces = (
        f"{STACK}/{ENDPOINT_CLIENT}",
        f"{SERVICE_SECRETS.named('endpoint').in_project}/passfile",
    )  # a checkout leaves the second
    adopted = (each for each in application.glob("*/") if any(os.path.isfile(each / name) for name in traces))  # noqa: PTH113 - it never raises
    return [*filter(is_project, adopted)]


def protected_projects(application: Path) -> list[Path]:
    """Return the project folders within a folder that `haop protect` has made."""
    found = []
    for config in sorted(application.glob(f"*/{CONFIG}")):
        with suppress(OSError, ValueError):
            found += [config.parent] if _PROTECTS.search(reading.read_text(config)) else []
    return found


def _has_compose_file(folder: Path) -> bool:
    return any(folder.glob("*compose*.y*ml"))


def named_by_compose_files(application: Path) -> Iterator[Path]:
    """Yield the project folders that the override in an application's Compose files names. They need not exist."""
    for file in sorted(application.glob("*.y*ml")):
        with suppress(OSError):
            named = file.is_file() and named_folder.folder_in(file.read_text(errors="replace"))
            if named:
                yield (application / named).resolve()


def is_project(folder: Path) -> bool:
    """Return whether a folder has a `haop.toml`, or has lost the file but still has an applied configuration."""
    if (folder / CONFIG).is_file():
        return True
    has_state = os.path.lexists(folder / APPLIED.in_project)
    return has_state and os.path.isdir(APPLIED_CONFIGURATION.path(identity.records_of(folder)))  # noqa: PTH112 - it never raises


def require_own_files(root: Path) -> None:
    """Refuse symbolic links and special files where haop writes: they may lead to other users' files.

    Another user may have created the project's folder, for example in a git repository. Files of the servers' user in
    the nodes' folders are used with that user's rights. `haop.toml` is only read and may be a link. `.env` and `.haop`
    may be links into a private folder.

    Raises:
        Refused: names the first such path.
    """
    for path in _written_paths(root):
        with suppress(FileNotFoundError, PermissionError):
            mode = path.lstat().st_mode
            is_own_link = path.parent == root / DOT_HAOP and directory.is_record_link(path)
            is_own_link = is_own_link or (path.parent == root and private_folder.is_link(path))
            if not (stat.S_ISREG(mode) or stat.S_ISDIR(mode) or is_own_link):
                raise Refused(
                    f"{path} is a symbolic link or a special file; haop does not write to it",
                    hint="check where it leads, then remove it; to use another disk, mount it there",
                )


def _written_paths(root: Path) -> Iterator[Path]:
    """Yield the files and folders in a project folder that haop itself writes."""
    yield from (root / name for name in (ENV, f"{ENV}.example", ".gitignore", STACK, DOT_HAOP))
    for top, folders, files in chain(os.walk(root / STACK), os.walk(root / DOT_HAOP)):
        if Path(top) in {
            root / NODE_FOLDERS.in_project,
            root / METRICS_FOLDER.in_project,
        }:  # there the guard listens on a socket
            folders.clear()
            continue
        # The links of the applied configuration are replaced, never written through.
        links = {CURRENT, NEXT} if Path(top).parent == root / APPLIED.in_project else set()
        yield from (Path(top, name) for name in (*folders, *files) if name not in links)
        folders[:] = [name for name in folders if not name.startswith("postgres-")]  # a copy of PostgreSQL's package


def require_trusted_destination(root: Path) -> None:
    """Raise `Refused` if other users could change the files of a new project in `root`."""
    with suppress(OSError):  # the attempt to write explains that better
        require_trusted(root)


def require_trusted(root: Path) -> Path:
    """Return `root`, or raise `Refused` if other users can change its files."""
    rendered = (f"{STACK}/{path.name}" for path in (root / STACK).glob("*"))
    privileges.require_trusted(root, CONFIG, ENV, DOT_HAOP, STACK, *rendered)
    require_own_files(root)
    return root
