"""Uploads WAL. `NewWal` has what a restore to the present needs; `OldWal` has the rest, which must delay no commit."""

import shutil
import time
from pathlib import Path
from typing import NamedTuple

from haop.backup.store.rules import objects, uploads
from haop.backup.store.rules.objects import BACKUPS, WAL
from haop.backup.store.rules.uploads import PARTIAL
from haop.backup.store.worker import partial
from haop.backup.store.worker.folder import open_regular
from haop.backup.store.worker.inventory import Inventory
from haop.backup.store.worker.session import ANNOUNCED, COPY_CHANGES, Idleness, Session
from haop.backup.store.worker.writer import LineageWriter
from haop.errors import HaopError

_LIST_REQUESTS_AN_HOUR, _OBJECTS_IN_A_REQUEST = 10, 1000
_REPORT_EVERY = 20  # files of a backlog


class _Due(NamedTuple):
    last: str = ""  # the repository's last segment
    receiving: str = ""  # that one without its suffix, if it is partial
    offset: int | None = None  # of its new bytes
    files: tuple[str, ...] = ()  # that the store lacks


class NewWal:
    """Uploads the WAL from the start of the newest backup on."""

    def __init__(self, session: Session, inventory: Inventory, writer: LineageWriter) -> None:
        self._session, self._inventory, self._writer = session, inventory, writer
        self._copy, self._sent = session.work / "partial", session.work / "sent"
        self._sent_segment = ""  # The journal's newest batch has this segment as the file `_sent` has it.
        self._due, self._idleness = _Due(), Idleness()
        self._partials: list[str] = []  # An empty one is filled in place, which does not change the folder.
        self._budget = (0, 0)  # the hour, and the requests that are left in it
        self.first_needed = ""
        self.journal_has = ("", 0)  # the partial segment of the last upload, and when that began

    def find_first_needed(self) -> None:
        """Begin at the start of the store's newest backup; without one, of the repository's."""
        folder = self._session.folder
        backup = folder.backup(objects.newest_backup(self._inventory.refresh(BACKUPS)) or folder.newest_usable_backup())
        self.first_needed = backup.start.segment(backup.timeline, folder.segment_bytes) if backup else ""

    def upload(self, failing_since: int) -> None:
        """Upload what is new. An idle cluster writes an entry each hour."""
        began = self._session.timers.now()
        try:
            self._inventory.refresh(WAL)
            self._look()
            self._upload_due(failing_since)
        except BaseException:
            self._idleness.reset()
            self._session.timers.forget(ANNOUNCED)  # The next attempt has to write, even if no WAL is new.
            raise
        self.journal_has = (self._due.receiving, began)
        self._inventory.reach(self._due.last)
        self._inventory.review()

    def _look(self) -> None:
        files = self._session.folder.signature("wal", *self._partials)
        inputs = (files, self._inventory[WAL], self._sent_segment, self._due)
        if self._due.offset is not None or not self._idleness.is_idle(inputs):
            self._partials = [f"wal/{name}" for name in self._session.folder.names("wal") if name.endswith(PARTIAL)]
            self._due = self._find_due()
            self._idleness.succeeded(inputs)

    def _find_due(self) -> _Due:
        folder = self._session.folder
        for _ in range(3):  # The segment may be completed meanwhile.
            local = folder.wal()
            last = max(uploads.segments(local), default="")
            is_receiving = last.endswith(PARTIAL) and (folder.has(f"wal/{last}") or not folder.has(f"wal/{last}.gz"))
            receiving, offset = last.removesuffix(PARTIAL) if is_receiving else "", None
            if receiving:
                try:
                    partial.copy_used_pages(folder.path / "wal" / last, self._copy)
                except FileNotFoundError:
                    continue
                offset = partial.first_new_byte(self._copy, self._sent if self._sent_segment == receiving else None)
            files = uploads.new_wal(local, self._inventory[WAL], self.first_needed, receiving)
            return _Due(last, receiving, offset, tuple(files))
        raise HaopError(f"{folder.path / 'wal' / last} cannot be read")

    def _upload_due(self, failing_since: int) -> None:
        session, folder, writer = self._session, self._session.folder, self._writer
        if self._due.files or folder.has("offsite.aside") or folder.has("offsite.going"):
            writer.verify()
            writer.write_entry()
            self._list_within_budget()
            self._withdraw_lost()
            self._due = self._find_due()
            for done, name in enumerate(self._due.files, 1):
                upload_file(session, self._inventory, name)
                if (left := len(self._due.files) - done) % _REPORT_EVERY == _REPORT_EVERY - 1:
                    folder.note(f"failed-{COPY_CHANGES}", f"{failing_since} {left} WAL files are left to copy")
        elif self._due.offset is None and not self._needs_entry():
            return
        writer.verify()
        self._write_piece(self._due.receiving, self._due.offset)
        if self._due.receiving and self._sent_segment == self._due.receiving:
            _withdraw_partial(self._inventory, self._due.receiving)

    def _needs_entry(self) -> bool:
        is_announced = self._session.timers.is_recent(ANNOUNCED, minutes=60)
        return not is_announced or self._writer.end.is_full or self._session.folder.has("offsite.restored")

    def _write_piece(self, segment: str, offset: int | None) -> None:
        if self._writer.end.is_full:  # The new batch needs the whole segment.
            if segment and offset is None and self._sent_segment == segment:
                self._sent.replace(self._copy)
            self._writer.begin_batch()
            self._sent_segment = ""
            offset = partial.first_new_byte(self._copy, None) if segment else None
        if offset is None:
            self._writer.write_entry()
            return
        with self._session.temporary() as piece, self._copy.open("rb") as copy:
            copy.seek(offset)
            partial.compress(copy, piece)
            self._writer.write_piece(piece, segment, offset)
        self._copy.replace(self._sent)
        self._sent_segment = segment

    def _list_within_budget(self) -> None:
        """A new segment builds on the earlier ones, so they are listed first."""
        hour = self._session.timers.now() // 3600
        left = self._budget[1] if self._budget[0] == hour else _LIST_REQUESTS_AN_HOUR
        if left > 0:
            left -= 1 + len(self._inventory.list_again(WAL).sizes) // _OBJECTS_IN_A_REQUEST
        self._budget = (hour, left)

    def _withdraw_lost(self) -> None:
        """A primary that has lost WAL writes other WAL under the same names. backup.sh lists what it has moved."""
        folder = self._session.folder
        if not folder.has("offsite.going"):
            if not folder.has("offsite.aside"):
                return
            (folder.path / "offsite.aside").replace(folder.path / "offsite.going")
            time.sleep(1)  # An append may still be under way.
        moved = folder.text("offsite.going").split()
        self._inventory.withdraw(WAL, uploads.lost_wal(folder.wal(with_empty=True), moved, self._inventory[WAL]))
        folder.remove("going")


class OldWal:
    """Uploads the WAL before the newest backup, and the abandoned WAL, which a restore may still target."""

    def __init__(self, session: Session, inventory: Inventory) -> None:
        self._session, self._inventory = session, inventory
        self._uploaded: tuple[int, list[str]] = (0, [])  # the abandoned files, after so many listings of the top

    def upload(self, first_needed: str) -> None:
        session, inventory = self._session, self._inventory
        for name in uploads.old_wal(session.folder.wal(), inventory[WAL], first_needed):
            if not session.is_lost:
                upload_file(session, inventory, name)
        abandoned, listings = session.folder.abandoned(), inventory.top_listings
        if not abandoned or self._uploaded == (listings, abandoned):
            return
        source = session.folder.path / "abandoned"
        session.rclone.upload_folder(source, f"{session.prefix}abandoned", "--include=/*/[0-9A-F]*")
        names, local = (Path(path).name for path in abandoned), session.folder.wal(with_empty=True)
        inventory.withdraw(WAL, uploads.abandoned_wal(local, names, inventory[WAL]))
        self._uploaded = (listings, abandoned)


def upload_file(session: Session, inventory: Inventory, name: str) -> None:
    """Upload a WAL file by its name without compression. It may be compressed or abandoned meanwhile."""
    path = session.folder.path / "wal" / name
    with session.temporary() as copy:
        stored_name = _compressed_copy(path, copy)
        if stored_name:
            inventory.store_file(copy, WAL, stored_name)
    if stored_name:
        _withdraw_partial(inventory, name)
    elif session.folder.has_in_any_form(f"wal/{name}"):
        raise HaopError(f"{path} cannot be read")


def _compressed_copy(path: Path, copy: Path) -> str | None:
    """Copy a WAL file in any of its forms, and return its name in the store; None if it is gone."""
    for form in (".zst", ".gz", "", ".zst", ".gz"):
        try:
            source = open_regular(path.with_name(path.name + form))
        except FileNotFoundError, PermissionError:
            continue
        with source:
            if not form:
                partial.compress(source, copy)
                return f"{path.name}.gz"
            with copy.open("wb") as target:
                shutil.copyfileobj(source, target)
            return path.name + form
    return None


def _withdraw_partial(inventory: Inventory, segment: str) -> None:
    """Withdraw a partial file of `wal/`, as releases before format 10 wrote them, once the store has got more."""
    inventory.withdraw(WAL, [f"{segment}{PARTIAL}.gz"])
