"""Uploads the base backups. A backup's .info goes last, once the store has its data and its WAL."""

from haop.backup.repository import Backup
from haop.backup.store.failures import StoreFailed
from haop.backup.store.rules import objects, uploads
from haop.backup.store.rules.objects import BACKUPS, WAL
from haop.backup.store.worker import log, tools
from haop.backup.store.worker.inventory import Inventory
from haop.backup.store.worker.session import Idleness, Session
from haop.backup.store.worker.wal import NewWal, OldWal
from haop.errors import HaopError


class Backups:
    def __init__(self, session: Session, inventory: Inventory, new_wal: NewWal) -> None:
        self._session, self._inventory, self._new_wal = session, inventory, new_wal
        self._old_wal, self._idleness = OldWal(session, inventory), Idleness()
        self._seen: set[str] | None = None
        self._uploaded: set[str] = set()  # Only their .info is missing.
        self._unsound: set[str] = set()  # They would be read and reported each minute.
        self.awaits_wal = False

    def upload(self) -> None:
        """Upload what the store lacks of the backups, and the WAL before the newest one."""
        folder, inventory = self._session.folder, self._inventory
        seen, self._seen = self._seen, {*folder.backup_ids()}
        if seen is not None and self._seen - seen:
            inventory.outdate_all()  # A new backup builds on its parents, the WAL, and the files at the top.
        listings = inventory.refresh(BACKUPS), inventory.refresh(WAL), inventory.top_listings
        below = (f"{top}/{name}" for top in ("backups", "abandoned") for name in folder.names(top))
        waiting = (frozenset(self._uploaded), self._new_wal.journal_has) if self._uploaded else None
        inputs = (folder.signature("backups", "wal", *below), listings, waiting)
        if not self._idleness.is_idle(inputs):
            self._upload_missing()
            self._idleness.succeeded(inputs)
        inventory.review()

    def _upload_missing(self) -> None:
        """The newest backup goes first, with its parents: until it has arrived, nothing may be restorable."""
        folder = self._session.folder
        if newest := folder.newest_usable_backup():
            local = folder.backups()
            for parent in uploads.parents(local[newest], local) if newest in local else ():
                self.upload_one(parent, is_parent=True)
            self.upload_one(newest)
        self._old_wal.upload(self._new_wal.first_needed)
        for name in folder.backup_ids():
            self.upload_one(name)

    def upload_one(self, name: str, *, is_parent: bool = False) -> None:
        """Upload a backup unless the store has it. A parent is needed for a later one, also without its own WAL."""
        folder, inventory, info = self._session.folder, self._inventory, f"{name}.info"
        if not (folder.path / "backups" / name).is_dir() or self._session.is_lost:
            return
        if " ends at " in folder.text(f"backups/{name}.unusable"):  # Other damage affects only the local copy.
            inventory.withdraw(BACKUPS, [info])
            return
        for mark in ("keep", "left"):
            if folder.is_marked(name, mark) and f"{name}.{mark}" not in inventory[BACKUPS].files:
                inventory.store(f"{mark}\n".encode(), BACKUPS, f"{name}.{mark}")
        if (info in inventory[BACKUPS].newest and not self._is_incomplete(name)) or name in self._unsound:
            return
        if not (backup := folder.backup(name)):
            return
        if name not in self._uploaded or not self._has_data(name):
            if not self._is_sound(name):
                self._give_up(name)
                return
            self._upload_data(backup)
        self._upload_info(backup, needs_wal=not is_parent and not folder.is_marked(name, "left"))

    def _upload_info(self, backup: Backup, *, needs_wal: bool) -> None:
        folder, inventory, info = self._session.folder, self._inventory, f"{backup.id}.info"
        if info not in inventory[BACKUPS].files:
            journal_has = self._new_wal.journal_has
            if needs_wal and not uploads.has_end(backup, inventory[WAL], folder.segment_bytes, journal_has):
                self.awaits_wal = True
                return
            if content := folder.content(f"backups/{info}"):  # Else the backup has just expired.
                inventory.store(content, BACKUPS, info)
                log.write("LOG", f"copied backup {backup.id}")
                inventory.review()
        self._uploaded.discard(backup.id)

    def _upload_data(self, backup: Backup) -> None:
        session = self._session
        log.write("LOG", f"copy backup {backup.id}")
        if self._is_plain(backup.id):
            self._upload_plain(backup)
        else:
            path = f"backups/{backup.id}"
            session.rclone.upload_folder(session.folder.path / path, session.prefix + path, "--max-depth=1")
        self._uploaded.add(backup.id)
        self._inventory.list_again(BACKUPS)
        if not self._has_data(backup.id):
            raise HaopError(f"the store does not list backup {backup.id} after its upload")

    def _upload_plain(self, backup: Backup) -> None:
        """Upload a data directory as the next revision of its archive: that of an earlier attempt may be incomplete."""
        session, inventory = self._session, self._inventory
        name = inventory[BACKUPS].unused_name(f"{backup.id}.tar.gz")
        inventory.outdate(BACKUPS)
        with tools.packed(session.folder.path / "backups" / backup.id) as archive:
            try:
                session.rclone.upload_stream(archive, f"{session.prefix}backups/{name}", backup.kibibytes)
            except StoreFailed:
                # After such an upload rclone 1.60 asks for the object's version, which Cloudflare R2 refuses.
                if session.settings.store.sftp or name not in inventory.list_again(BACKUPS).sizes:
                    raise
        session.rclone.finish(f"{session.prefix}backups/{name}")

    def _give_up(self, name: str) -> None:
        """Deal with a backup that is damaged in the repository, and not complete in the store."""
        folder, inventory = self._session.folder, self._inventory
        if not folder.has(f"backups/{name}"):  # It has just expired.
            return
        if self._has_data(name) and not self._is_plain(name):
            self._uploaded.add(name)
            return
        if self._is_incomplete(name) or any(path.startswith(f"backups/{name}") for path in inventory.deleted):
            inventory.report_lost(f"backups/{name}", name)
        elif folder.is_marked(name, "unusable"):  # backup.sh knows, and the files may be repaired.
            return
        else:
            problem = f"backup {name} differs from its checksums, and is not copied: a new full backup is needed"
            log.write("WARNING", problem)
            inventory.request_full_backup(name)
        inventory.withdraw(BACKUPS, [f"{name}.info"])
        self._unsound.add(name)

    def _is_sound(self, name: str) -> bool:
        """Return whether a backup of the repository is undamaged. Only pg_verifybackup could tell of a plain one."""
        folder, path = self._session.folder, f"backups/{name}"
        if folder.is_marked(name, "unusable"):
            return False
        if self._is_plain(name):
            return True
        archives = [file for file in folder.names(path) if file.startswith("base.tar.")]
        expected = folder.content(f"{path}/checksums")
        return bool(archives) and tools.checksums(folder.path / path, [*archives, "backup_manifest"]) == expected

    def _is_plain(self, name: str) -> bool:
        return self._session.folder.has(f"backups/{name}/PG_VERSION")

    def _has_data(self, name: str) -> bool:
        return name in objects.backups_with_data(self._inventory[BACKUPS])

    def _is_incomplete(self, name: str) -> bool:
        return f"{name}.info" in self._inventory[BACKUPS].files and not self._has_data(name)
