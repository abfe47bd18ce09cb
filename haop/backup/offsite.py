"""Reads the offsite store through the script of its service."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

from haop.backup import lines
from haop.backup.lines import Line
from haop.backup.service import explained, scripts
from haop.errors import Refused
from haop.model.service import Service
from haop.operations.cluster import Cluster
from haop.sidecars.offsite import Offsite


@dataclass(frozen=True, slots=True)
class OffsiteStore:
    """The store that `haop.toml` names; its service has to run."""

    cluster: Cluster
    service: Service

    @classmethod
    def of(cls, cluster: Cluster) -> Self:
        """That of a cluster.

        Raises:
            Refused: it has none.
        """
        if Offsite.name not in cluster.project.spec.sidecars:
            raise Refused("this cluster has no offsite store", hint="see [offsite] in haop.toml")
        return cls(cluster, cluster.services()[Offsite.name])

    def lines(self) -> Sequence[Line]:
        """What is there, also what was deleted from a bucket with versions.

        Raises:
            HaopError: the store cannot be read.
        """
        return lines.parse(self._run("list").splitlines())

    def fetch(self, line: Line, segment: str, backups: Sequence[str] = ()) -> None:
        """Copy backups and the WAL from a segment on into the repository, which loses what it has of another line."""
        self._run("fetch", line.name, segment, *backups)

    def fetch_rest(self, line: Line, segment: str) -> None:
        """Copy the other backups, and the WAL before that segment."""
        self._run("fetch_rest", line.name, segment)

    def discard(self) -> None:
        """Empty a repository that was being fetched."""
        self._run("discard")

    def _run(self, *arguments: str) -> str:
        with explained():
            return scripts(self.cluster).run_script(self.service, *arguments)
