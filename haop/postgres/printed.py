"""Reads what `backup.sh recover ... -- table` prints, without holding the rows in memory."""

from collections.abc import Iterator

from haop.errors import HaopError
from haop.postgres.manifest import Manifest

_END = b"\n\\.\n"  # COPY doubles each backslash of a value, so no row looks like this


class Printed:
    """The manifest and both texts of SQL, which it waits for; then the rows of one table after the other.

    Raises:
        HaopError: the text is not complete.
    """

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._unread = bytearray()
        self.manifest = Manifest.parse(self._line())
        self.before, self.after = [self._take(int(size)) for size in self._line().split()]

    def rows(self) -> Iterator[bytes]:
        """The rows of the next table, in pieces of any size."""
        self._need(len(_END) - 1)
        if not self._unread.startswith(_END[1:]):
            while (end := self._unread.find(_END)) < 0:
                yield self._take(max(0, len(self._unread) - len(_END)))
                self._need(len(self._unread) + 1)
            yield self._take(end + 1)
        self._take(len(_END) - 1)

    def finish(self) -> None:
        """Wait for the end of the script, which may still fail."""
        if self._unread or any(self._pieces):
            raise HaopError("the restored copy has printed more than its tables")

    def _line(self) -> bytes:
        while (end := self._unread.find(b"\n")) < 0:
            self._need(len(self._unread) + 1)
        return self._take(end + 1)

    def _take(self, size: int) -> bytes:
        self._need(size)
        taken = bytes(self._unread[:size])
        del self._unread[:size]
        return taken

    def _need(self, size: int) -> None:
        while len(self._unread) < size:
            if (piece := next(self._pieces, None)) is None:
                raise HaopError("the restored copy has ended before it printed all tables")
            self._unread += piece
