"""Downloads the files that differ from the earlier version beside the present ones, and then puts them into place.

Each mount gets a journal of its renames. A staged file is gone once it is in place, so the journal can be run again.
"""

import filecmp
import json
import os
import shutil
import stat
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from itertools import groupby
from pathlib import Path

from haop.application.nesting import is_in
from haop.backup.files.manifest import outermost
from haop.backup.files.protocol import (
    STAGING,
    WORK,
    Differences,
    DiscardVersion,
    Installed,
    InstallVersion,
    Placement,
    Restore,
    RestoredFiles,
    StageVersion,
)
from haop.backup.files.worker import additions
from haop.backup.files.worker.merging import copy_attributes, enter, is_folder, move
from haop.backup.files.worker.repositories import Repositories
from haop.backup.files.worker.restic import as_listed
from haop.backup.files.worker.restore import XATTRS, MountRestore
from haop.backup.files.worker.version_comparison import Candidate, Comparison, Role, database_files
from haop.core.state.record import converted
from haop.errors import HaopError
from haop.system import programs, state_file

_JOURNAL, _DONE = f"{STAGING}/version.json", f"{STAGING}/done"


@dataclass(slots=True)
class _Journal:
    removed: list[str] = field(default_factory=list)  # files, and then the folders that had only those
    folders: dict[str, tuple[int, int, int]] = field(default_factory=dict)  # with owner, group and mode
    files: dict[str, str] = field(default_factory=dict)  # the staged path by the present one
    databases: dict[str, str] = field(default_factory=dict)  # likewise; the staged one need not exist


def stage(repositories: Repositories, job: StageVersion) -> Differences:
    """Stage the files of each mount, and return those that really differ."""
    discard(DiscardVersion(job.tops))
    comparison, differing = Comparison(job.comparison), dict[str, Candidate]()
    comparison.run(repositories)
    comparison.databases = [*job.databases]
    for top in job.tops:
        Path(top, STAGING).mkdir(mode=0o700)
        journal = _Journal(folders={path: owner for path, owner in comparison.folders.items() if is_in(path, top)})
        for path, staged, candidate in _download(repositories, top, comparison.candidates):
            is_there = os.path.lexists(path)
            if not (is_there and _has_same_content(Path(path), staged)):
                differing[as_listed(path)] = replace(candidate, is_missing=not is_there)
                if candidate.role is Role.DATA and is_there and not job.replaces_changed:
                    continue
            elif _owner_and_mode(Path(path)) == _owner_and_mode(staged):
                if candidate.role is not Role.DATA:  # Or a repeated command would take the file for changed code.
                    os.utime(path, ns=(staged.lstat().st_mtime_ns,) * 2, follow_symlinks=False)
                continue
            journal.files[path] = str(staged)
        new_code = [path for path in comparison.new_code if is_in(path, top)]
        parents = {str(parent) for path in new_code for parent in Path(path).parents if is_in(str(parent), top)}
        new_folders = (folder for folder in parents - {top} if not comparison.is_listed(folder))
        journal.removed = [*new_code, *sorted(new_folders, reverse=True)]
        journal.databases = dict(_download_databases(repositories, job, top))
        state_file.replace(Path(top, _JOURNAL), json.dumps(asdict(journal)))
    _flush(job.tops)
    return comparison.differences(differing)


def install(job: InstallVersion) -> Installed:
    """Carry out the journals of the mounts that no earlier attempt has completed."""
    left, lost = list[str](), list[str]()
    for top in (top for top in job.tops if not Path(top, _DONE).exists()):
        if not (journal := _read_journal(top)):
            lost.append(top)
            continue
        due = [path for path, staged in journal.files.items() if os.path.lexists(staged)]
        newer = {path for path in (*journal.removed, *due) if _is_written_since(path, job.saved_at)}
        for path in (Path(path) for path in journal.removed if path not in newer and os.path.lexists(path)):
            if not (is_folder(path) and any(path.iterdir())):
                _delete(path)
        for path, (user, group, mode) in sorted((Path(path), owner) for path, owner in journal.folders.items()):
            _make_folder(path)
            os.lchown(path, user, group)
            path.chmod(mode)
        _replace_files({path: journal.files[path] for path in due if path not in newer})
        _replace_databases(journal.databases, Path(top, STAGING))
        _flush([top])
        Path(top, _JOURNAL).rename(Path(top, _DONE))
        left += sorted(map(as_listed, newer))
    return Installed(tuple(left), tuple(lost))


def discard(job: DiscardVersion) -> bool:
    """Delete the staging folders."""
    os.chdir(WORK)
    for top in job.tops:
        shutil.rmtree(Path(top, STAGING), ignore_errors=True)
    return True


def _read_journal(top: str) -> _Journal | None:
    """The application can write to its mount, so a journal must not lead into another one."""
    with suppress(OSError, ValueError):
        journal = converted(json.loads(Path(top, _JOURNAL).read_bytes()), _Journal)
        staged = (*journal.files.values(), *journal.databases.values())
        paths = (*journal.removed, *journal.folders, *journal.files, *journal.databases)
        sources = (f"{os.path.realpath(Path(path).parent)}/" for path in staged)
        if all(is_in(os.path.normpath(path), top) for path in (*paths, *sources)):
            return journal
    return None


def _download(
    repositories: Repositories, top: str, candidates: Mapping[str, Candidate]
) -> Iterator[tuple[str, Path, Candidate]]:
    """Download the candidates below a mount, and yield the present and the staged path of each."""
    own = {path: candidate for path, candidate in candidates.items() if is_in(path, top)}
    for snapshot in sorted({candidate.snapshot for candidate in own.values()}):
        wanted = {path.removeprefix(top) for path, candidate in own.items() if candidate.snapshot == snapshot}
        target, patterns = Path(top, STAGING, snapshot), Path(WORK, "patterns")
        patterns.write_text(additions.patterns(sorted(wanted)) or "/", encoding="utf-8")
        options = ("--sparse", *XATTRS, f"--include-file={patterns}")
        restic = repositories.holding(snapshot)
        restic.run("restore", f"{snapshot}:{top}", f"--target={target}", *options, fills=target.parent)
        for folder, folders, files in os.walk(target):
            for staged in (Path(folder, name) for name in (*folders, *files)):
                relative = str(staged).removeprefix(str(target))
                if as_listed(relative) in wanted:
                    yield top + relative, staged, own[top + as_listed(relative)]


def _download_databases(repositories: Repositories, job: StageVersion, top: str) -> Iterator[tuple[str, str]]:
    """Stage the databases below a mount as `haop restore file` does; yield each path with its staged one."""
    manifest, paths = job.comparison.manifest, database_files(job.comparison)
    restore = Restore(
        manifest=manifest,
        placements=(),
        snapshot=job.comparison.data.id,
        following=None,
        until=0,
        only_additions=False,
        is_resumable=False,
        loaded=job.loaded,
        user=manifest.user,
        group=manifest.group,
    )
    for number, database in enumerate(path for path in job.databases if is_in(path, top)):
        mount = next(mount for mount in outermost(manifest.mounts) if is_in(database, mount.path))
        placement = Placement(path=mount.path, folder=top, only=database.removeprefix(mount.path).lstrip("/"))
        download = MountRestore(repositories, restore, placement, f"database-{number}")
        if download.download((), RestoredFiles()):
            yield from ((path, str(download.staged("files", path))) for path in paths[database])


def _replace_files(files: Mapping[str, str]) -> None:
    """The application is down meanwhile, so each folder is checked once, and most files take one system call."""
    for folder, paths in groupby(sorted(files, key=os.path.dirname), os.path.dirname):
        _make_folder(Path(folder))
        enter(Path(folder))
        for path in paths:
            try:
                os.replace(files[path], os.path.basename(path))  # noqa: PTH105, PTH119 - pathlib doubles the time
            except OSError:  # A folder has its name, or it lies in another file system.
                _delete(Path(path))
                move(Path(files[path]), Path(path))


def _replace_databases(databases: Mapping[str, str], staging: Path) -> None:
    """A database's folder may be a mount point, so it stays, and gets other entries."""
    if databases and not (emptied := staging / "emptied").exists():
        for path in map(Path, databases):
            keeps_folder = os.path.lexists(path) and is_folder(path) and Path(databases[str(path)]).is_dir()
            for old in [child for child in path.iterdir() if child.name != STAGING] if keeps_folder else [path]:
                _delete(old)
        _flush([str(staging)])
        state_file.replace(emptied, "")
    for path, staged in ((Path(path), Path(staged)) for path, staged in databases.items() if os.path.lexists(staged)):
        _make_folder(path if is_folder(staged) else path.parent)
        if is_folder(staged):
            copy_attributes(staged, path)
            for child in [*staged.iterdir()]:
                move(child, path / child.name)
        else:
            move(staged, path)


def _has_same_content(present: Path, staged: Path) -> bool:
    if present.is_symlink() or staged.is_symlink():
        return present.is_symlink() and staged.is_symlink() and present.readlink() == staged.readlink()
    return present.is_file() and filecmp.cmp(present, staged, shallow=False)


def _owner_and_mode(path: Path) -> tuple[int, int, int]:
    status = path.lstat()
    return status.st_uid, status.st_gid, status.st_mode


def _is_written_since(path: str, since: float) -> bool:
    with suppress(FileNotFoundError, NotADirectoryError):
        status = os.lstat(path)
        return not stat.S_ISDIR(status.st_mode) and min(status.st_mtime, status.st_ctime) >= since
    return False


def _make_folder(path: Path) -> None:
    """Create a folder, also in place of a file or a link that the later version has there."""
    if os.path.realpath(path) != str(path) or not path.is_dir():
        _make_folder(path.parent)
        _delete(path)
        path.mkdir()


def _delete(path: Path) -> None:
    if not os.path.lexists(path):
        return
    if os.path.realpath(path.parent) != str(path.parent):  # Root must not be led into another mount.
        raise HaopError(f"the folder {path.parent.name} has become a symbolic link")
    if is_folder(path):
        shutil.rmtree(path)
    else:
        path.unlink()


def _flush(folders: list[str] | tuple[str, ...]) -> None:
    programs.run(("sync", "--file-system", *folders), timeout=None)
