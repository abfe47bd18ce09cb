"""One round for one place: compare, keep what will be lost, fetch, and delete."""

import os
import shutil
import stat
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from haop.errors import HaopError
from haop.follow.application import compose_files, differences, room, rsync
from haop.follow.application.differences import Change, Differences, Fate, History, folders_of
from haop.follow.application.local_files import LocalFiles
from haop.follow.application.places import COMPOSE_FOLDER, excluded_in
from haop.follow.application.protocol import PARTIAL, Mounted, Served, Task
from haop.follow.application.store import ARRIVING, KEPT, SET_ASIDE, Manifest, Store
from haop.model.text import size

# An edit is noticed between batches, so each should take only seconds.
_BATCH_BYTES, _BATCH_FILES = 2**26, 5000


class Update:
    """`found` has the differences afterwards, also if not all were removed. `note` gets the progress."""

    def __init__(self, task: Task, place: Mounted, store: Store, note: Callable[[str], None]) -> None:
        self._task, self._place, self._store, self._note = task, place, store, note
        self._local = LocalFiles(place, task.lines_file)
        self._partial = self._local.folder / PARTIAL
        self._targets = {
            Fate.KEPT: store.new_folder(KEPT, place.location),
            Fate.SET_ASIDE: store.new_folder(SET_ASIDE, place.location),
        }
        self._fetched_bytes = self._wanted_bytes = 0
        self.found: Differences | None = None
        self.hidden: tuple[str, ...] = ()  # by either machine; empty if the source leaves out the whole place

    def recover(self) -> None:
        """After a kill or a power cut, and before the operator can edit a file that has arrived."""
        self._local.create()
        with self._store.manifest(self._place.location, self._task.served_since) as manifest:
            self._finish(manifest)

    def run(self, daemon: str, served: Served) -> None:
        """Raises `HaopError` or `OSError` if the place is not complete."""
        name = self._place.name
        if name not in served.modules:
            raise HaopError("the source does not have this place")
        if not (module := served.modules[name]):
            self.found = Differences()
            return
        self.hidden = tuple(dict.fromkeys((*self._place.hidden, *module.hidden)))
        options = [f"--exclude=/{each}" for each in self.hidden]
        if self._place.maps_operator:
            options += [f"--usermap={served.user}:{self._task.user}", f"--groupmap={served.group}:{self._task.group}"]
        client = rsync.Client(f"{daemon}/{module.index}", options, self._store.folder)
        self.recover()
        with self._store.manifest(self._place.location, self._task.served_since) as manifest:
            if name == COMPOSE_FOLDER and manifest.version(self._local.lines_file):
                self._local.require_project()
            self.found = differences.find(client, self._local, manifest, self._history(served), self._note_files)
            if self.found.is_emptied and name == COMPOSE_FOLDER:  # the application may run on, in a renamed folder
                raise HaopError("it is empty or gone on the source; after a rename, run haop up there")
            if self.found.has_other_attributes:
                self._take_attributes(client)
            self._apply(self.found.changes, client, manifest)
            if client.failures:
                raise HaopError(client.failures[0])
            manifest.complete()

    def _take_attributes(self, client: rsync.Client) -> None:
        """The operator must stay able to enter the Compose folder, which has haop's."""
        folder = self._local.folder
        if self._place.name != COMPOSE_FOLDER:
            client.fetch_attributes(folder, owner_stays=False)
        elif folder.stat().st_uid == self._task.user:
            client.fetch_attributes(folder, owner_stays=True)

    def _note_files(self, count: int) -> None:
        if count % 1000 == 0:
            self._note(f"{self._place.name}: compared {count} files")

    def _history(self, served: Served) -> History:
        if self._task.served_term is None:
            return History()
        history, inherited = History(source_wins=self._place.name != COMPOSE_FOLDER), served.inherited
        if not inherited or inherited.term != self._task.served_term:
            return history
        differing = frozenset(excluded_in(self._place.name, inherited.edited))
        hidden = inherited.hidden.get(self._place.name)
        if not hidden or not set(hidden) <= set(self.hidden):  # the other machine never got some of these files
            return replace(history, differing=differing)
        return replace(history, shared_until=inherited.until, differing=differing)

    def _apply(self, wanted: Sequence[Change], client: rsync.Client, manifest: Manifest) -> None:
        budget = room.Budget(self._local.folder, self._store.folder)
        changes = _affordable(wanted, budget, manifest)
        merged = [each.entry.path for each in changes if self._is_merged(each)]
        with client.staged(merged) as staged:
            current = {path for path, file in staged.items() if not self._merge(path, file)}
            for path in current:
                manifest.put(path, self._local.version(path))
            vanished = set(merged) - staged.keys()
            done = current | vanished
            self._replace([each for each in changes if each.entry.path not in done], client, manifest)
        manifest.commit()
        budget.require_all()

    def _is_merged(self, change: Change) -> bool:
        return change.entry.is_file and self._local.may_have_lines(change.entry.path, change.entry.size)

    def _merge(self, path: str, file: Path) -> bool:
        """Give a staged file this machine's lines. False if those are all that differs."""
        theirs, own, wanted = file.read_bytes(), self._local.text(path), file.stat()
        recorded = self._task.lines.encode() if path == self._local.lines_file else b""
        text = compose_files.merged(theirs, own or b"", recorded)
        if text == theirs:
            return True
        file.write_bytes(text)
        present = self._local.status(path)
        return not (present and text == own and _rights(present) == _rights(wanted))

    def _replace(self, changes: Sequence[Change], client: rsync.Client, manifest: Manifest) -> None:
        """Deletions come last: if the source is lost meanwhile, a file that it has moved is still here."""
        arriving = {each.entry.path: each for each in changes if not each.entry.is_deleted}
        deleted = [each for each in changes if each.entry.path not in arriving]
        files = {path for path, change in arriving.items() if not change.entry.is_folder}
        in_the_way = [each for each in deleted if not files.isdisjoint(folders_of(each.entry.path))]
        self._wanted_bytes = sum(arriving[path].entry.size for path in files)
        self._delete(in_the_way, manifest)
        for batch in _batches(arriving.values()):
            self._fetch(batch, client, manifest)
            self._fetched_bytes += sum(each.entry.size for each in batch if not each.entry.is_folder)
        self._delete(deleted, manifest)

    def _fetch(self, batch: Sequence[Change], client: rsync.Client, manifest: Manifest) -> None:
        unedited = [each for each in batch if self._local.version(each.entry.path) in {each.present_version, None}]
        self._keep(unedited)
        manifest.count_versions((each.entry.path, each.present_size) for each in unedited if each.fate is Fate.KEPT)
        for each in unedited:
            manifest.put(each.entry.path, ARRIVING)
        manifest.commit()
        plain = sorted(each.entry.path for each in unedited if not self._is_merged(each))
        merged = [each.entry.path for each in unedited if self._is_merged(each)]
        try:
            self._partial.mkdir(mode=0o700)
            client.fetch(plain, self._local.folder, self._partial, self._note_fetched)
            client.unstage(merged, self._local.folder, self._partial)
        finally:
            self._finish(manifest)

    def _note_fetched(self, done: int) -> None:
        room.require(self._local.folder)
        self._note(f"{self._place.name}: {size(self._fetched_bytes + done)} of {size(self._wanted_bytes)}")

    def _keep(self, changes: Sequence[Change]) -> None:
        for fate, target in self._targets.items():
            paths = [each.entry.path for each in changes if each.fate is fate and self._local.status(each.entry.path)]
            rsync.copy(paths, self._local.folder, target, self._store.folder, self._note_kept)

    def _note_kept(self, done: int) -> None:
        room.require(self._store.folder)
        self._note(f"{self._place.name}: kept {size(done)} of earlier versions")

    def _delete(self, changes: Iterable[Change], manifest: Manifest) -> None:
        unedited = [each for each in changes if self._local.version(each.entry.path) == each.present_version]
        self._keep(unedited)
        for path in sorted((each.entry.path for each in unedited), reverse=True):
            present = self._local.status(path)
            if present and stat.S_ISDIR(present.st_mode):
                with suppress(OSError):  # it has files that are excluded, or new
                    (self._local.folder / path).rmdir()
            elif present:
                (self._local.folder / path).unlink()
            manifest.put(path, None)

    def _finish(self, manifest: Manifest) -> None:
        with suppress(FileNotFoundError):
            shutil.rmtree(self._partial)
        if arrived := manifest.arriving():
            for path in arrived:
                manifest.put(path, self._local.version(path))
            rsync.flush(self._local.folder)  # else a file that a power cut has emptied would count as edited
        manifest.commit()


def _affordable(changes: Iterable[Change], budget: room.Budget, manifest: Manifest) -> list[Change]:
    """Small files first, so that one large dump does not keep the uploads out."""
    chosen, refused = [], set()
    for change in sorted(changes, key=lambda each: each.entry.size + each.present_size):
        entry, fate = change.entry, change.fate
        if fate is Fate.KEPT and not entry.is_deleted and manifest.has_enough_versions(entry.path):
            fate = Fate.DROPPED
        arriving = None if entry.is_deleted or entry.has_same_content else entry.size
        if budget.take(arriving=arriving, kept=None if fate is Fate.DROPPED else change.present_size):
            chosen.append(replace(change, fate=fate))
        else:
            refused.add(entry.path)
    return [each for each in chosen if refused.isdisjoint(folders_of(each.entry.path))]


def _batches(changes: Iterable[Change]) -> Iterator[list[Change]]:
    """Folders first, each before those in it, because one may replace a file or a link; then the small files."""

    def order(change: Change) -> tuple[int, str]:
        return -1 if change.entry.is_folder else change.entry.size, change.entry.path

    batch: list[Change] = []
    total = 0
    for change in sorted(changes, key=order):
        if batch and (total + change.entry.size > _BATCH_BYTES or len(batch) == _BATCH_FILES):
            yield batch
            batch, total = [], 0
        batch.append(change)
        total += change.entry.size
    if batch:
        yield batch


def _rights(found: os.stat_result) -> tuple[int, int, int]:
    return found.st_uid, found.st_gid, found.st_mode
