"""Takes one snapshot of the mounts."""

import glob
import json
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import asdict, replace
from itertools import islice
from pathlib import Path

from haop.file_backup.manifest import MANIFEST, ROOT, Manifest, outermost, sqlite_copy_path
from haop.file_backup.protocol import STAGING, Take, Taken
from haop.file_backup.worker import inventory, sqlite_copy
from haop.file_backup.worker.restic import NO_REPOSITORY, UNREAD_FILES, Restic, literal

_MOST_PROBLEMS = 3
_MANY_FILES = 50  # a folder for a queue or for temporary files is often empty


def take(restic: Restic, job: Take) -> Taken:
    """Copy the SQLite files, write the manifest, and let restic store both with the mounts."""
    tops = [each.path for each in outermost(job.manifest.mounts)]
    skipped = {*job.skipped, *(f"{each}/{STAGING}" for each in tops)}
    patterns = (f"{glob.escape(top)}/{pattern}" for top, pattern in job.excluded)
    excluded = {path.rstrip("/") for each in patterns for path in glob.iglob(each, recursive=True, include_hidden=True)}  # noqa: PTH207 - it returns text
    found = inventory.examine(tops, skipped | excluded, {*job.known_sqlite_files}, job.examined_at)
    copied, problems = _copy_sqlite_files(found.sqlite_files, job, restic)
    filled = {each.name for each in job.manifest.mounts if _count_entries(each.path) >= _MANY_FILES}
    problems = [*job.manifest.problems, *_vanished_mounts(job), *problems]
    manifest = replace(
        job.manifest,
        mounts=tuple(replace(each, is_file=Path(each.path).is_file()) for each in job.manifest.mounts),
        problems=tuple(problems),
        sqlite_files=tuple(copied),
        database_paths=(*sorted(found.database_folders), *found.sqlite_files),
    )
    Path(MANIFEST).write_text(json.dumps(asdict(manifest), indent=2), encoding="utf-8")
    arguments = (
        *("backup", ROOT, "--no-scan", *["--force"] * job.rereads),
        *(f"--tag={key}={value}" for key, value in job.tags.items()),
        *(f"--exclude={literal(each)}" for each in (*skipped, *found.devices)),
        *(f"--exclude={literal(top)}/{pattern}" for top, pattern in job.excluded),
    )
    output = restic.run(*arguments, accepted=[UNREAD_FILES, NO_REPOSITORY], fills=restic.backend.folder)
    if output.code == NO_REPOSITORY:
        restic.run("init")
        output = restic.run(*arguments, accepted=[UNREAD_FILES], fills=restic.backend.folder)
    problems += (each for each in output.errors if "no such file or directory" not in each)  # deleted meanwhile
    (summary,) = output.of_type("summary")
    return Taken(
        files=summary["total_files_processed"] - len(copied) - 1,
        bytes=summary["total_bytes_processed"] - sum(Path(sqlite_copy_path(each)).stat().st_size for each in copied),
        sqlite_files=tuple(found.sqlite_files),
        problems=tuple(each.encode(errors="replace").decode() for each in problems[:_MOST_PROBLEMS]),
        filled=tuple(sorted({*job.filled, *filled})),
        refuses_deletion=restic.backend.refuses_deletion,
    )


def _vanished_mounts(job: Take) -> Iterator[str]:
    """Yield a problem for each mount whose files have gone elsewhere, or whose disk may not be mounted."""
    paths = {each.name: each.path for each in job.manifest.mounts}
    for name in dict.fromkeys((*paths, *job.filled)):
        if name in paths and os.path.realpath(paths[name]) != paths[name]:
            yield f"{name} has become a symbolic link"
        elif name in job.filled and not (name in paths and _count_entries(paths[name])):
            yield f"{name} had many files, and is empty"


def _count_entries(path: str) -> int:
    """Count the files and folders below a path, up to `_MANY_FILES`."""
    names = (name for _, folders, files in os.walk(path) for name in (*folders, *files))
    return len([*islice(names, _MANY_FILES)])


def _copy_sqlite_files(paths: list[str], job: Take, restic: Restic) -> tuple[list[str], list[str]]:
    """Return the files that have a consistent copy, and the problems. The snapshot has each plain file, too."""
    copied, problems = [], []
    for path in paths:
        restic.report("copy a SQLite file")
        with suppress(FileNotFoundError):
            before = os.lstat(path).st_ctime_ns
            problem = sqlite_copy.copy(Path(path), Path(sqlite_copy_path(path)))
            if not problem:
                copied.append(path)
            elif os.lstat(path).st_ctime_ns != before or _has_journal(path):  # else it is at rest, as a damaged upload
                problems.append(f"SQLite made no consistent copy of {_name(path, job.manifest)}: {problem}")
    return copied, problems


def _has_journal(path: str) -> bool:
    return any(os.path.lexists(path + suffix) for suffix in inventory.SQLITE_JOURNALS)


def _name(path: str, manifest: Manifest) -> str:
    mount = manifest.mount_of(path)
    return mount.name + path.removeprefix(mount.path)
