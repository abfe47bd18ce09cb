"""Runs commands of `backup.sh` and `offsite.sh`, the scripts of the services `backup` and `offsite`."""

import os
import re
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import takewhile
from typing import Self

from haop.backup import repository
from haop.backup.choice import Scan
from haop.backup.config import TURN_ON_BACKUPS, Archive, Offsite, archives
from haop.backup.repository import Lineage, Repository
from haop.backup.store_hint import store_hint
from haop.core.cluster import Cluster
from haop.core.cluster.feature import prepare_machine
from haop.core.operations.apply import apply
from haop.core.project import Project, applied, guard_hold, locks, migration
from haop.errors import HaopError, Refused
from haop.model.health import SILENT_HOST, not_mounted_finding
from haop.model.hint import Hint, only_up
from haop.model.service import Problem, Service, State
from haop.system.progress import NO_PROGRESS

_REASON = re.compile(r"haop: |(?:ERROR|FATAL): +")  # the reason follows the last match


class NotAtTarget(HaopError):
    """A table, schema or database did not exist at the target of the recovery."""


class _OlderScript(Refused):
    def __init__(self) -> None:
        super().__init__("the backup service has the script of an older haop", hint=only_up("update it"))


@dataclass(frozen=True, slots=True)
class BackupService:
    """The service that owns a cluster's repository."""

    cluster: Cluster
    archive: Archive
    service: Service
    read_only: bool = False  # the service does not run, and scripts only read: the repository is another cluster's
    subrepository: tuple[str, ...] = ()  # script arguments that select a nested repository

    @classmethod
    def of(cls, cluster: Cluster, *, running: bool = True) -> Self:
        """Return the cluster's first backup service that runs; without `running`, the first whose host answers."""
        return cls.all_of(cluster, running=running)[0]

    @classmethod
    def all_of(cls, cluster: Cluster, *, running: bool = True) -> list[Self]:
        """Return the cluster's backup services that run; without `running`, those whose host answers.

        There is at least one.

        Raises:
            Refused: backups are not configured, or no service is running.
        """
        if not (found := archives(cluster.project.spec.sidecars)):
            hint = Hint(f"in haop.toml, {TURN_ON_BACKUPS}; then: haop up", "up")
            raise Refused("this cluster has no backups", hint=hint)
        names = [*found]
        if running or len(names) > 1:
            states = {name: cluster.runtime.state(name).state for name in names}
            names = [
                name
                for name in names
                if states[name] is State.RUNNING or (not running and states[name] is not State.UNKNOWN)
            ]
            if running and not names:
                _require_mounted(cluster, Archive.name)
                hint = (
                    SILENT_HOST
                    if {*states.values()} == {State.UNKNOWN}
                    else Hint("haop up; if it ends again: haop logs", "up")
                )
                raise Refused("the backup service is not running", hint=hint)
        if not running:
            cluster.services()  # a new cluster gets its CA certificate
        return [cls(cluster, found[name], cluster.sidecar(name)) for name in names or found]

    @property
    def name(self) -> str:
        """The name of the service that manages this backup repository."""
        return self.service.name

    @property
    def has_node(self) -> bool:
        """Whether the repository is on a machine with a node."""
        spec = self.cluster.project.spec
        return not spec.hosts or any(node.host == spec.host_of(self.name) for node in spec.nodes)

    def displaced(self, writer: str) -> Self:
        """Return this service, directed at the files that another cluster wrote to the repository."""
        return replace(self, subrepository=("in", f"displaced/{writer}"))

    def previous_version(self, name: str) -> Self:
        """Return this service, directed at the backups of a previous version, which an upgrade has set aside."""
        return replace(self, subrepository=("in", f"former/{name}"))

    def previous_lineages(self, found: Repository) -> Sequence[Lineage]:
        """Return the backups of the previous versions in a repository, in the order in which they were set aside."""
        lineages = [
            Lineage(name=name, repository=self.previous_version(name).read(nowait=True)) for name in found.former
        ]
        return sorted(
            lineages, key=lambda lineage: lineage.repository.ended.timestamp() if lineage.repository.ended else 0
        )

    def run(self, *arguments: str) -> str:
        """Run a command of `backup.sh`, and return its output.

        Raises:
            HaopError: the script failed.
            Refused: the service has an older haop's script, which lacks that command.
        """
        with concise_errors():
            if self.read_only:
                return b"".join(self.run_isolated(arguments, lambda _: None)).decode(errors="replace")
            return self.cluster.runtime.run_script(self._service_for(arguments), *self.subrepository, *arguments)

    def stream(self, arguments: Sequence[str], receive: Callable[[bytes], None]) -> None:
        """Run a command of `backup.sh`, and pass its output to `receive` as it arrives."""
        with concise_errors():
            self.cluster.runtime.stream_script(self._service_for(arguments), (*self.subrepository, *arguments), receive)

    def run_isolated(
        self, arguments: Sequence[str], listen: Callable[[str], None], *, node: str | None = None
    ) -> Generator[bytes]:
        """Run a command of `backup.sh` outside the running service, and yield its output."""
        return self.cluster.runtime.run_isolated(
            self._service_for(arguments), (*self.subrepository, *arguments), listen, node=node
        )

    def _service_for(self, arguments: Sequence[str]) -> Service:
        """Return the service with today's script, if another haop has installed its own.

        So a restore works before `haop up`, which may be impossible in an emergency. The health is that of the
        installed script, which runs the service; `haop status` also saves the time of a rendering.
        """
        if arguments[0] == "health" or applied.is_of_this_haop(self.cluster.project):
            return self.service
        assert self.service.script
        return replace(self.service, script_text=self.cluster.script(self.service.script))

    def read(self, *, nowait: bool = False) -> Repository:
        """Return the repository's contents.

        Unless `nowait`, the script first waits briefly for the primary's newest WAL.

        Raises:
            Refused: the service runs with another folder than `haop.toml` names, or with an older haop's script.
        """
        printed = self.run("state", *(["alone"] if nowait else [])).splitlines()
        if not any(line.startswith("script ") for line in printed):
            raise _OlderScript
        found = repository.parse(printed)
        if found.folder != self.archive.repository and not self.subrepository:
            raise Refused(f"the backup service still uses {found.folder}", hint=Hint("apply haop.toml: haop up", "up"))
        return found

    def scan(self, arguments: Sequence[str]) -> Scan:
        """Scan archived WAL for the point where a recovery would stop, and for damage.

        Damage is rescanned: the last segment may have been copied while it was being written.
        """
        found = Scan.parse(self.run(*arguments).splitlines())
        while found.damaged:
            before, found = found, Scan.parse(self.run(*arguments).splitlines())
            if found.end == before.end:
                break
        return found


@contextmanager
def started(cluster: Cluster, name: str) -> Iterator[None]:
    """Run the named backup or offsite service during the block, even if the cluster is down.

    A service that was stopped is stopped again afterwards, unless the cluster was started meanwhile.
    """
    began = datetime.now(UTC)
    if (before := cluster.runtime.state(name)).state is State.RUNNING:
        yield
        return
    _require_mounted(cluster, name)
    _refuse_move(cluster, name)
    service = cluster.services()[name]
    if not _is_created(cluster, name):
        with locks.hold_project(cluster.project, "backup"):
            if not cluster.project.is_applied:
                # Removes the links to the state directory on a lost machine.
                migration.migrate_if_needed(cluster.project)
                prepare_machine(cluster, NO_PROGRESS)
            apply(cluster, NO_PROGRESS, {name: service})
    cluster.runtime.start(service)
    try:
        yield
    finally:
        would_return = before.has_failed or before.is_restarting  # After a stop it would not do so by itself.
        if not (would_return or _has_start_since(cluster.project, began)):
            cluster.runtime.stop(name)


def _has_start_since(project: Project, time: datetime) -> bool:
    """Return whether `haop up` or the guard is at work, or has started the cluster. Both skip a service that runs."""
    holders = filter(None, (locks.command_record(project), guard_hold.holder(project)))
    if any(holder["pid"] != os.getpid() and holder.get("command") != "down" for holder in holders):
        return True
    later = takewhile(lambda event: event.at >= time, project.newest_events())
    return any(event.action in {"up", "guard start with stack"} for event in later)


def _is_created(cluster: Cluster, name: str) -> bool:
    """Return whether the service can start with the applied configuration as it is."""
    if not cluster.project.is_applied:
        return False
    return not cluster.deployment.in_containers or bool(cluster.runtime.containers(name).inspect(name))


def _require_mounted(cluster: Cluster, name: str) -> None:
    archive = archives(cluster.project.spec.sidecars).get(name)
    if archive and cluster.runtime.state(name).problem is Problem.NOT_MOUNTED:
        finding = not_mounted_finding(cluster.project.spec, name, archive.repository)
        raise Refused(finding.message, hint=finding.hint)


def _refuse_move(cluster: Cluster, name: str) -> None:
    """Refuse to start a service that `haop.toml` has moved to another host.

    Creating a service on its new host removes it from the former one, and nothing would archive afterwards.
    """
    if not cluster.project.spec.hosts:
        return
    from haop.core.runtimes.hosts.runtime import HostsRuntime  # noqa: PLC0415 - slow, and only needed over hosts

    assert isinstance(cluster.runtime, HostsRuntime)
    if former := cluster.runtime.former_host(name):
        problem = f"{name} still runs on {former}, but haop.toml puts it on {cluster.project.spec.host_of(name)}"
        raise Refused(
            problem, hint=Hint(f"to move it: haop up; to read its backups, name {former} in haop.toml again", "up")
        )


@contextmanager
def concise_errors() -> Iterator[None]:
    """Reduce an error to the reason that the script or a PostgreSQL program printed, without the command line."""
    try:
        yield
    except HaopError as error:
        *before, reason = _REASON.split(error.reason)
        if not before:
            raise
        if reason.startswith("unknown command: "):
            raise _OlderScript from error
        kind = NotAtTarget if "there was no " in reason else HaopError  # psql does not pass the SQLSTATE on
        raise kind(reason, hint=error.hint) from error


@dataclass(frozen=True, slots=True)
class OffsiteStore:
    """The store configured in `haop.toml`; its service must be running."""

    cluster: Cluster
    service: Service
    time: datetime | None = None  # read the objects' versions of this time

    @classmethod
    def of(cls, cluster: Cluster, time: datetime | None = None) -> Self:
        """Return the offsite store of a cluster; with `time`, as the store was then.

        Raises:
            Refused: no store is configured, or it cannot have earlier versions.
        """
        if not isinstance(offsite := cluster.project.spec.sidecars.get(Offsite.name), Offsite):
            raise Refused("this cluster has no offsite store", hint=store_hint(cluster.project.spec))
        if time and offsite.sftp:
            hint = "leave out --store-as-of; if the server keeps snapshots, bring one back there"
            raise Refused("an SFTP store keeps no earlier versions of its files", hint=hint)
        return cls(cluster, cluster.services()[Offsite.name], time)

    def lineages(self) -> Sequence[Lineage]:
        """Return the lineages of backups in the offsite store, including files deleted from a versioned bucket.

        Raises:
            HaopError: the store cannot be read.
        """
        return repository.parse_lineages(self._run("list").splitlines())

    def fetch(self, lineage: Lineage, segment: str, backups: Sequence[str] = (), *, is_shared: bool = False) -> None:
        """Download backups, and the WAL from `segment` on, into the repository.

        The repository's files of another lineage are deleted; each `haop restore cluster` begins a new lineage.
        `is_shared`: the backup service may read the first backup while it arrives.
        """
        command = ("fetch_shared", backups[0]) if is_shared else ("fetch",)
        self._run(*command, lineage.name, segment, *backups)

    def fetch_rest(self, lineage: Lineage, segment: str) -> None:
        """Download a lineage's remaining backups, and its WAL before `segment`, into the repository."""
        self._run("fetch_rest", lineage.name, segment)

    def configuration(self, lineage: Lineage) -> applied.Files:
        """Return the files that a lineage's cluster has last applied; none if it has not stored them."""
        return applied.decode(self._run("configuration", lineage.name).strip().encode() or b"{}")

    def discard(self) -> None:
        """Empty a repository that was being fetched."""
        self._run("discard")

    def _run(self, *arguments: str) -> str:
        with concise_errors():
            return self.cluster.runtime.run_script(self.service, *as_of(self.time), *arguments)


def as_of(time: datetime | None) -> tuple[str, ...]:
    """Return the arguments before a command with which `offsite.sh` reads the store as it was at a time."""
    return ("at", time.astimezone(UTC).isoformat()) if time else ()
