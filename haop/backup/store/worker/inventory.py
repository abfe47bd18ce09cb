"""The objects that the lineage has: its listings, the uploads that add to them, and the reports of what is gone."""

import threading
from collections.abc import Iterable
from pathlib import Path

from haop.backup.store.rules import losses, objects
from haop.backup.store.rules.objects import BACKUPS, CONFIGURATION, FOLDERS, TOP, WAL, Listing
from haop.backup.store.worker import log
from haop.backup.store.worker.session import ANNOUNCED, SOUND, TASKS, Session

_LISTING_MINUTES = 360
_REMEMBERED_DELETIONS = 10_000  # Most are the service's own, and the process runs for years.


class Inventory:
    """The listings of a session's lineage. Several tasks use it at once."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._listings: dict[str, Listing] = {}
        self._recalled: dict[str, Listing] | None = None  # from `offsite.stored`, until the folder is listed
        self._locks = {folder: threading.Lock() for folder in FOLDERS}
        self._reviewing = threading.Lock()
        self._needs_review = False
        self._reached = ""
        self._unmendable: list[str] = []
        self.deleted: list[str] = []  # paths that a listing has lacked
        self.configuration_digest = ""  # of the present configuration
        # The small files, the configuration and abandoned WAL are compared with the store after a listing of the top.
        self.top_listings = 0

    def __getitem__(self, folder: str) -> Listing:
        return self._listings[folder]

    def recall(self) -> None:
        """Read `offsite.stored`, once. The store is not asked."""
        session = self._session
        if self._recalled is not None or not session.folder.has("offsite.stored"):
            return
        text = session.folder.text("offsite.stored")
        if text.partition("\n")[0] == losses.heading(session.settings.store, session.lineage):
            self._reached, self._recalled = losses.parse_record(text)
        else:
            self.forget()

    def forget(self) -> None:
        """Drop what is known about uploads to another store or lineage."""
        self._listings, self._recalled, self._reached = {}, {}, ""
        self.outdate(*FOLDERS)
        self._session.folder.remove("stored", "entry", "copied", "position", "backups", "lacking", "unmendable")

    def outdate(self, *folders: str) -> None:
        """Make `refresh` list these folders."""
        self._session.timers.forget(*(f"listed {folder}" for folder in folders))

    def outdate_all(self) -> None:
        """Make each task compare its part of the lineage with the store at once."""
        self.outdate(*FOLDERS)
        self._session.timers.forget(ANNOUNCED, SOUND, CONFIGURATION)
        self._session.wake(*TASKS)

    def refresh(self, folder: str) -> Listing:
        """List a folder every six hours, and after an upload whose result is unknown."""
        if not self._session.timers.is_recent(f"listed {folder}", minutes=_LISTING_MINUTES):
            self.list_again(folder)
        return self[folder]

    def list_again(self, folder: str) -> Listing:
        session = self._session
        with self._locks[folder]:
            # With a filter, rclone would send a request for the folder of each backup.
            sizes = session.rclone.sizes(
                session.prefix + folder, "--recursive" if folder == BACKUPS else "--max-depth=1"
            )
            listing = Listing(folder, {name: size for name, size in sizes.items() if not objects.is_unfinished(name)})
            recalled = (self._recalled or {}).pop(folder, None)
            if before := self._listings.get(folder) or recalled:
                self._note_deletions(losses.deleted(before, listing))
            self._listings[folder], self._needs_review = listing, True
            session.timers.mark(f"listed {folder}")
            if folder == TOP:
                self.top_listings += 1
                session.timers.forget(CONFIGURATION)
        self.review()
        return listing

    def store_file(self, file: Path, folder: str, name: str) -> str:
        """Upload a file as the next revision of a name, and return the name of its object."""
        session, unused = self._session, self[folder].unused_name(name)
        try:
            session.rclone.upload(file, session.prefix + objects.path_in(folder, unused))
        except BaseException:
            with self._locks[folder]:
                self.outdate(folder)
            raise
        with self._locks[folder]:
            self._listings[folder], self._needs_review = self[folder].with_object(unused, file.stat().st_size), True
        return unused

    def store(self, content: bytes, folder: str, name: str) -> str:
        with self._session.temporary(content) as file:
            return self.store_file(file, folder, name)

    def withdraw(self, folder: str, names: Iterable[str]) -> None:
        """Withdraw those of these files that the store has."""
        for name in names:
            if name in self[folder].files:
                self.store(b"", folder, name)

    def reach(self, segment: str) -> None:
        """Note the repository's last WAL file, up to which the store has just got everything."""
        if segment and segment != self._reached:
            self._reached, self._needs_review = segment, True

    def review(self) -> None:
        """After a listing or an upload, write `offsite.stored`, and `offsite.lacking` while a restore would fail."""
        if not (self._needs_review and WAL in self._listings and BACKUPS in self._listings):
            return
        session, folder = self._session, self._session.folder
        with self._reviewing:
            self._needs_review = False
            local = folder.backups()
            left = [name for name in local if folder.is_marked(name, "left")]
            lack = losses.first_lack(
                self[BACKUPS], self[WAL], local=local, left=left, reached=self._reached, size=folder.segment_bytes
            )
            if lack:
                self._report_lack(lack)
            else:
                folder.remove("lacking")
            known = {**(self._recalled or {}), **self._listings}
            heading = losses.heading(session.settings.store, session.lineage)
            folder.note(
                "stored", losses.record(heading, self._reached, (known[name] for name in FOLDERS if name in known))
            )

    def report_deleted(self, path: str, count: int = 0) -> None:
        """Report objects that are uploaded again. Each new text is sent as a message, so one stays for an hour."""
        session, more = self._session, f" ({count} in its folder)" if count else ""
        log.write("WARNING", f"objects are gone from the store, and are uploaded again: {path}{more}")
        if not session.timers.is_within(session.repository.changed_at("offsite.deleted"), minutes=60):
            session.repository.note("deleted", f"{session.timers.now()} again {path}")

    def report_lost(self, path: str, backup: str) -> None:
        """Report an object that a backup needs, and that cannot be uploaded again."""
        problem = f"{path} is gone from the store, and the repository has no whole copy: a new full backup is needed"
        log.write("WARNING", problem)
        self._session.repository.note("deleted", f"{self._session.timers.now()} lost {path}")
        self.request_full_backup(backup)

    def request_full_backup(self, backup: str) -> None:
        """Make the backup service take a backup, if this one is the newest."""
        self._unmendable.append(backup)
        self._session.folder.note("unmendable", "\n".join(self._unmendable))

    def _note_deletions(self, paths: list[str]) -> None:
        """Only report: the tasks upload whatever a listing lacks. A file without a copy has usually expired."""
        self.deleted = [*self.deleted[-_REMEMBERED_DELETIONS:], *paths]
        if replaceable := [path for path in paths if self._has_copy_of(path)]:
            self.report_deleted(replaceable[0], len(replaceable))
            self.outdate_all()

    def _report_lack(self, lack: losses.Lack) -> None:
        folder = self._session.folder
        folder.note("lacking", f"{folder.number('offsite.lacking') or self._session.timers.now()} {lack.path}")
        if not lack.backup or lack.backup in self._unmendable:
            return
        if lost := next((path for path in self.deleted if lack.is_due_to(path) and not self._has_copy_of(path)), None):
            self.report_lost(lost, lack.backup)

    def _has_copy_of(self, path: str) -> bool:
        if path.startswith(f"{CONFIGURATION}/"):
            return path.endswith(f"-{self.configuration_digest}.json")
        return self._session.folder.has_copy_of(path)
