"""Reads and writes the status of the file backup: a record on one machine, and a key of etcd over several hosts."""

from collections.abc import Callable
from contextlib import suppress

from haop.backup.files.records import SELECTION, STATUS, Selection, Status
from haop.clients.etcd import client
from haop.core.project import Project
from haop.core.project.shared_record import SharedRecord


class StatusStore(SharedRecord[Status]):
    """The place of the status. A missing or damaged status counts as empty."""

    record, key_name = STATUS, "file-backup"

    def read(self) -> Status:
        return self.load() or Status()

    def update(self, change: Callable[[Status], Status]) -> None:
        """Replace the status by `change(status)`."""
        self.change(lambda status: change(status or Status()))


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
