"""Unpacks a full backup while it arrives from the offsite store: see `templates/backup/unpack_early.sh`."""

import logging
import threading
from collections.abc import Iterator
from concurrent.futures import wait
from contextlib import closing, contextmanager

from haop.backup import choice
from haop.backup.records import RESTORING_NODE
from haop.backup.recovery import discard_staged_data
from haop.backup.repository import Backup, Repository
from haop.backup.service import BackupService
from haop.errors import HaopError
from haop.model.service import State
from haop.system.progress import NO_PROGRESS
from haop.system.tolerance import tolerated
from haop.system.waiting import in_background

_LOG = logging.getLogger(__name__)
_LEAST_BYTES = 32 * 2**20  # a smaller archive is unpacked in less time than a further container needs to start
_STOP_SECONDS = 10.0


class EarlyUnpack:
    """Gives the recovery of one restore a head start. The recovery verifies the result, and can do without it."""

    def __init__(self, service: BackupService, node: str | None) -> None:
        """Prepare to unpack beside the data of `node`; None if the service has a place of its own."""
        self._service, self._node = service, node
        self._has_begun = False

    @contextmanager
    def beside_download(self, content: Repository, backup: Backup) -> Iterator[bool]:
        """Unpack the full backup of that backup's chain while the block downloads it. Yield whether it does.

        Only the first large backup is unpacked: any other is a fallback.
        """
        by_id = {each.id: each for each in content.backups}
        chain = [by_id[each] for each in content.chain(backup)]
        if self._has_begun or (chain[0].stored_bytes or 0) < _LEAST_BYTES or not self._shares_host():
            yield False
            return
        self._has_begun = True
        wal = len(choice.wal_run(content, content.history, backup.start).segments) * content.segment_bytes
        kibibytes = chain[0].kibibytes + (wal + sum(each.stored_bytes or 0 for each in chain)) // 1024
        if self._node:
            RESTORING_NODE.write(self._service.cluster.project, self._node)
            if self._service.cluster.runtime.state(self._node).state is State.RUNNING:
                kibibytes += max(each.kibibytes for each in chain)  # `room.for_recovery` demands it after the download
        stop = threading.Event()
        unpacking = in_background(lambda: self._unpack(chain[0], kibibytes, stop), name="unpack the backup")
        try:
            yield True
            unpacking.result()
        finally:
            stop.set()
            wait([unpacking], _STOP_SECONDS)

    @contextmanager
    def discarded_on_error(self) -> Iterator[None]:
        """Delete the unpacked files if the block fails, as when the restore is refused."""
        try:
            yield
        except BaseException:
            if self._has_begun:
                with tolerated("the unpacked backup is left until the next haop up"):
                    discard_staged_data(self._service.cluster, NO_PROGRESS)
            raise

    def _shares_host(self) -> bool:
        spec = self._service.cluster.project.spec
        return not (spec.hosts and self._node) or spec.host_of(self._node) == spec.host_of(self._service.name)

    def _unpack(self, full: Backup, kibibytes: int, stop: threading.Event) -> None:
        arguments = ("unpack_early", full.id, str(kibibytes))
        try:
            with closing(self._service.run_isolated(arguments, lambda _: None, node=self._node)) as ticks:
                for _ in ticks:
                    if stop.is_set():
                        return
        except HaopError as error:  # the recovery unpacks the backup again, and reports what is wrong
            _LOG.debug("backup %s was not unpacked during its download: %s", full.id, error)
