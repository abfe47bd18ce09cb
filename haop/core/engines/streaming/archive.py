"""The archive's WAL, read like that of a dead primary: a salvage needs it if no disk has the primary's data."""

from collections.abc import Generator, Sequence
from contextlib import closing
from pathlib import PurePosixPath

from haop.clients.postgres import control
from haop.clients.postgres.replication import StandbyPosition
from haop.clients.postgres.wal import UnreadableWalError, Wal, WalLayout
from haop.core.runtimes.base import Data
from haop.errors import HaopError
from haop.model.lsn import Lsn
from haop.model.versions import UnknownFormat

_WAL = PurePosixPath("pg_wal")


class ArchivedWal:
    """The files of `pg_wal`, from the archive's folder."""

    def __init__(self, data: Data, service: str, folder: PurePosixPath) -> None:
        """Read the archived WAL at the path `folder` inside `service`, through the runtime's file access `data`."""
        self._data = data
        self._service = service
        self._folder = folder

    def is_behind(self, at: StandbyPosition, highest: int) -> bool:
        """Return whether a standby has all WAL that the archive has received.

        Args:
            at: the standby's position.
            highest: the highest timeline of all promotions.
        """
        later = range(at.timeline + 1, highest + 2)
        if any(self.has_file("", _WAL / f"{timeline:08X}.history") for timeline in later):
            return False
        layout = WalLayout(system=at.system, segment=at.segment, page=at.page, timeline=at.timeline, forks=at.forks)
        number = at.received.position // at.segment
        current, following = (_WAL / layout.name(each) for each in (number, number + 1))
        if self.has_file("", following):
            return False
        with closing(self.read_chunks("", current, 0)) as content:
            if not any(next(content, b"")):  # nothing of this segment was received; but the archive must be there
                return number > 0 and self.has_file("", _WAL / layout.name(number - 1))
        wal = Wal(lambda name, offset: self.read_chunks("", _WAL / name, offset), layout)
        try:
            return wal.end(Lsn(number * at.segment)) <= at.received
        except UnreadableWalError, UnknownFormat:
            return False

    def _archived_path(self, path: PurePosixPath) -> PurePosixPath:
        """Return the path of a WAL file in the archive; the segment that was being received ends in `.partial`."""
        file = self._folder / path.name
        return file if self._data.has_file(self._service, file) else file.with_name(f"{file.name}.partial")

    def has_file(self, name: str, path: PurePosixPath) -> bool:
        """Return whether the archive has this file."""
        return self._data.has_file(self._service, self._archived_path(path))

    def read(self, name: str, path: PurePosixPath) -> bytes | None:
        """Return the content of a timeline history file in the archive; None if it does not exist."""
        if path == control.PATH:  # the salvage reads it if the next segment is missing
            raise HaopError("the archive has less WAL than the standby")
        return self._data.read(self._service, self._archived_path(path))

    def read_chunks(self, name: str, path: PurePosixPath, offset: int) -> Generator[bytes]:
        """Yield the chunks of a segment."""
        return self._data.read_chunks(self._service, self._archived_path(path), offset)

    def share_files(self, name: str, files: Sequence[PurePosixPath], to: str) -> PurePosixPath:
        """Make these files readable for the server of the standby `to`."""
        return self._data.share_files(self._service, [self._archived_path(path) for path in files], to)
