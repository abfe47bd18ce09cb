"""Reads and writes the status of the file backup: a record on one machine, and a key of etcd over several hosts."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from haop.backup.files.records import SELECTION, STATUS, Selection, Status
from haop.clients.etcd import client
from haop.core.project import Project
from haop.model.service import Endpoint


@dataclass(frozen=True, slots=True)
class StatusStore:
    """The place of the status. Over hosts the notifiers and all operators must see it."""

    folder: str  # of the records; with `members`, of the certificates
    members: tuple[Endpoint, ...]
    key: str

    @classmethod
    def of(cls, project: Project) -> Self:
        spec = project.spec
        folder = project.tls if spec.hosts else project.records
        return cls(str(folder), tuple(client.members(spec)), f"/haop/{spec.name}/file-backup")

    def read(self) -> Status:
        """Return the status; an empty one if it is missing or damaged. Raises `ConnectionFailed` without etcd."""
        if not self.members:
            return STATUS.read(Path(self.folder)) or Status()
        (texts,) = client.read_journal(self.members, Path(self.folder), self.key)
        with suppress(ValueError):
            return STATUS.decode(b"".join(texts))
        return Status()

    def update(self, change: Callable[[Status], Status]) -> None:
        """Replace the status by `change(status)`."""
        if not self.members:
            STATUS.update(Path(self.folder), lambda status: change(status or Status()))
        elif (after := change(before := self.read())) != before:
            client.put(self.members, Path(self.folder), self.key, STATUS.encode(after).decode())


def save_selection(project: Project, selection: Selection) -> None:
    """Copy the selection to etcd. Over hosts `git clean` deletes its record, which names the snapshots' folder."""
    client.put(client.members(project.spec), project.tls, _selection_key(project), SELECTION.encode(selection).decode())


def saved_selection(project: Project) -> Selection | None:
    """Return etcd's copy of the selection; None if it is missing or damaged."""
    (texts,) = client.read_journal(client.members(project.spec), project.tls, _selection_key(project))
    with suppress(ValueError):
        return SELECTION.decode(b"".join(texts))
    return None


def _selection_key(project: Project) -> str:
    return f"/haop/{project.spec.name}/file-selection"
