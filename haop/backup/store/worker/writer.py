"""This cluster as the one writer of a lineage: it chooses the lineage, and writes its journal."""

import os
from pathlib import Path

from haop.backup.layout import IDENTIFIER, PROVISIONAL
from haop.backup.repository import ORIGINAL_LINEAGE
from haop.backup.store.rules import journal, lineages
from haop.backup.store.rules.journal import End, Entry
from haop.backup.store.rules.lineages import Claim, Writer
from haop.backup.store.rules.objects import FOLDERS, TOP, WRITER
from haop.backup.store.worker import journals, log, ownership
from haop.backup.store.worker.inventory import Inventory
from haop.backup.store.worker.ownership import Owner
from haop.backup.store.worker.rclone import DAMAGED
from haop.backup.store.worker.session import ANNOUNCED, SOUND, Session
from haop.errors import HaopError

_SOUND_MINUTES = 180


class LineageWriter:
    """Only one task uses it."""

    def __init__(self, session: Session, inventory: Inventory) -> None:
        self._session, self._inventory = session, inventory
        self._origin = lineages.BEGUN
        self.claim, self.end = Claim(), End()

    def choose(self) -> None:
        """Go on in the recorded lineage, or begin a new one; then write an entry."""
        session, folder, inventory = self._session, self._session.folder, self._inventory
        folder.record("begun", session.timers.now())  # This makes backup.sh record the files that it prunes.
        self.claim, self.end, self._origin = Claim.parse(folder.text("offsite.line")), End(), lineages.BEGUN
        session.lineage = self.claim.lineage
        inventory.recall()
        if (owner := ownership.owner_of(session.rclone, folder)) is Owner.NOBODY:
            with session.temporary(self._identifier()) as file:
                session.rclone.upload(file, IDENTIFIER)
        inventory.outdate(*FOLDERS)
        has_writer = WRITER in inventory.refresh(TOP).files
        self._read_end()
        writer = session.rclone.read(session.prefix + WRITER) if has_writer else ""
        self.end = self.end._replace(token=self.end.token or Writer.parse(writer).token)
        if origin := lineages.origin_of_new_lineage(
            self.claim,
            self.end,
            restored=folder.text("offsite.restored") if folder.has("offsite.restored") else None,
            is_damaged=writer == DAMAGED,
            is_upgraded=owner is Owner.RELATIVE or folder.has(PROVISIONAL),
        ):
            self._begin_lineage(origin)
        self._claim_lineage()
        folder.remove("restored")
        if self.end.lacks_entries:
            inventory.report_deleted("journal")
        self.write_entry()
        self.complete_top()
        session.timers.mark(SOUND)

    def verify(self) -> None:
        """Before uploads, fail if another cluster has written to the lineage, or if it was deleted."""
        session = self._session
        self._read_end()
        if session.folder.has("offsite.restored") or self.claim.is_taken(self.end):
            session.lose()
            raise HaopError(f"another cluster writes to the backup history {session.lineage} of the store")
        if not self.end.token:
            session.lose()
            raise HaopError("files of the store were deleted")
        self.claim = self.claim._replace(token=self.end.token)
        if self.end.lacks_entries:
            self._inventory.report_deleted("journal")
            self._inventory.outdate_all()
            self.write_entry()

    def verify_content(self) -> None:
        """Read one object every three hours: a listing does not show that objects were overwritten."""
        session = self._session
        if session.timers.is_recent(SOUND, minutes=_SOUND_MINUTES):
            return
        writer = session.rclone.read(session.prefix + WRITER)
        if writer == DAMAGED:
            session.lose()
            problem = f"objects of the backup history {session.lineage} were overwritten, and are copied again"
            raise HaopError(f"{problem}: is the store's key stolen?")
        if not writer:
            self._inventory.outdate(TOP)
        session.timers.mark(SOUND)

    def complete_top(self) -> None:
        """Upload the objects that say whose lineage this is, unless the store has them."""
        self._store_writer()
        if IDENTIFIER not in self._inventory[TOP].files:
            self._inventory.store(self._identifier(), TOP, IDENTIFIER)

    def begin_batch(self) -> None:
        self.end = End(journal.next_batch(self.end.batch, self._session.timers.now()), token=self.end.token)

    def write_entry(self) -> None:
        with self._session.temporary() as empty:
            self.write_piece(empty, "", 0)

    def write_piece(self, file: Path, segment: str, offset: int) -> None:
        """Write an entry that has the compressed bytes of a segment from an offset on."""
        session = self._session
        if not self.end.batch:
            self.begin_batch()
        self.claim = self.claim._replace(next_token=new_token())
        # After a power failure, a token that was not recorded would look like that of another cluster.
        session.folder.record("line", self.claim, durable=True)
        token = self.claim.next_token
        entry = Entry(self.end.batch, self.end.entries + 1, session.timers.now(), token, session.role, segment, offset)
        session.rclone.upload(file, session.prefix + entry.path)
        self.claim, self.end = self.claim._replace(token=token), End(entry.batch, entry.number, token)
        session.folder.note("entry", f"{session.lineage} {entry.batch} {entry.number}")
        session.timers.mark(ANNOUNCED)

    def _read_end(self) -> None:
        session = self._session
        entries = journals.last_entries(session.rclone, session.lineage, self.end.settled_batch)
        self.end = journal.end_of(entries, journal.written_end(session.folder.text("offsite.entry"), session.lineage))

    def _begin_lineage(self, origin: str) -> None:
        session = self._session
        # A former history that is copied late must not look newer than the present one.
        born = session.folder.number("ended") or session.timers.now()
        session.lineage = lineages.new_name(born, new_token())
        self.claim, self.end, self._origin = Claim(session.lineage, str(born)), End(), origin
        log.write("LOG", f"this cluster copies to a backup history of its own: {session.lineage}")
        self._inventory.forget()
        self._inventory.list_again(TOP)

    def _claim_lineage(self) -> None:
        folder = self._session.folder
        if WRITER in self._inventory[TOP].files:
            self.claim = self.claim._replace(token=self.end.token or "-")
            return
        token = self.end.token or new_token()
        self.claim = self.claim._replace(token=token, next_token=token)
        # A lost answer must not make the top of the store look taken. A new lineage is recorded only once its origin
        # is stored.
        if self.claim.lineage == ORIGINAL_LINEAGE:
            folder.record("line", self.claim)
        self._store_writer()
        folder.record("line", self.claim)

    def _store_writer(self) -> None:
        if WRITER not in self._inventory[TOP].files:
            now, claim = str(self._session.timers.now()), self.claim
            writer = Writer(claim.lineage, claim.born, now, claim.token, self._origin)
            self._inventory.store(f"{writer}\n".encode(), TOP, WRITER)

    def _identifier(self) -> bytes:
        if not (content := self._session.folder.content(IDENTIFIER)):
            raise HaopError(f"{self._session.folder.path / IDENTIFIER} cannot be read")
        return content


def new_token() -> str:
    return os.urandom(4).hex()
