"""One round of each task of the service. After `choose_line`, each of the others has its own thread."""

import re
import shutil
from contextlib import suppress

from haop.backup.layout import IDENTIFIER
from haop.backup.store.rules import objects
from haop.backup.store.rules.objects import BACKUPS, TOP
from haop.backup.store.worker import log, pruning, small_files
from haop.backup.store.worker.backups import Backups
from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.inventory import Inventory
from haop.backup.store.worker.rivals import Rivals
from haop.backup.store.worker.session import ANNOUNCED, COPY_BACKUPS, TASKS, Session
from haop.backup.store.worker.timers import Timers
from haop.backup.store.worker.wal import NewWal
from haop.backup.store.worker.writer import LineageWriter
from haop.errors import HaopError

_CURRENT = re.compile(r"([0-9.]*) ?([0-9A-F/ ]*)")


class FailedAfterWal(HaopError):
    """The WAL was uploaded, but the rest of that round has failed."""


class Tasks:
    """Uploads a session's folder to one lineage. Each method raises `HaopError` or `OSError` if it fails."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.inventory = Inventory(session)
        self.writer = LineageWriter(session, self.inventory)
        self.wal = NewWal(session, self.inventory, self.writer)
        self.backups = Backups(session, self.inventory, self.wal)
        self._metadata, self._rivals = small_files.Metadata(session, self.inventory), Rivals(session, self.writer)
        self._position = ""

    def hurry(self) -> None:
        """End all pauses. The command that waits must not take an earlier error for one of the new attempt."""
        for task in TASKS:
            with suppress(OSError):  # The attempt reports a failing disk.
                self.session.folder.remove(f"failed-{task}")
        self._rivals.hurry()
        self.session.wake(*TASKS)

    def choose_line(self) -> None:
        self.writer.choose()
        self.wal.find_first_needed()

    def copy_changes(self, failing_since: int) -> None:
        """Upload the new WAL and the small files, look for other writers, and report how far the store reaches."""
        session, folder = self.session, self.session.folder
        began, archived = session.timers.now(), _CURRENT.fullmatch(folder.text("current"))
        self.wal.upload(failing_since)
        try:
            self.writer.verify_content()
            self.copy_metadata()
            if folder == session.repository:  # The tasks of a provisional history leave that to the repository's.
                self._rivals.watch(began)
        except (HaopError, OSError) as error:
            session.timers.forget(ANNOUNCED)  # The next attempt tests whether WAL can still be written.
            raise FailedAfterWal(str(error)) from error
        complete_at, position = archived.groups() if archived else ("", "")
        folder.note("copied", began)
        if position != self._position:
            folder.record("position", position)
            self._position = position
        if complete_at:
            folder.note("complete", complete_at)
        folder.remove("failed-copy_wal")  # Releases before format 10 have left this.
        if self.backups.awaits_wal:
            self.backups.awaits_wal = False
            session.wake(COPY_BACKUPS)

    def copy_metadata(self) -> None:
        self.inventory.refresh(TOP)
        self.writer.complete_top()
        self._metadata.upload()

    def copy_backups(self) -> None:
        self.backups.upload()
        pruning.prune_lineage(self.session, self.inventory)
        self.session.folder.record("backups", objects.newest_backup(self.inventory[BACKUPS]))

    def copy_configuration(self) -> None:
        small_files.upload_configuration(self.session, self.inventory)

    def copy_former(self) -> None:
        """Once a day, upload what the store lacks of the histories before upgrades, and delete the pruned ones."""
        session, top = self.session, self.session.folder.path / "former"
        if top.is_symlink():
            return
        for name in session.folder.names("former"):
            former = Folder(top / name)
            is_history = name[0].isdecimal() and not former.path.is_symlink() and former.has(IDENTIFIER)
            is_due = is_history and not session.timers.is_within(former.changed_at("offsite.finished"), minutes=1440)
            if is_due and former != session.folder.provisional() and session.lock_of(former).acquire(blocking=False):
                try:
                    self._finish(former)
                finally:
                    session.lock_of(former).release()
        pruning.prune_former(session)

    def _finish(self, former: Folder) -> None:
        """Complete the lineage of a former history, whose file `ended` has the time of its end."""
        main, work = self.session, self.session.work / "former"
        shutil.rmtree(work, ignore_errors=True)
        work.mkdir()
        timers = Timers(main.timers.clock)
        tasks = Tasks(Session(settings=main.settings, rclone=main.rclone, folder=former, work=work, timers=timers))
        tasks.choose_line()
        tasks.wal.upload(timers.now())
        tasks.copy_metadata()
        tasks.copy_backups()
        former.record("finished", timers.now())
        shutil.rmtree(work)
        lineage = tasks.session.lineage
        log.write(
            "LOG", f"the backup history {lineage} has all backups and WAL from before the upgrade: {former.path.name}"
        )
