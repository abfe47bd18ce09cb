"""`haop backup`: the base backups of a cluster, through the script of its archive."""

import re
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from haop import state_file
from haop.control.audit import audited
from haop.errors import HaopError, NoPrimary, Refused
from haop.model import backups
from haop.model.backups import Backup, Choice, Repository
from haop.model.confirming import ARCHIVE
from haop.model.finding import Finding, Severity
from haop.model.service import Service, State
from haop.model.spec import ClusterSpec
from haop.operations.cluster import Cluster
from haop.postgres import replication
from haop.postgres.connection import connected
from haop.progress import Progress
from haop.runtimes.base import Repeatable
from haop.sidecars.backup import Archive
from haop.sidecars.offsite import Offsite
from haop.waiting import wait_until

_ARCHIVE_SECONDS = 60.0
_REASON = re.compile(r"haop: |(?:ERROR|FATAL): +")  # what follows the last of these


@dataclass(frozen=True, slots=True)
class Store:
    """The repository of a cluster."""

    cluster: Cluster
    archive: Archive
    service: Service

    @classmethod
    def of(cls, cluster: Cluster, *, running: bool = True) -> "Store":
        """The one that `haop.toml` names. With `running`, its service has to run.

        Raises:
            Refused: there is none, or its service does not run.
        """
        archive = cluster.project.spec.sidecars.get(Archive.name)
        if not isinstance(archive, Archive):
            hint = 'add to haop.toml: [backup] and repository = "/mnt/backups/shop"; then: haop up'
            raise Refused("this cluster has no backups", hint=hint)
        if running and cluster.runtime.state(Archive.name).state is not State.RUNNING:
            raise Refused("the backup service is not running", hint="haop up; if it ends again: haop logs")
        return cls(cluster, archive, cluster.services()[Archive.name])

    @property
    def runtime(self) -> Repeatable:
        """The runtime, which can run the script of the service."""
        runtime = self.cluster.runtime
        assert isinstance(runtime, Repeatable), "haop.toml allows [backup] only there"
        return runtime

    def run(self, *arguments: str) -> str:
        """Run the service's script once more, beside it; what it prints.

        Raises:
            HaopError: it failed, with the reason.
        """
        with explained():
            return self.runtime.run_script(self.service, *arguments)

    def read(self) -> Repository:
        """What is there.

        Raises:
            Refused: the service runs with another folder than that of `haop.toml`.
        """
        found = backups.parse(self.run("state").splitlines())
        if found.place != self.archive.repository:
            raise Refused(f"the backup service still uses {found.place}", hint="apply haop.toml: haop up")
        return found


def health(cluster: Cluster) -> Repository:
    """What the archive's service knows without looking at each file.

    Raises:
        HaopError: there are no backups, or the service does not answer.
    """
    found = backups.parse(Store.of(cluster).run("health").splitlines())
    if Offsite.name in cluster.project.spec.sidecars:
        return found
    return replace(found, copied=None, uncopied=None, uncopied_since=None)  # what is left of an earlier copy


def take(cluster: Cluster, progress: Progress, *, full: bool) -> Backup:
    """Take a base backup; from PostgreSQL 17 on only what has changed since the last one, unless `full`.

    Raises:
        Refused: there is no repository, or its service does not run.
        HaopError: it failed, with the reason.
    """
    store = Store.of(cluster)
    with audited(cluster.project, "backup") as outcome, progress.step("take a backup"):
        made = store.run("take", *(["full"] if full else [])).splitlines()[-1]
        (backup,) = backups.parse([f"backup {made}"]).backups
        outcome.detail = f"{backup.id}, {backup.kibibytes // 1024} MiB"
    return backup


def verify(store: Store, ids: Sequence[str], progress: Progress) -> Sequence[str]:
    """Read every byte of these backups, and every record of the WAL. Returns what is wrong."""
    problems = []
    for title, arguments in [*((f"backup {name}", ("verify", name)) for name in ids), ("WAL", ("verify-wal",))]:
        with progress.step(f"verify {title}"):
            try:
                store.run(*arguments)
            except HaopError as error:
                problems.append(f"{title}: {error.message}")
    return problems


def keep_findings(spec: ClusterSpec) -> tuple[Finding, ...]:
    """A warning if nothing is pruned because `keep` has the unit `m`."""
    archive = spec.sidecars.get(Archive.name)
    if not isinstance(archive, Archive) or not (count := archive.ambiguous_keep):
        return ()
    return (
        Finding(
            code="backup-keep-ambiguous", severity=Severity.WARNING,
            message=f'backup.keep = "{count}m" can mean {count} minutes or {count} months: no backup is pruned',
            hint=f'write "{count}min" for minutes or "{count}mo" for months in haop.toml, then: haop up --yes',
        ),
    )  # fmt: skip


def prune(store: Store, confirm: Callable[[Sequence[str]], None]) -> Sequence[str]:
    """Remove the backups that are older than `keep` and not needed, and the WAL before the rest. Returns their ids."""
    if doomed := store.run("prune", "doomed").split():
        confirm(doomed)
    with audited(store.cluster.project, "backup prune") as outcome:
        removed = store.run("prune").split()
        outcome.detail = ", ".join(removed) or "nothing"
    return removed


def mark(store: Store, name: str, *, kept: bool) -> None:
    """Keep a backup for ever, or no longer."""
    with audited(store.cluster.project, "backup keep" if kept else "backup unkeep") as outcome:
        store.run("keep" if kept else "unkeep", name)
        outcome.detail = name


def restore_point(cluster: Cluster, name: str) -> str:
    """Create a restore point; returns its position.

    Raises:
        NoPrimary: there is no primary.
    """
    store = Store.of(cluster)
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    with audited(cluster.project, "restore-point") as outcome:
        with connected(primary.endpoint, cluster.accounts.admin) as link:
            lsn = replication.restore_point(link, name)
        store.run("point", name, str(lsn), str(primary.server.timeline))
        outcome.detail = f"{name} at {lsn}"
    return str(lsn)


@dataclass(frozen=True, slots=True)
class Audit:
    """What a restored copy has."""

    whole: bool  # whether pg_amcheck found all indexes sound
    lines: tuple[str, ...]  # the answer to the query, columns separated by "|"


def audit(store: Store, choice: Choice, database: str, query: str, say: Callable[[str], None]) -> Audit:
    """Restore a copy in a place of its own, check its indexes, ask it something, and delete it.

    Raises:
        HaopError: it could not be restored, with the reason.
    """
    with explained(), closing(recovered(store, choice, say, "audit", database, query)) as pieces:
        state, *lines = b"".join(pieces).decode().splitlines()
    return Audit(state == "whole", tuple(lines))


def recovered(
    store: Store, choice: Choice, say: Callable[[str], None], *purpose: str, node: str | None = None
) -> Generator[bytes, None, None]:
    """Restore a backup and recover it to its target; what the service's script prints then.

    Args:
        store: of the backup.
        choice: the backup and the target.
        say: called with each step.
        purpose: what the script does with the copy; see there.
        node: whose data the copy is to replace; None: it is deleted.
    """
    if choice.until_time and (primary := store.cluster.engine.observe().primary):
        # PostgreSQL knows that the time has come only when it sees a later commit.
        with connected(primary.endpoint, store.cluster.accounts.admin) as link:
            link.execute("SET synchronous_commit = local")
            lsn = replication.write_token(link, "haop restore")
            wait_until(
                lambda: replication.has_sent(link, ARCHIVE, lsn), deadline=_ARCHIVE_SECONDS,
                waiting_for="the archive to receive the newest WAL", hint="haop logs --node backup",
            )  # fmt: skip

    def listen(line: str) -> None:
        if line.startswith("haop: "):
            say(line.removeprefix("haop: "))

    if node:
        state_file.replace(_unplaced(store.cluster), node)
    arguments = ("recover", choice.backup.id, str(choice.timeline), *choice.settings, "--", *purpose)
    yield from store.runtime.run_apart(store.service, arguments, listen, node=node)


def discard_unplaced(cluster: Cluster, progress: Progress) -> None:
    """Once no node is to begin with it any more, delete the copy that an interrupted command has left."""
    record = _unplaced(cluster)
    node = record.read_text(encoding="utf-8") if record.exists() else ""
    if Archive.name in cluster.project.spec.sidecars and node in cluster.services():
        store = Store.of(cluster, running=False)
        with progress.step("clean up after the restore"), explained():
            for _ in store.runtime.run_apart(store.service, ("discard-copy",), lambda _: None, node=node):
                pass
    record.unlink(missing_ok=True)


def _unplaced(cluster: Cluster) -> Path:
    """Names the node beside whose data a copy may be."""
    return cluster.project.state / "restoring"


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
