"""The commands that say what the store has. They keep no object on the disk."""

import gzip
import shutil
import zlib
from collections.abc import Iterator
from pathlib import Path

from haop.backup.store.failures import Cause, StoreFailed
from haop.backup.store.rules import contents, fetching, lineages
from haop.backup.store.rules.lineages import Writer
from haop.backup.store.rules.objects import METADATA, WRITER
from haop.backup.store.worker import journals, partial, reader
from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.rclone import Rclone
from haop.backup.store.worker.reader import NotGiven, Reader

_TEXTS = ("backups/*.info", "backups/*.keep", "backups/*.left", "wal/*.history", *METADATA)


def describe(rclone: Rclone, work: Path, state: Path) -> list[str]:
    """Return the store's lineages in the lines that `repository.parse_lineages` reads."""
    try:
        lines = [*_lineages(store := Reader.open(rclone), work / "first")]
    except NotGiven:  # The service has deleted a file since it was listed.
        lines = [*_lineages(store := Reader.open(rclone), work / "second")]
    store.keep(state)
    return lines


def configuration(rclone: Rclone, work: Path, state: Path, lineage: str, skipped: int) -> str:
    """Return the project's files that a lineage has stored, as JSON; "" if it has none. Newer versions are skipped."""
    store = Reader.kept(rclone, state / reader.FOR_CONFIGURATION) or Reader.open(rclone)
    files = fetching.configuration(contents.in_lineage(store.files, lineage), skipped)
    reader.require_all(store.download(files, work))
    return "".join((work / file.path).read_text(encoding="utf-8") for file in files)


def reached(rclone: Rclone, lineage: str) -> list[str]:
    """Return a line with the segment of the journal's newest piece and the offset after its WAL, if there is one."""
    pieces = [(listed, entry) for listed, entry in journals.newest_batch(rclone, lineage).items() if entry.segment]
    if not pieces:
        return []
    listed, entry = pieces[-1]
    try:
        content = gzip.decompress(rclone.run("cat", f"closed:{listed.path}"))
    except gzip.BadGzipFile, EOFError, zlib.error:
        content = b""
    if not content:  # The service has just removed it.
        return []
    return [f"{entry.segment} {entry.offset + partial.used_length(content)}"]


def _lineages(store: Reader, work: Path) -> Iterator[str]:
    names = contents.lineages_of(store.files)
    for name in names:
        files, is_damaged = contents.in_lineage(store.files, name), False
        try:
            reader.require_all(store.download(fetching.for_description(files), work))
        except StoreFailed as error:
            # A cluster that was restored from earlier versions begins a newer lineage, which has to be readable.
            if error.cause is not Cause.DAMAGED or name == names[-1]:
                raise
            is_damaged = True
        folder = Folder(work / lineages.prefix_of(name))
        writer, entry = Writer.parse(folder.text(WRITER)), contents.last_entry(store.listed, name)
        last_write = f"{entry.written_at} {entry.role}" if entry else writer.alive or "-"
        yield f"line {name} {writer.born or '-'} {last_write} {writer.origin}{' damaged' if is_damaged else ''}"
        yield from _texts(folder)
        yield from (f"file {path} {file.size} {file.stored_at}" for path, file in files.items())
        shutil.rmtree(work)


def _texts(folder: Folder) -> Iterator[str]:
    for pattern in _TEXTS:
        for file in sorted(folder.path.glob(pattern)):
            name = file.relative_to(folder.path)
            yield f"text {name}"
            for line in file.read_text(encoding="utf-8", errors="replace").splitlines():
                yield f"text {name} {line.strip()}"
