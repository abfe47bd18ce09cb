"""The result of `haop backup list`. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime

from rich.table import Table

from haop.backup.files.records import Status
from haop.backup.previous_version import copy_command
from haop.backup.repository import Backup, Lineage, Repository, local_time
from haop.backup.store.findings import incomplete_since, lacking
from haop.cli.output import Part, Result, styled
from haop.model.text import elapsed, size

type Images = Mapping[int, str]  # that `haop copy` needs for the backups of earlier major versions
_NO_IMAGES: Images = {}


def backups(repository: Repository, previous: Sequence[Lineage], images: Images = _NO_IMAGES) -> Result:
    """Return the text and JSON that list a repository's backups, followed by those of previous versions."""
    text = [*_table(repository), *_remarks(repository)]
    for lineage in previous:
        text += ["", *_lineage_text(lineage, images, offsite=False)]
    earlier = [{"line": each.name, **_document(each.repository)} for each in previous]
    listed = Result(text, {"schema": "haop.backups/1", **_document(repository), "former": earlier})
    return _with_total(listed, [repository, *(each.repository for each in previous)])


def offsite(lineages: Sequence[Lineage], images: Images = _NO_IMAGES) -> Result:
    """Return the text and JSON that list the backups of each lineage in the offsite store."""
    text = [part for lineage in lineages for part in _lineage_text(lineage, images, offsite=True)]
    documents = [
        {
            "line": each.name,
            "born": each.restored_at and each.restored_at.isoformat(),
            "rehearsal": each.rehearsal,
            "damaged": each.damaged,
            **_document(each.repository),
        }
        for each in lineages
    ]
    empty = "the offsite store has no backups"
    listed = Result(text or [empty], {"schema": "haop.offsite/1", "lines": documents})
    return _with_total(listed, [each.repository for each in lineages])


def _with_total(result: Result, repositories: Sequence[Repository]) -> Result:
    assert isinstance(result.document, Mapping)
    total, wal = sum(each.stored_bytes for each in repositories), sum(each.wal_bytes for each in repositories)
    lines = [f"total: {size(total)}, of which {size(wal)} are WAL"] if total else []
    return Result([*result.text, *lines], {**result.document, "total_bytes": total, "wal_bytes": wal})


def with_files(result: Result, status: Status | None, now: datetime) -> Result:
    """Return a list of backups, followed by the age of the newest snapshot of the application's files."""
    if not status:
        return result
    assert isinstance(result.document, Mapping)
    at, line = datetime.fromtimestamp(status.snapshot_at, UTC), "files: no snapshot yet; to take one now: haop backup"
    if status.taken_at:
        line = f"files: {status.files} ({size(status.bytes)}), in {status.destination}; "
        line += f"the newest snapshot is of {local_time(at)}, {elapsed(at, now)} ago"
    notes = ["the store refuses deletions, so no snapshot of the files expires"] * status.refuses_deletion
    facts = {"at": at.isoformat() if status.taken_at else None, "count": status.files, "bytes": status.bytes}
    return Result([*result.text, line, *notes], {**result.document, "files": facts})


def _lineage_text(lineage: Lineage, images: Images, *, offsite: bool) -> Iterator[Part]:
    yield styled(f"backup history {lineage}", "bold")
    yield from _table(lineage.repository)
    if not lineage.repository.backups:
        why = "; see why: haop logs --node offsite" if offsite else ""
        yield f"it has no complete backup, so nothing can be restored{why}"
    elif lineage.repository.ended or lineage.repository.provisional:
        image = images.get(lineage.repository.postgres or 0)
        yield f"to restore it: {copy_command(lineage, offsite=offsite, image=image)}"


def _document(repository: Repository) -> dict[str, object]:
    return {
        "postgres": repository.postgres,
        "set_aside": repository.ended and repository.ended.isoformat(),
        "provisional": repository.provisional,
        "backups": [
            {
                "id": each.id,
                "at": each.at.isoformat(),
                "parent": each.parent,
                "bytes": each.kibibytes * 1024,
                "stored_bytes": each.stored_bytes or each.kibibytes * 1024,
                "kept": each.kept,
                "drilled": each.drilled,
                "passed": each.passed,
                "weekly": each.weekly,
                "monthly": each.monthly,
                "suspect": each.suspect,
                "later_wal": not repository.is_standalone(each),
                "usable": repository.is_usable(each),
            }
            for each in repository.backups
        ],
        "ranges": [{"begin": each.begin.isoformat(), "end": each.end.isoformat()} for each in repository.ranges],
        "restore_points": [
            {
                "name": each.name,
                "at": each.at.isoformat(),
                "lsn": str(each.lsn),
            }
            for each in repository.points
        ],
    }


def _table(repository: Repository) -> Iterator[Part]:
    table = Table("Backup", "Began", "Kind", "MiB", "Stored", "State", box=None)
    table.columns[0].no_wrap = True
    for each in repository.backups:
        kind = f"changes since {each.parent}" if each.parent else "full"
        sizes = (
            f"{count / 2**20:.0f}" for count in (each.kibibytes * 1024, each.stored_bytes or each.kibibytes * 1024)
        )
        table.add_row(each.id, local_time(each.at), kind, *sizes, _state(repository, each))
    if repository.backups:
        yield table
    for period in repository.ranges:
        yield f"can be restored: {period}"
    for each in repository.backups:
        if each.intact and repository.is_standalone(each):
            yield f"can be restored, without the WAL after it: --to-name {each.id}"
    for point in repository.points:
        yield f"restore point {point.name}: {local_time(point.at)}"


def _state(repository: Repository, backup: Backup) -> str:
    marks = {
        "unusable": not backup.intact,
        "undone by a restore": backup.intact and not repository.is_usable(backup),
        "kept": backup.kept,
        "kept: weekly": backup.weekly,
        "kept: monthly": backup.monthly,
        "kept: last drill": backup.drilled and not backup.kept,
        "kept: last passed test": backup.passed and not backup.drilled and not backup.kept,
        "may have damaged data": backup.suspect and backup.intact,
    }
    return ", ".join(mark for mark, applies in marks.items() if applies)


def _remarks(repository: Repository) -> Iterator[Part]:
    if repository.empty:
        yield f"{repository.folder} is empty; if there is an offsite store: haop backup list --offsite"
    elif not repository.ranges:
        yield "nothing can be restored yet; to take a backup now: haop backup"
    if copied := repository.health.offsite_until:
        newest = (
            f"backups until {repository.health.offsite_backup}" if repository.health.offsite_backup else "no backup yet"
        )
        yield f"in the offsite store: {newest}, WAL until {local_time(copied)}"
        if incomplete_since(repository.health):
            yield f"but {lacking(repository.health)}"
