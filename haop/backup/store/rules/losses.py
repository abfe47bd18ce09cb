"""What the store has lost, and whether it still restores the database. A lifecycle rule may delete any object.

The listings outlast the service in `offsite.stored`, so that it can tell a deleted object from one that was never
uploaded. The file's first line is "STORE LINEAGE", where STORE is a digest of the address. The others are
"FOLDER NAME SIZE" and "reached SEGMENT".
"""

import re
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from haop.backup.repository import Backup
from haop.backup.store.remote import Store
from haop.backup.store.rules import uploads
from haop.backup.store.rules.digest import short_digest
from haop.backup.store.rules.objects import FOLDERS, Listing, backups_with_data, path_in
from haop.model.lsn import Lsn

_WHOLE_SEGMENT = re.compile(r"[0-9A-F]{24}\.(gz|zst)")
_REMEMBERED = re.compile(r"(?m)^([a-z]*) ([A-Za-z0-9][A-Za-z0-9._/~-]*) (\d{1,18})$")
_REACHED = re.compile(r"(?m)^reached ([0-9A-F]{24}(?:\.partial)?)$")


class Lack(NamedTuple):
    """The first object that a restore would miss."""

    path: str  # only "backups" if the store has none
    backup: str = ""  # the newest one, which needs it

    def is_due_to(self, deleted: str) -> bool:
        """Return whether the deletion of this path may be the cause. Any timeline may have a segment."""
        return re.sub(r"^wal/.{8}", "", self.path) in deleted


def deleted(before: Listing, now: Listing) -> list[str]:
    """Return the paths of the files that are gone from a folder, or that have become too short to decrypt."""
    gone = []
    for file, name in before.newest.items():
        had_content = before.sizes[name] > 0
        is_missing = name not in now.sizes and (had_content or name == file)  # A withdrawal is no loss.
        if is_missing or (had_content and now.sizes[name] <= 0):
            gone.append(path_in(now.folder, file))
    return sorted(gone)


def first_lack(
    backups: Listing, wal: Listing, *, local: Mapping[str, Backup], left: Collection[str], reached: str, size: int
) -> Lack | None:
    """Return what a restore of the store's newest backup would miss first; None if it would reach the last upload.

    Args:
        backups: the store's folder of that name.
        wal: likewise.
        local: the backups of the repository.
        left: those of them that do not lead to the present.
        reached: the repository's last WAL file at the last upload. The journal has that segment while it is partial.
        size: of a segment, in bytes.
    """
    stored = [backup for name, backup in local.items() if f"{name}.info" in backups.files and name not in left]
    if not stored:
        return Lack("backups")
    newest, whole = (
        max(stored, key=lambda backup: (backup.timeline, backup.start, backup.id)),
        backups_with_data(backups),
    )
    for name in (newest.id, *reversed(uploads.parents(newest, local))):
        if f"{name}.info" not in backups.files or name not in whole:
            return Lack(f"backups/{name}", newest.id)
    numbers = {_number(file, size) for file in wal.files if _WHOLE_SEGMENT.fullmatch(file)}
    end = newest.end.position // size
    if reached:
        end = max(end, _number(reached, size) + (0 if reached.endswith(uploads.PARTIAL) else 1))
    for number in range(newest.start.position // size, end):
        if number not in numbers:
            return Lack(f"wal/{Lsn(number * size).segment(newest.timeline, size)}", newest.id)
    return None


def heading(store: Store, lineage: str) -> str:
    """Return the first line of `offsite.stored`."""
    server = f"{store.sftp.user} {store.sftp.host} {store.sftp.port}" if store.sftp else ""
    digest = short_digest(f"{store.path} {store.endpoint} {server}\n".encode())
    return f"{digest} {lineage}"


def record(first_line: str, reached: str, listings: Iterable[Listing]) -> str:
    """Return the text of `offsite.stored`."""
    objects = (f"{listing.folder} {name} {size}" for listing in listings for name, size in listing.sizes.items())
    return "\n".join((first_line, *([f"reached {reached}"] if reached else []), *objects))


def parse_record(text: str) -> tuple[str, dict[str, Listing]]:
    """Return the segment that was reached and the listings, from `offsite.stored`. Damaged lines are ignored."""
    sizes: dict[str, dict[str, int]] = {folder: {} for folder in FOLDERS}
    for folder, name, size in _REMEMBERED.findall(text):
        sizes.get(folder, {})[name] = int(size)
    reached = _REACHED.search(text)
    return reached[1] if reached else "", {folder: Listing(folder, sizes[folder]) for folder in FOLDERS}


def _number(segment: str, size: int) -> int:
    return Lsn.of_segment(segment, size).position // size
