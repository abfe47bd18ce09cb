"""Which files of a lineage a restore reads, and when. They are given by their paths within the lineage."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping

from haop.backup.store.rules.contents import File
from haop.backup.store.rules.objects import CONFIGURATION, METADATA, WRITER, backup_of

Files = Mapping[str, File]
_MARKS = (".info", ".keep", ".left", ".history.gz")
_HAS_CHECKSUM = re.compile(r"backups/[^/]*/(base\.tar\.|backup_manifest)")


def for_description(files: Files) -> list[File]:
    """Return the files that describe a lineage, and the archives that seem empty.

    An object that is too short to decrypt is listed as empty. Only its download tells it from a missing one.
    """
    return [
        file
        for path, file in files.items()
        if (_is_small(path) and "README" not in path) or (file.size <= 0 and path.endswith((".gz", ".zst")))
    ]


def for_recovery(files: Files, segment: str, backups: Collection[str]) -> dict[str, File]:
    """Return the small files, these backups, and the WAL from a segment on, with all of later timelines."""
    small = {path for path in files if _is_small(path) and _name(path) != WRITER}
    large = {path for path in _large(files) if _is_needed(path, segment, backups)}
    return {path: file for path, file in files.items() if path in small or path in large}


def for_later(files: Files, segment: str, deleted_since: str) -> dict[str, File]:
    """Return the backups and the earlier WAL; of the deleted files only those that were stored after a time."""
    rest = (path for path in _large(files) if not _is_needed(path, segment, ()))
    return {path: files[path] for path in rest if not files[path].was_deleted or files[path].stored_at > deleted_since}


def configuration(files: Files, skipped: int) -> list[File]:
    """Return the version of the configuration after `skipped` newer ones, if there is one."""
    versions = sorted((path for path in files if re.match(rf"{CONFIGURATION}/\d{{6}}-", path)), reverse=True)
    return [files[path] for path in versions[skipped : skipped + 1]]


def without_checksums(files: Iterable[File]) -> list[str]:
    """Return the objects that no backup's file `checksums` covers."""
    return sorted({name for file in files if not _HAS_CHECKSUM.search(file.path) for name in file.objects})


def must_stay(name: str) -> bool:
    """Return whether an object is never replaced. A cluster that still runs replaces its journal and small files."""
    return bool(re.search("(^|/)(wal|backups)/", name)) and not re.search(r"\.(keep|left)", name)


def _large(files: Files) -> Iterator[str]:
    """Yield the data of the backups and the WAL, without the partial segments that are stored whole, too."""
    for path in files:
        if _is_small(path) or "/" not in path or path.startswith(f"{CONFIGURATION}/"):
            continue
        whole = path.removesuffix(".partial.gz")
        if whole == path or not (f"{whole}.gz" in files or f"{whole}.zst" in files):
            yield path


def _is_needed(path: str, segment: str, backups: Collection[str]) -> bool:
    if path.startswith("backups/"):
        return backup_of(path.removeprefix("backups/")) in backups
    name = _name(path)
    return name[8:24] >= segment[8:] or name[:8] > segment[:8]


def _is_small(path: str) -> bool:
    return _name(path) in {WRITER, *METADATA} or path.endswith(_MARKS)


def _name(path: str) -> str:
    return path.rpartition("/")[2]
