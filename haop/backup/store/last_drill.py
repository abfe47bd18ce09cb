"""Reads and writes the result of the last offsite drill: a record on one machine, and a key of etcd over hosts."""

import hashlib
import json
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from haop.backup.config import archive_with_files
from haop.backup.records import LAST_OFFSITE_DRILL, OffsiteDrill
from haop.backup.store import recovery_file
from haop.backup.store.access import ENDPOINT, PASSWORD, STORE, normalised_url
from haop.clients.etcd import client
from haop.core.project import Project
from haop.model.service import Endpoint


@dataclass(frozen=True, slots=True)
class LastDrill:
    """The place of the result. Over hosts the notifiers and all operators must see it."""

    folder: str  # of the records; with `members`, of the certificates
    members: tuple[Endpoint, ...]
    key: str

    @classmethod
    def of(cls, project: Project) -> Self:
        spec = project.spec
        folder = project.tls if spec.hosts else project.records
        return cls(str(folder), tuple(client.members(spec)), f"/haop/{spec.name}/offsite-drill")

    def read(self) -> OffsiteDrill | None:
        """Return the result; None if it is missing or damaged. Raises `ConnectionFailed` without etcd."""
        if not self.members:
            return LAST_OFFSITE_DRILL.read(Path(self.folder))
        (texts,) = client.read_journal(self.members, Path(self.folder), self.key)
        with suppress(ValueError):
            return LAST_OFFSITE_DRILL.decode(b"".join(texts))
        return None

    def update(self, change: Callable[[OffsiteDrill | None], OffsiteDrill]) -> None:
        """Replace the result by `change(result)`."""
        if self.members:
            text = LAST_OFFSITE_DRILL.encode(change(self.read())).decode()
            client.put(self.members, Path(self.folder), self.key, text)
        else:
            LAST_OFFSITE_DRILL.update(Path(self.folder), change)

    def forget(self) -> None:
        """Remove the result."""
        if self.members:
            client.delete(self.members, Path(self.folder), self.key)
        else:
            LAST_OFFSITE_DRILL.remove(Path(self.folder))


def store_digest(project: Project) -> str:
    """Return a digest of what a drill proves: the store, its password, and whether it gets the application's files.

    A new key keeps the digest.
    """
    variables, has_files = recovery_file.variables(project), bool(archive_with_files(project.spec.sidecars))
    address = [normalised_url(variables.get(name, "")) for name in (STORE, ENDPOINT)]
    return hashlib.sha256(json.dumps([*address, variables.get(PASSWORD, ""), has_files]).encode()).hexdigest()[:16]
