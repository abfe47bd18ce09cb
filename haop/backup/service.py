"""The services `backup` and `offsite`: haop runs their scripts once more beside them."""

import re
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Self

from haop.backup import repository
from haop.backup.choice import Scan
from haop.backup.config import Archive, Offsite
from haop.backup.repository import Line, Repository
from haop.cluster import Cluster
from haop.errors import HaopError, Refused
from haop.model.service import Service, State
from haop.operations import render
from haop.system.progress import UNSEEN

_REASON = re.compile(r"haop: |(?:ERROR|FATAL): +")  # what follows the last of these
_SCRIPT = "backup.sh"


@dataclass(frozen=True, slots=True)
class BackupService:
    """The service that has the repository of a cluster."""

    cluster: Cluster
    archive: Archive
    service: Service
    apart: bool = False  # it does not run, and may only read: the repository is another cluster's
    within: tuple[str, ...] = ()  # for the script: another repository inside this one

    @classmethod
    def of(cls, cluster: Cluster, *, running: bool = True) -> Self:
        """The one that `haop.toml` names. With `running`, it has to run.

        Raises:
            Refused: there is none, or it does not run.
        """
        archive = cluster.project.spec.sidecars.get(Archive.name)
        if not isinstance(archive, Archive):
            hint = 'add to haop.toml: [backup] and repository = "/mnt/backups/shop"; then: haop up'
            raise Refused("this cluster has no backups", hint=hint)
        if running and cluster.runtime.state(Archive.name).state is not State.RUNNING:
            raise Refused("the backup service is not running", hint="haop up; if it ends again: haop logs")
        return cls(cluster, archive, cluster.services()[Archive.name])

    def displaced(self, writer: str) -> Self:
        """The same for what another cluster had written to the repository."""
        return replace(self, within=("in", f"displaced/{writer}"))

    def run(self, *arguments: str) -> str:
        """Run its script; what that prints.

        Raises:
            HaopError: it failed, with the reason.
        """
        with explained():
            if self.apart:
                return b"".join(self.run_apart(arguments, lambda _: None)).decode(errors="replace")
            return self.cluster.runtime.run_script(self.service, *self.within, *arguments)

    def run_apart(
        self, arguments: Sequence[str], listen: Callable[[str], None], *, node: str | None = None
    ) -> Generator[bytes, None, None]:
        """See `Repeatable`."""
        return self.cluster.runtime.run_apart(self.service, (*self.within, *arguments), listen, node=node)

    def read(self, *, alone: bool = False) -> Repository:
        """What is there. Unless `alone`, the script first waits a moment for the primary's newest WAL.

        Raises:
            Refused: the service runs with another folder than that of `haop.toml`, or with the script of a release.
        """
        arguments = ("state", *(["alone"] if alone else []))
        found = repository.parse(self.run(*arguments).splitlines())
        if found.format != repository.FORMAT:
            if self.cluster.project.spec.hosts:
                raise Refused("the backup service has the script of an older haop", hint="update it: haop up")
            render.update(self.cluster.project, _SCRIPT, self.cluster.stack()[_SCRIPT])
            found = repository.parse(self.run(*arguments).splitlines())
        if found.place != self.archive.repository and not self.within:
            raise Refused(f"the backup service still uses {found.place}", hint="apply haop.toml: haop up")
        return found

    def scan(self, arguments: Sequence[str]) -> Scan:
        """Read WAL. What looks damaged is read again: the last segment may have been copied while it was written."""
        found = Scan.parse(self.run(*arguments).splitlines())
        while found.damaged:
            before, found = found, Scan.parse(self.run(*arguments).splitlines())
            if found.end == before.end:
                break
        return found


@contextmanager
def started(cluster: Cluster, name: str) -> Iterator[None]:
    """Let one of the two services run, also if the cluster is down or lost; afterwards it is as it was."""
    if cluster.runtime.state(name).state is State.RUNNING:
        yield
        return
    render.write(cluster.project, cluster.stack())
    service = cluster.services()[name]
    cluster.runtime.create({name: service}, UNSEEN.step)
    cluster.runtime.start(service)
    try:
        yield
    finally:
        cluster.runtime.stop(name)


@contextmanager
def explained() -> Iterator[None]:
    """The reason that the script or a program of PostgreSQL gives, without the command line."""
    try:
        yield
    except HaopError as error:
        *before, reason = _REASON.split(error.message)
        if not before:
            raise
        raise HaopError(reason, hint=error.hint) from error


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
        return repository.parse_lines(self._run("list").splitlines())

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
            return self.cluster.runtime.run_script(self.service, *arguments)
