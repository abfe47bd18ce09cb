"""A value that is a record on one machine, and over hosts a key of etcd, which the notifiers and all operators read."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, Self

from haop.clients.etcd import client
from haop.core.project import Project
from haop.core.state.record import Record
from haop.model.service import Endpoint


@dataclass(frozen=True)
class SharedRecord[T]:
    """The place of the value. A subclass names the record, and the key below the cluster's prefix."""

    record: ClassVar[Record[T]]
    key_name: ClassVar[str]

    folder: str  # of the records; with `members`, of the certificates
    members: tuple[Endpoint, ...]
    key: str

    @classmethod
    def of(cls, project: Project) -> Self:
        spec = project.spec
        folder = project.tls if spec.hosts else project.records
        return cls(str(folder), tuple(client.members(spec)), f"/haop/{spec.name}/{cls.key_name}")

    def load(self) -> T | None:
        """Return the value; None if it is missing or damaged. Raises `ConnectionFailed` without etcd."""
        if not self.members:
            return self.record.read(Path(self.folder))
        (texts,) = client.read_journal(self.members, Path(self.folder), self.key)
        with suppress(ValueError):
            return self.record.decode(b"".join(texts))
        return None

    def change(self, new: Callable[[T | None], T]) -> None:
        """Replace the value by `new(value)`."""
        if not self.members:
            self.record.update(Path(self.folder), new)
        elif (after := new(before := self.load())) != before:
            client.put(self.members, Path(self.folder), self.key, self.record.encode(after).decode())

    def forget(self) -> None:
        """Remove the value."""
        if self.members:
            client.delete(self.members, Path(self.folder), self.key)
        else:
            self.record.remove(Path(self.folder))
