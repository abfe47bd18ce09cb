"""List and delete the WAL in `.haop/salvage/`, which rewinds and rebuilds discarded. haop never prunes it."""

import json
import re
import shutil
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from haop.core.project import Project
from haop.core.project.audit import audited
from haop.core.state.records.operations import SALVAGE
from haop.errors import Refused
from haop.model.config.table import did_you_mean

# `haop doctor` reports a larger folder. Each rewind leaves a few segments: this is enough for about 64 of them.
LIMIT = 2**30


@dataclass(frozen=True, slots=True, kw_only=True)
class DiscardedWal:
    """A folder of WAL that a rewind or a rebuild discarded; values that its `meta.json` lacks are None."""

    name: str
    node: str | None
    timeline: int | None
    from_lsn: str | None
    to_lsn: str | None
    kept_at: datetime  # when it was discarded; if unknown, when the folder was last changed
    bytes: int


@dataclass(frozen=True, slots=True)
class Segment:
    """A segment file in a folder of discarded WAL."""

    name: str  # FOLDER/FILE
    node: str
    start: int  # position of its first byte
    end: int
    kept_at: datetime


def list_folders(project: Project) -> tuple[DiscardedWal, ...]:
    """Return the folders in `.haop/salvage/` with the WAL that rewinds and rebuilds have discarded, oldest first."""
    folders = (path for path in _root(project).glob("[!.]*") if path.is_dir() and not path.is_symlink())
    return tuple(sorted(map(_read_folder, folders), key=lambda kept: (kept.kept_at, kept.name)))


def segments(project: Project, since: datetime) -> tuple[Segment, ...]:
    """Return the saved WAL segments that rewinds and rebuilds have discarded at or after `since`, oldest first."""
    recent = (kept for kept in list_folders(project) if kept.kept_at >= since.replace(microsecond=0))
    return tuple(segment for kept in recent if kept.node for segment in _segments(project, kept, kept.node))


def size(project: Project) -> int:
    """Return the size of all discarded WAL in bytes, remains of interrupted commands included."""
    return _bytes(_root(project))


def select_folders(project: Project, names: Collection[str]) -> tuple[DiscardedWal, ...]:
    """Return the folders of discarded WAL that have the given names.

    Raises:
        Refused: there is no folder with one of the names.
    """
    folders = {kept.name: kept for kept in list_folders(project)}
    for name in names:
        if name not in folders:
            hint = "haop salvage list" + did_you_mean(name, folders)
            raise Refused(f"there is no {name} in {SALVAGE.in_project}", hint=hint)
    return tuple(folders[name] for name in dict.fromkeys(names))


def remove(project: Project, kept: Sequence[DiscardedWal]) -> None:
    """Delete the given folders of discarded WAL permanently, and the remains of an interrupted removal."""
    with audited(project, "salvage remove") as outcome:
        for each in kept:
            (_root(project) / each.name).rename(_root(project) / f".removing-{each.name}")
        for path in _root(project).glob(".removing-*"):
            shutil.rmtree(path)
        outcome.detail = "; ".join(f"{each.name}, {each.bytes} bytes" for each in kept)


def _read_folder(folder: Path) -> DiscardedWal:
    try:
        meta = json.loads((folder / "meta.json").read_text(encoding="utf-8"))
        at = datetime.strptime(meta["kept_at"], "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    except OSError, ValueError, TypeError, KeyError:
        meta, at = {}, datetime.fromtimestamp(folder.stat().st_mtime, UTC)
    return DiscardedWal(
        name=folder.name,
        node=meta.get("node"),
        timeline=meta.get("timeline"),
        from_lsn=meta.get("from_lsn"),
        to_lsn=meta.get("to_lsn"),
        kept_at=at,
        bytes=_bytes(folder),
    )


def _segments(project: Project, kept: DiscardedWal, node: str) -> Iterator[Segment]:
    for path in sorted((_root(project) / kept.name).iterdir()):
        if re.fullmatch("[0-9A-F]{24}", path.name) and (size := path.lstat().st_size):
            start = (int(path.name[8:16], 16) << 32) + int(path.name[16:], 16) * size
            yield Segment(f"{kept.name}/{path.name}", node, start, start + size, kept.kept_at)


def _bytes(folder: Path) -> int:
    return sum(path.lstat().st_size for path in folder.rglob("*") if path.is_file() and not path.is_symlink())


def _root(project: Project) -> Path:
    return SALVAGE.path(project)
