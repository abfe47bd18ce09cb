"""Takes one snapshot of the mounts."""

import glob
import json
import math
import os
import re
import zlib
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from haop.application.mount_names import is_anonymous
from haop.backup.files import emptied
from haop.backup.files.emptied import Contents
from haop.backup.files.manifest import MANIFEST, ROOT, Manifest, outermost, sqlite_copy_path
from haop.backup.files.protocol import (
    DUMPED_FILES,
    NEEDS,
    PREVIOUS,
    REPLACES,
    STAGING,
    VERSION,
    ReadManifest,
    StructureCheck,
    Take,
    Taken,
)
from haop.backup.files.worker import inventory, listing, maintenance, sqlite_copy
from haop.backup.files.worker.repositories import Repositories, remember_objects
from haop.backup.files.worker.restic import Restic, literal
from haop.errors import HaopError

_MOST_PROBLEMS, _MOST_UNREAD_FILES = 3, 100  # in the status, and in the manifest
_MOST_ATTEMPTS = 3
_SCRATCH = re.compile(r"/\.?(tmp|temp|cache|logs?|run|node_modules)(/| of )")


def take(repositories: Repositories, job: Take) -> Taken:
    """Copy the SQLite files, write the manifest, and let restic store both with the mounts."""
    restic = repositories.open_for_writing(job.opening, job.manifest.needed_snapshots)
    tops = [each.path for each in outermost(job.manifest.mounts)]
    skipped = {*job.skipped, *(f"{each}/{STAGING}" for each in tops)}
    patterns = (f"{glob.escape(top)}/{pattern}" for top, pattern in job.excluded)
    excluded = {path.rstrip("/") for each in patterns for path in glob.iglob(each, recursive=True, include_hidden=True)}  # noqa: PTH207 - it returns text
    found = inventory.examine(tops, skipped | excluded, {*job.known_sqlite_files}, job.examined_at)
    reused = {path: copy for path, copy in job.manifest.earlier_copies.items() if path in found.sqlite_files}
    copied, problems = _copy_sqlite_files([path for path in found.sqlite_files if path not in reused], job, restic)
    links = (each.name for each in job.manifest.mounts if os.path.realpath(each.path) != each.path)
    problems = [*job.manifest.problems, *(f"{name} has become a symbolic link" for name in links), *problems]
    contents = [*_contents(job, found, skipped | excluded)]
    rewritten = [each.name for each in job.manifest.mounts if job.examined_at and found.has_only_new_files(each.path)]
    lost = emptied.since(job.contents, contents, job.missing, rewritten)
    lost += emptied.of_databases(job.contents, contents, {*rewritten} & _dumped_mounts(job.manifest), lost)
    lacking = emptied.still_lacking([*job.emptied, *lost], contents)
    manifest = replace(
        _with_removed_services(repositories, job),
        mounts=tuple(replace(each, is_file=Path(each.path).is_file()) for each in job.manifest.mounts),
        problems=(*problems, *(each.loss for each in lacking)),
        full_at={each.name: each.at for each in sorted(lacking, key=lambda each: each.files) if each.at},
        file_counts={each.name: each.files for each in contents if each.files},
        path_checksums={each.name: each.checksums for each in contents if each.checksums},
        sqlite_files=(*copied, *reused),
        earlier_copies=reused,
        database_paths=(*sorted(found.database_folders), *found.sqlite_files),
    )
    live = sum(found.count(dump.folder) for dump in manifest.dumps.values() if dump.snapshot)
    tags = {**job.tags, NEEDS: "+".join(manifest.needed_snapshots), DUMPED_FILES: str(live or "")}
    tags[VERSION] = manifest.version
    options = (
        *(f"--tag={key}={value}" for key, value in tags.items() if value),
        *(f"--exclude={literal(each)}" for each in (*skipped, *found.devices)),
        *(f"--exclude={literal(top)}/{pattern}" for top, pattern in (*job.excluded, *manifest.live_files)),
    )
    summary, unread = _store(restic, manifest, options, rereads=job.rereads)
    check = maintenance.check_structure(restic) if job.checks or repositories.is_suspect else StructureCheck()
    remember_objects(restic, is_verified=not (repositories.is_suspect and check.failure))
    return Taken(
        snapshot=summary["snapshot_id"],
        files=summary["total_files_processed"] - len(copied) - 1,
        bytes=summary["total_bytes_processed"] - sum(Path(sqlite_copy_path(each)).stat().st_size for each in copied),
        sqlite_files=tuple(found.sqlite_files),
        waiting_sqlite_files=(
            *(path for path in copied if not sqlite_copy.uses_wal(Path(sqlite_copy_path(path)))),
            *reused,
        ),
        problems=tuple(each.encode(errors="replace").decode() for each in (*problems, *unread)[:_MOST_PROBLEMS]),
        contents=tuple(each for each in contents if each.files),
        emptied=tuple(lost),
        lacking=tuple(lacking),
        refuses_deletion=restic.backend.refuses_deletion,
        began=datetime.fromisoformat(summary["backup_start"]).timestamp() if "backup_start" in summary else 0,
        check=check,
    )


def _dumped_mounts(manifest: Manifest) -> set[str]:
    return {manifest.mount_of(dump.top).name for dump in manifest.dumps.values() if dump.snapshot}


def _with_removed_services(repositories: Repositories, job: Take) -> Manifest:
    """Keep the values from the shell and the networks' settings in the snapshots after `docker compose down`."""
    if job.removed_services and (previous := job.tags.get(PREVIOUS)):
        with suppress(HaopError):  # The files matter more, and a check reports the damage.
            earlier = listing.read_manifest(repositories, ReadManifest(previous))
            return job.manifest.with_removed(earlier, job.removed_services)
    return job.manifest


def _store(
    restic: Restic, manifest: Manifest, options: Sequence[str], *, rereads: bool
) -> tuple[dict[str, Any], list[str]]:
    """Store the snapshot, and return restic's summary and the files that it could not read.

    The manifest is a part of the snapshot, and restic names those files only at its end. So a further attempt, which
    reads only the changes, records them.
    """
    recorded, attempts = list[str](), list[str]()
    while True:
        document = asdict(replace(manifest, problems=(*manifest.problems, *recorded)))
        Path(MANIFEST).write_text(json.dumps(document, indent=2), encoding="utf-8")
        own = [f"--tag={REPLACES}={attempts[-1]}"] if attempts else ["--force"] * rereads
        output = restic.back_up(ROOT, "--no-scan", *own, *options)
        (summary,) = output.of_type("summary")
        unread = _unread_files(output.errors)
        if unread == recorded or len(attempts) + 1 == _MOST_ATTEMPTS:
            break
        recorded = unread
        attempts.append(summary["snapshot_id"])
    if attempts and not restic.backend.refuses_deletion:
        with suppress(HaopError):  # a restore ignores them, and they expire
            restic.run("forget", *attempts)
    return summary, unread


def _unread_files(errors: Sequence[str]) -> list[str]:
    unread = sorted({each for each in errors if "no such file or directory" not in each})  # deleted meanwhile
    more = len(unread) - _MOST_UNREAD_FILES
    return [*unread[:_MOST_UNREAD_FILES], *([f"{more} more files could not be read"] if more > 0 else [])]


def _contents(job: Take, found: inventory.Inventory, skipped: Collection[str]) -> Iterator[Contents]:
    for mount in job.manifest.mounts:
        if is_anonymous(mount.location) and (not mount.is_data or _SCRATCH.search(mount.name)):
            continue  # `docker compose down` empties such a cache, and its owner expects that.
        files = 1 if Path(mount.path).is_file() else found.count(mount.path)
        few = (
            inventory.examine([mount.path], skipped, (), math.inf).first_files if 0 < files < emptied.MANY_FILES else []
        )
        yield Contents(
            name=mount.name,
            targets=mount.targets,
            files=files,
            checksums=tuple(sorted(zlib.crc32(os.fsencode(each.removeprefix(mount.path))) for each in few)),
            is_data=mount.is_data,
            excluded=tuple(each for each in job.manifest.left_out if each.startswith(f"{mount.name}/")),
        )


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
