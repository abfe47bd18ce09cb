"""Stores and fetches the images and the dumps. Each is one file in a snapshot of its own, which others name in a tag.

So many snapshots share one without reading it again, and it passes through no file on this machine.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass

from haop.backup.files.jobs import FileRepository
from haop.backup.files.protocol import Attach, Opening
from haop.model.text import size


@dataclass(frozen=True, slots=True)
class Attachments:
    """The place of the attachments of one snapshot."""

    repository: FileRepository
    opening: Opening
    report: Callable[[str], None]

    def store(self, name: str, content: Iterable[bytes]) -> tuple[str, int]:
        """Store a file, and return the ID of its snapshot and its bytes. Raises `HaopError`."""
        counted = _Counted(name, content, self.report)
        return self.repository.send(Attach(name, self.opening), counted, self.report), counted.total


def fetch(repository: FileRepository, snapshot: str, report: Callable[[str], None]) -> Generator[bytes]:
    """Yield the content of an attachment. Raises `HaopError` if that has ended early."""
    yield from _Counted("", repository.receive(snapshot, report), report)


@dataclass(slots=True)
class _Counted:
    name: str
    content: Iterable[bytes]
    report: Callable[[str], None]
    total: int = 0

    def __iter__(self) -> Iterator[bytes]:
        for chunk in self.content:
            if self.total >> 22 != (self.total + len(chunk)) >> 22:
                self.report(f"{self.name} {size(self.total)}".strip())
            self.total += len(chunk)
            yield chunk
