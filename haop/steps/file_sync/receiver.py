"""The program of the follower's container: it syncs all mounts, pauses, and repeats."""

import json
import logging
import os
import signal
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.application.disk_space import NoRoom
from haop.core.state.record import converted
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Stage
from haop.errors import HaopError
from haop.model.application_report import HeldDeletion, Obstacle
from haop.model.service import Endpoint
from haop.steps.file_sync import sync_status, tunnel
from haop.steps.file_sync.differences import Differences
from haop.steps.file_sync.mount_sync import MountSync
from haop.steps.file_sync.protocol import LAST_SYNC_PREFIX, STORE, TASK, SourceDaemon, SyncTask
from haop.steps.file_sync.records import SYNC_REQUEST
from haop.steps.file_sync.store import Store
from haop.steps.peer import channel
from haop.steps.peer.settings import RECORDS
from haop.system.clock import scaled
from haop.system.tolerance import tolerated

_LOG = logging.getLogger("haop.follow")
_PAUSE_SECONDS, _RETRY_SECONDS, _POLL_SECONDS, _PROGRESS_SECONDS = 30.0, 5.0, 0.1, 2.0
_LIFE_SECONDS = 600.0  # Docker mounts the mounts anew at each start, so a replaced folder or a new disk is noticed


class Receiver:
    """Syncs the follower's mounts in a loop, and publishes the status."""

    def __init__(self, task: SyncTask, records: Path, store: Store) -> None:
        self._task, self._records, self._store = task, records, store
        self._state = sync_status.read_or_new(records, task.term)
        self._noted_at = 0.0

    def run(self, certificate: str) -> None:
        """Sync repeatedly, until the container is due for a restart or the pairing has changed."""
        peer, end = Endpoint(self._task.host, self._task.port), time.monotonic() + _LIFE_SECONDS
        url = tunnel.start(peer, channel.tls_context(self._records, certificate, is_server=False))
        for mount in self._task.places:
            with suppress(HaopError, OSError):  # the sync reports it
                MountSync(self._task, mount, self._store, self._report_progress).recover()
        while _source_certificate(self._records) == certificate:
            request, begun = self._request(), time.time()
            if time.monotonic() > end and request == self._state.answered:
                return
            try:
                with tunnel.open_source_daemon(self._records, peer) as daemon:
                    self.sync(
                        url,
                        daemon,
                        begun,
                        is_last=request.startswith(LAST_SYNC_PREFIX) and request != self._state.answered,
                    )
            except HaopError as error:
                self._publish(obstacle=Obstacle.SOURCE, problem=error.message)
            self._publish(answered=request, work="", set_aside=self._store.set_aside())
            self._pause()

    def sync(self, url: str, daemon: SourceDaemon, begun: float, *, is_last: bool) -> None:
        """Sync each mount once, and write the result to the stored status. A failed mount does not stop the others."""
        if self._state.obstacle is Obstacle.SOURCE:
            self._publish(obstacle=None, problem=None)
        # Not while the source is away: the kept files may be all that is left.
        with tolerated("kept files were not removed", OSError):
            self._store.expire(begun)
        result: dict[str, Any] = {"obstacle": None, "problem": None, "copied_at": begun, "source_time": daemon.at}
        daemon = replace(daemon, acknowledged=(*daemon.acknowledged, *sync_status.acknowledged(self._records)))
        found, hidden, busy = {}, {}, []
        for mount in self._task.places:
            mount_sync = MountSync(self._task, mount, self._store, self._report_progress)
            try:
                mount_sync.run(url, daemon, is_last=is_last)
            except (HaopError, OSError) as error:
                obstacle = Obstacle.DISK if isinstance(error, NoRoom) else Obstacle.OTHER
                result = {"obstacle": obstacle, "problem": _printable(f"{mount.name}: {error}")}
            if mount_sync.found:
                found[mount.name] = mount_sync.found
            if mount_sync.hidden:
                hidden[mount.name] = mount_sync.hidden
            busy += [_printable(f"{mount.name}/{path}") for path in mount_sync.busy]
        result["held"] = tuple(self._held_deletions(found))
        # A failed sync may not have tried the files again.
        earlier = self._state.busy if result["obstacle"] else {}
        result["busy"] = {**earlier, **{path: self._state.busy.get(path, begun) for path in busy}}
        if not result["obstacle"]:
            result["hidden"] = hidden
        if len(found) == len(self._task.places):  # else what the last sync has found still holds
            edited = [f"{name}/{path}" for name, each in found.items() for path in each.edited]
            edited += [f"{name}/{path}" for name, each in found.items() for path in each.added]
            with tolerated("the names of the edited files were not recorded", OSError):
                sync_status.record_edits(self._records, self._task.term, edited)
            result |= {
                "files": sum(each.files for each in found.values()),
                "bytes": sum(each.bytes for each in found.values()),
                "edited": tuple(map(_printable, edited[: sync_status.SHOWN_EDITS])),
                "edited_count": len(edited),
                "emptied": tuple(name for name, each in found.items() if each.is_emptied),
                "cleared": tuple(name for name, each in found.items() if each.was_cleared),
            }
        self._publish(**result)

    def _held_deletions(self, found: Mapping[str, Differences]) -> Iterator[HeldDeletion]:
        for mount in self._task.places:
            if not (compared := found.get(mount.name)):
                yield from (each for each in self._state.held if each.place == mount.name)
            elif compared.held:
                yield HeldDeletion(place=mount.name, path=mount.path, files=compared.held, at=compared.held_at)

    def _pause(self) -> None:
        seconds = _RETRY_SECONDS if self._state.obstacle is Obstacle.SOURCE else _PAUSE_SECONDS
        end = time.monotonic() + scaled(seconds)
        while time.monotonic() < end and self._request() == self._state.answered:
            time.sleep(_POLL_SECONDS)

    def _request(self) -> str:
        return SYNC_REQUEST.read_if_intact(self._records) or ""

    def _report_progress(self, work: str) -> None:
        if time.monotonic() - self._noted_at > _PROGRESS_SECONDS:
            self._publish(work=work, advanced_at=time.time())

    def _publish(self, **facts: Any) -> None:
        before, self._state = self._state, replace(self._state, **facts)
        if self._state.problem != before.problem:
            _LOG.warning("%s", self._state.problem or "the copy is complete again")
        with tolerated("haop status shows the files as older than they are", OSError):
            sync_status.write(self._records, self._state)
        self._noted_at = time.monotonic()


def _source_certificate(records: Path) -> str | None:
    """Return the source's certificate; None unless this machine is a follower."""
    paired = pairing.read(records) if pairing.stage_of(records) is Stage.FOLLOWER else None
    return paired.peer_certificate if paired and not paired.is_ended else None


def _printable(name: str) -> str:
    return os.fsencode(name).decode(errors="replace")


def main() -> None:
    """Run the sync loop of the follower's container; return at once without settings or the source's certificate."""
    logging.basicConfig(format="%(asctime)s UTC %(message)s", datefmt="%Y-%m-%d %H:%M:%S")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    records, task = Path(RECORDS), Path(STORE, TASK)
    if task.exists() and (certificate := _source_certificate(records)):
        Receiver(converted(json.loads(task.read_bytes()), SyncTask), records, Store(Path(STORE))).run(certificate)


if __name__ == "__main__":
    main()
