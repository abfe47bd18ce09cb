"""One sync for one mount: compare, keep what will be lost, fetch, and delete."""

import os
import shutil
import stat
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from itertools import repeat
from pathlib import Path

from haop.application import disk_space
from haop.application.mount_names import COMPOSE_FOLDER, excluded_in
from haop.errors import HaopError
from haop.model.text import counted, size
from haop.steps.file_sync import compose_files, rsync, sqlite_files
from haop.steps.file_sync.changes import Change, Fate, batches, parent_folders
from haop.steps.file_sync.checksums import ChecksumCandidates
from haop.steps.file_sync.differences import Comparison, Differences
from haop.steps.file_sync.fates import History
from haop.steps.file_sync.local_files import LocalFiles
from haop.steps.file_sync.protocol import HEARTBEAT_SECONDS, PARTIAL, ContainerMount, SourceDaemon, SyncTask
from haop.steps.file_sync.store import KEPT, SET_ASIDE, Manifest, Store
from haop.system.waiting import repeat_in_background

# An edit is noticed between batches, so each should take only seconds.
_BATCH_BYTES, _BATCH_FILES = 2**26, 5000
_DATABASE_ATTEMPTS, _SPARSE_ATTEMPTS = 3, 3


class MountSync:
    """One sync of one mount on the follower.

    `found` has the differences afterwards, also if not all were removed. `note` gets the progress.
    """

    def __init__(self, task: SyncTask, mount: ContainerMount, store: Store, on_progress: Callable[[str], None]) -> None:
        self._task, self._mount, self._store, self._on_progress = task, mount, store, on_progress
        self._local = LocalFiles(mount, task.lines_file)
        self._partial = self._local.folder / PARTIAL
        self._staging = self._partial / "staged"
        self._targets = {
            Fate.KEPT: store.new_folder(KEPT, mount.location),
            Fate.SET_ASIDE: store.new_folder(SET_ASIDE, mount.location),
        }
        self._fetched_bytes = self._wanted_bytes = 0
        self.found: Differences | None = None
        self.busy: list[str] = []  # SQLite files of which no exact copy could be made
        self.hidden: tuple[str, ...] = ()  # by either machine; empty if the source leaves out the whole mount

    def recover(self) -> None:
        """Remove the partial files of an interrupted sync, and record the files that have arrived.

        This is needed after a kill or a power cut, before the operator can edit such a file.
        """
        self._local.create()
        with self._store.manifest(self._mount.location, self._task.served_since) as manifest:
            self._finish(manifest)

    def run(self, url: str, daemon: SourceDaemon, *, is_last: bool) -> None:
        """Bring the mount up to date from the source's rsync daemon.

        Raises `HaopError` or `OSError` if the mount is not complete. `is_last`: a promotion follows.
        """
        name = self._mount.name
        if name not in daemon.modules:
            raise HaopError("the source does not have this mount")
        if not (module := daemon.modules[name]):
            self.found = Differences()
            return
        self.hidden = tuple(dict.fromkeys((*self._mount.hidden, *module.hidden)))
        options = [f"--exclude=/{each}" for each in self.hidden]
        if self._mount.maps_operator:
            options += [f"--usermap={daemon.user}:{self._task.user}", f"--groupmap={daemon.group}:{self._task.group}"]
        client = rsync.Client(f"{url}/{module.index}", options, self._store.folder)
        self.recover()
        with self._store.manifest(self._mount.location, self._task.served_since) as manifest:
            if name == COMPOSE_FOLDER and manifest.version(self._local.override_file):
                self._local.require_project()
            suspects = ChecksumCandidates(manifest, daemon.at, is_last=is_last)
            comparison = Comparison(client, self._local, manifest, lambda work: self._on_progress(f"{name}: {work}"))
            self.found = comparison.run(self._history(daemon), suspects, daemon.acknowledged)
            manifest.commit()
            if self.found.is_emptied and name == COMPOSE_FOLDER:  # the application may run on, in a renamed folder
                raise HaopError("it is empty or gone on the source; after a rename, run haop up there")
            if self.found.has_other_attributes:
                self._sync_attributes(client)
            self._apply(self.found.changes, client, manifest)
            if client.failures:
                raise HaopError(client.failures[0])
            if self.busy and is_last:
                raise HaopError(f"a program still writes to the SQLite file {self.busy[0]}; it must stop first")
            suspects.record_success()
            manifest.complete()

    def _sync_attributes(self, client: rsync.Client) -> None:
        """Give the mount's folder the owner, group and mode that it has on the source.

        The operator must stay able to enter the Compose folder, which contains the project folder.
        """
        folder = self._local.folder
        if self._mount.name != COMPOSE_FOLDER:
            client.fetch_attributes(folder, owner_stays=False)
        elif folder.stat().st_uid == self._task.user:
            client.fetch_attributes(folder, owner_stays=True)

    def _history(self, daemon: SourceDaemon) -> History:
        if self._task.served_term is None:
            return History()
        history, inherited = History(source_wins=self._mount.name != COMPOSE_FOLDER), daemon.inherited
        if not inherited or inherited.term != self._task.served_term:
            return history
        conflicts = frozenset(excluded_in(self._mount.name, inherited.edited)) if inherited.has_all_edits else None
        hidden = inherited.hidden.get(self._mount.name)
        if not hidden or not set(hidden) <= set(self.hidden):  # the other machine never got some of these files
            return replace(history, conflicting_paths=conflicts)
        return replace(history, last_synced_at=inherited.until, conflicting_paths=conflicts)

    def _apply(self, wanted: Sequence[Change], client: rsync.Client, manifest: Manifest) -> None:
        """Apply the changes that fit on the disk; raise `NoRoom` if any is left."""
        budget = disk_space.Budget(self._local.folder, self._store.folder)
        changes, refused = _split_by_space(wanted, self._local, budget, manifest)
        merged = [each.entry.path for each in changes if self._is_merged(each)]
        with client.staged(merged) as staged:
            current = {path for path, file in staged.items() if not self._merge(path, file)}
            for path in current:
                manifest.put(path, self._local.version(path))
            vanished = set(merged) - staged.keys()
            done = current | vanished
            self._replace([each for each in changes if each.entry.path not in done], client, manifest)
        manifest.commit()
        if missing := self._fetch_sparse(refused, client, manifest):
            files = counted(len(missing), "file")
            needed = size(sum(each.entry.size + each.present_size for each in missing))
            raise disk_space.NoRoom(f"{files} of {needed} would take the disk's reserve for the database")

    def _fetch_sparse(self, refused: Sequence[Change], client: rsync.Client, manifest: Manifest) -> Sequence[Change]:
        """Fetch the new files that fit after all, and return the rest. rsync lists a length, not the room needed."""
        new = (each for each in refused if each.entry.is_file and not (each.present_version or each.is_database))
        fetched = set()
        for entry in sorted((each.entry for each in new), key=lambda each: -each.size)[:_SPARSE_ATTEMPTS]:
            if entry.size > compose_files.LARGEST_BYTES and manifest.begin_daily_attempt(entry.path):
                # The caller reports the lack of room.
                with suppress(HaopError), self._staged([entry.path], client, manifest, "--compress") as staged:
                    disk_space.require_reserve(self._local.folder)
                    if staged and not self._local.status(entry.path):
                        manifest.expect(staged)
                        self._local.move_in(staged[entry.path], entry.path)
                        fetched.add(entry.path)
        return [each for each in refused if each.entry.path not in fetched]

    def _is_merged(self, change: Change) -> bool:
        return change.entry.is_file and self._local.may_have_override(change.entry.path, change.entry.size)

    def _merge(self, path: str, file: Path) -> bool:
        """Write this machine's override into a staged file; return False if only the override differed."""
        source_text, local_text, wanted = file.read_bytes(), self._local.text(path), file.stat()
        recorded = self._task.lines.encode() if path == self._local.override_file else b""
        text = compose_files.with_local_override(source_text, local_text or b"", recorded)
        if text == source_text:
            return True
        file.write_bytes(text)
        present = self._local.status(path)
        return not (present and text == local_text and _owner_and_mode(present) == _owner_and_mode(wanted))

    def _replace(self, changes: Sequence[Change], client: rsync.Client, manifest: Manifest) -> None:
        """Fetch the new and changed files, and delete the files that the source no longer has.

        Deletions come last: if the source is lost meanwhile, a file that it has moved is still here.
        """
        arriving = {each.entry.path: each for each in changes if not each.entry.is_deleted}
        deleted = [each for each in changes if each.entry.path not in arriving]
        files = {path for path, change in arriving.items() if not change.entry.is_folder}
        in_the_way = [each for each in deleted if not files.isdisjoint(parent_folders(each.entry.path))]
        self._wanted_bytes = sum(arriving[path].entry.size for path in files)
        self._delete(in_the_way, manifest)
        for batch in _batches(arriving.values()):
            self._fetch([each for each in batch if not each.is_database], client, manifest)
            self._replace_databases(batch, client, manifest)
            self._fetched_bytes += sum(each.entry.size for each in batch if not each.entry.is_folder)
        self._delete(deleted, manifest)

    def _fetch(self, batch: Sequence[Change], client: rsync.Client, manifest: Manifest) -> None:
        unedited = self._prepare(batch, manifest)
        plain = sorted(each.entry.path for each in unedited if not self._is_merged(each))
        merged = [each.entry.path for each in unedited if self._is_merged(each)]
        try:
            self._partial.mkdir(mode=0o700)
            client.fetch(plain, self._local.folder, self._partial, self._report_fetched, *_force_options(unedited))
            client.unstage(merged, self._local.folder, self._partial)
        finally:
            self._finish(manifest)

    def _replace_databases(self, batch: Sequence[Change], client: rsync.Client, manifest: Manifest) -> None:
        """Fetch the SQLite databases of a batch with their journals, and retry those that change meanwhile.

        An undamaged copy of a changing file is better than none, but may have half a transaction: it is reported.
        """
        new = sqlite_files.new_databases(batch, self._local)
        due = [each for each in batch if each.is_database] + new
        for _ in range(_DATABASE_ATTEMPTS):
            due = due and self._fetch_databases(due, client, manifest, exact=True)
        self.busy += [each.entry.path for each in due]
        due = due and self._fetch_databases(due, client, manifest, exact=False)
        unverified = (each for each in due if each in new)
        self._delete(
            [each for each in unverified if not sqlite_files.is_intact(self._local.folder / each.entry.path)], manifest
        )

    def _fetch_databases(
        self, batch: Sequence[Change], client: rsync.Client, manifest: Manifest, *, exact: bool
    ) -> list[Change]:
        """Replace each database whose copy is intact, and return the others. `exact` rules out one that has changed."""
        paths = [path for each in batch for path in _files_of(each)]
        with self._staged(
            paths, client, manifest, f"--link-dest={self._local.folder}", *_force_options(batch)
        ) as staged:
            fetched = {each.entry.path: each for each in batch if each.entry.path in staged}
            # While a database file does not change, its journals of any moment fit.
            unchanged = {each.path for each in client.compare_files(fetched, self._staging) if each.has_same_content}
            with repeat_in_background(
                lambda: self._on_progress("checking SQLite files"), repeat(HEARTBEAT_SECONDS), name="check"
            ):
                intact = {
                    path
                    for path in fetched
                    if path in unchanged or (not exact and sqlite_files.is_intact(staged[path]))
                }
            for each in self._prepare([each for path, each in fetched.items() if path in intact], manifest):
                # A journal of another moment could undo a commit, and pass every check.
                path = each.entry.path
                sqlite_files.install(path, staged if path in unchanged else {path: staged[path]}, self._local)
        return [each for path, each in fetched.items() if path not in intact]

    @contextmanager
    def _staged(
        self, paths: Sequence[str], client: rsync.Client, manifest: Manifest, *options: str
    ) -> Iterator[dict[str, Path]]:
        """Fetch files to the disk of the mount, from where a rename installs them. Yields none if one has failed."""
        failures = len(client.failures)
        try:
            self._partial.mkdir(mode=0o700)
            self._staging.mkdir()
            client.fetch(paths, self._staging, self._partial, self._report_fetched, *options)
            rsync.flush(self._partial)
            yield rsync.fetched_files(paths, self._staging) if len(client.failures) == failures else {}
        finally:
            self._finish(manifest)

    def _prepare(self, batch: Sequence[Change], manifest: Manifest) -> list[Change]:
        """Keep the versions that will be replaced. Returns the changes of files that were not edited meanwhile."""
        unedited = [each for each in batch if self._local.version(each.entry.path) in {each.present_version, None}]
        self._save_old_versions(unedited)
        manifest.count_versions((each.quota, each.present_size) for each in unedited if each.fate in self._targets)
        manifest.expect(path for each in unedited for path in _files_of(each))
        return unedited

    def _report_fetched(self, done: int) -> None:
        disk_space.require_reserve(self._local.folder)
        self._on_progress(f"{self._mount.name}: {size(self._fetched_bytes + done)} of {size(self._wanted_bytes)}")

    def _save_old_versions(self, changes: Sequence[Change]) -> None:
        for fate, target in self._targets.items():
            paths = [path for each in changes if each.fate is fate for path in _files_of(each)]
            paths = [*filter(self._local.status, paths)]
            rsync.copy(paths, self._local.folder, target, self._store.folder, self._report_kept)

    def _report_kept(self, done: int) -> None:
        disk_space.require_reserve(self._store.folder)
        self._on_progress(f"{self._mount.name}: kept {size(done)} of earlier versions")

    def _delete(self, changes: Iterable[Change], manifest: Manifest) -> None:
        unedited = [each for each in changes if self._local.version(each.entry.path) == each.present_version]
        self._save_old_versions(unedited)
        for path in sorted((each.entry.path for each in unedited), reverse=True):
            present = self._local.status(path)
            if present and stat.S_ISDIR(present.st_mode):
                with suppress(OSError):  # it has files that are excluded, or new
                    (self._local.folder / path).rmdir()
            elif present:
                (self._local.folder / path).unlink()
            manifest.put(path, None)

    def _finish(self, manifest: Manifest) -> None:
        """Remove the partial files, and record durably the versions that have arrived."""
        with suppress(FileNotFoundError):
            shutil.rmtree(self._partial)
        if arrived := manifest.arriving():
            for path in arrived:
                manifest.put(path, self._local.version(path))
            rsync.flush(self._local.folder)  # else a file that a power cut has emptied would count as edited
        manifest.commit()


def _files_of(change: Change) -> list[str]:
    return sqlite_files.with_journals(change.entry.path) if change.is_database else [change.entry.path]


def _force_options(changes: Iterable[Change]) -> list[str]:
    """Return the option without which rsync skips a file that differs only in its content."""
    return ["--ignore-times"] if any(each.entry.has_other_checksum for each in changes) else []


def _split_by_space(
    changes: Iterable[Change], local: LocalFiles, budget: disk_space.Budget, manifest: Manifest
) -> tuple[list[Change], list[Change]]:
    """Split the changes into those that fit on the disk and the others.

    Small files come first, so that a dump does not keep the uploads out.
    """
    chosen, refused = [], {}
    for change in sorted(changes, key=lambda each: each.entry.size + each.present_size):
        entry, fate = change.entry, change.fate
        if fate is Fate.KEPT and not entry.is_deleted and manifest.has_enough_versions(change.quota):
            fate = Fate.DROPPED
        elif fate is Fate.KEPT and change.is_database and change.has_shrunk:  # no file is missing, but most rows
            fate = Fate.SET_ASIDE
        holes = local.holes(entry.path) if change.present_size else 0
        arriving = None if entry.is_deleted or entry.has_same_content else max(0, entry.size - holes)
        if budget.take(arriving=arriving, kept=None if fate is Fate.DROPPED else change.present_size - holes):
            chosen.append(replace(change, fate=fate))
        else:
            refused[entry.path] = change
    return [each for each in chosen if refused.keys().isdisjoint(parent_folders(each.entry.path))], [*refused.values()]


def _batches(changes: Iterable[Change]) -> Iterator[list[Change]]:
    """Split the changes into batches, in the order of their transfer.

    Folders first, each before those in it, because one may replace a file or a link; then the small files.
    """

    def order(change: Change) -> tuple[int, str]:
        return -1 if change.entry.is_folder else change.entry.size, change.entry.path

    return batches(sorted(changes, key=order), lambda each: each.entry.size, _BATCH_BYTES, _BATCH_FILES)


def _owner_and_mode(found: os.stat_result) -> tuple[int, int, int]:
    return found.st_uid, found.st_gid, found.st_mode
