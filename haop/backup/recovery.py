"""Point-in-time recovery into a separate data directory, from the best undamaged backup and pre-scanned WAL."""

from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import NamedTuple, Self

from haop.agent import maintenance
from haop.backup import choice, clock_steps, index_repair, other_machine, previous_version
from haop.backup.before import CommitReader
from haop.backup.choice import Choice, Route, Target
from haop.backup.config import Archive
from haop.backup.records import RESTORING_NODE
from haop.backup.repository import Backup, Repository, local_time
from haop.backup.service import BackupService, NotAtTarget, concise_errors
from haop.clients.postgres.connection import query
from haop.core.cluster import Cluster
from haop.core.state.records import pairing
from haop.errors import HaopError, Refused
from haop.model.lsn import Lsn
from haop.model.service import State
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress

_CLOCK_MARGIN = timedelta(minutes=1)  # of the backup service's host
_ATTEMPTS = 4  # each waits some seconds for the archive


@dataclass(frozen=True, slots=True)
class Audit:
    """The result of checking a temporary restore: its indexes, and a query."""

    indexes_valid: bool  # pg_amcheck found no corrupt index
    lines: tuple[str, ...]  # the query's result, columns separated by "|"


class StagingDisk(NamedTuple):
    """The size of recovered data, and the disk that has them."""

    used_bytes: int
    free_bytes: int
    size_bytes: int


class Unneeded(NamedTuple):
    """What a recovery of some tables may leave out: these files of one database, and all other databases."""

    database: str  # its OID
    files: Sequence[str]


class Recovery:
    """A point-in-time recovery to one target. The constructor scans the WAL, and changes nothing."""

    def __init__(
        self,
        service: BackupService,
        repository: Repository,
        target: Target,
        *,
        accept_loss: bool = False,
        fetch: Callable[[Backup, tuple[int, int]], None] = lambda *_: None,
    ) -> None:
        """Choose the backup.

        Args:
            service: gives access to the repository.
            repository: the repository's contents, including files that are yet to be fetched.
            target: what to restore.
            accept_loss: recover as far as possible if the target cannot be reached.
            fetch: copies a backup, and the WAL from a timeline's segment on, into the repository.

        Raises:
            Refused: no backup can be used for the target.
        """
        self.service, self.repository, self.accept_loss, self._fetch = service, repository, accept_loss, fetch
        self.route = choice.find_route(repository, target, SYSTEM_CLOCK.now())
        self._before = target.before
        self.warnings: list[str] = []
        # Of the data that `stage` has recovered: the databases with their owners, the largest first; their settings.
        self.databases: list[tuple[str, str]] = []
        self.settings: dict[str, str] = {}
        self.has_sequences = False
        self.access = ""  # the JSON object of `sql/access.sql`, with the hashes of passwords
        self.unopened: list[str] = []  # a sentence for each database that the recovered data lack
        self.indexes = index_repair.IndexRepair()
        # Of a chain that `run` has combined: the tables that differ from an index, and whether all were compared.
        self.mismatched_tables: list[str] = []
        self.has_compared_tables = False
        self.disk: StagingDisk | None = None
        self.is_of_this_machine = False  # the backups are those of the cluster that runs here
        self._damaged: set[str] = set()
        self._archive_lag: str | None = None
        self.choice = self._choose()

    @classmethod
    def plan_for_running(
        cls, cluster: Cluster, target: Target, progress: Progress, *, accept_loss: bool = False
    ) -> Self:
        """Plan a recovery for a running cluster, whose primary may have commits that are not archived yet.

        Raises:
            Refused: the target cannot be reached; the hint says what can be restored.
        """
        refusals = []
        services = BackupService.all_of(cluster)
        # One that reaches the target is better than one that loses something on the way.
        for may_lose in dict.fromkeys((accept_loss and len(services) == 1, accept_loss)):
            for service in sorted(services, key=lambda each: not each.has_node):
                try:
                    recovery = cls._plan_with_service(service, target, progress, accept_loss=may_lose)
                except Refused as error:
                    refusals.append(error)
                else:
                    recovery.accept_loss, recovery.is_of_this_machine = accept_loss, True
                    return recovery
        refusal = other_machine.with_move_hint(refusals[0], target, cluster.project.spec)
        raise other_machine.with_hint(refusal, target, pairing.PAIRING.read_if_intact(cluster.project.records))

    @classmethod
    def plan_temporary(cls, cluster: Cluster, target: Target, progress: Progress, *, accept_loss: bool = False) -> Self:
        """Plan as `plan_for_running` does, for data that are only read and then deleted.

        If the archive already has the commit of `--before`, this does not wait for the primary's later WAL. Data that
        stay need that wait: their new timeline must be higher than every other.
        """
        if target.before and len(services := BackupService.all_of(cluster)) == 1:
            with progress.step("look for the commit"), suppress(Refused):  # the usual plan says why
                recovery = cls(services[0], services[0].read(nowait=True), target, accept_loss=accept_loss)
                if not (recovery.choice.open_ended or recovery.remarks):
                    return recovery
        return cls.plan_for_running(cluster, target, progress, accept_loss=accept_loss)

    @classmethod
    def _plan_with_service(
        cls, service: BackupService, target: Target, progress: Progress, *, accept_loss: bool
    ) -> Self:
        with progress.step("read the WAL"):
            for _ in range(_ATTEMPTS):
                found = service.read()
                try:
                    recovery = cls(service, found, target, accept_loss=accept_loss)
                except Refused:
                    previous_version.refuse_older_target(
                        target, service.previous_lineages(found), SYSTEM_CLOCK.now(), offsite=False
                    )
                    raise
                if not recovery._archive_is_behind():
                    break
            else:
                current = recovery.repository.health.current
                since = f" since {local_time(current)}" if current else ""
                recovery._archive_lag = f"the archive has not received the primary's WAL{since}"
                recovery.choice = replace(recovery.choice, missing=recovery.choice.missing or recovery._archive_lag)
            recovery.require_target()
        return recovery

    def _archive_is_behind(self) -> bool:
        health, time = self.repository.health, self.route.time
        if self._has_lost_server():
            return False
        if health.complete or not self.choice.open_ended or self.route.history != self.repository.history:
            return False
        return not (time and health.current and time <= health.current <= SYSTEM_CLOCK.now() + _CLOCK_MARGIN)

    def _has_lost_server(self) -> bool:
        """Return whether a protected container has lost its data or has others, so that no later WAL can arrive."""
        cluster = self.service.cluster
        found = None if cluster.deployment.manages_nodes else cluster.runtime.state(cluster.project.spec.nodes[0].name)
        return bool(found and (found.other_data or found.state is State.ABSENT))

    def _choose(self) -> Choice:
        """Return the first backup that reaches the target, or else the one that gets furthest."""
        best = None
        for backup in self.route.backups:
            if best and not (best.open_ended and backup.start > best.end):
                continue
            if not self._damaged.isdisjoint(self.repository.chain(backup)):
                continue
            earlier = clock_steps.wal_before(self.repository, self.route, backup).segments
            self._fetch(backup, earlier[0] if earlier else (backup.timeline, self.repository.number(backup.start)))
            stop = (
                self._find_stop_before(backup, self._before.lsn)
                if self._before
                else self._find_stop(backup, self.route)
            )
            if stop and best:
                self._warn(f"backup {best.backup.id} cannot be used: {best.missing or f'its WAL ends at {best.end}'}")
            best = stop or best
        if not best:
            hint = "see all damage: haop backup verify"
            raise Refused(f"cannot restore {self.route.title}: {'; '.join(self.warnings)}", hint=hint)
        self._require_one_point(best)
        return replace(best, missing=best.missing or self._archive_lag)

    def _require_one_point(self, found: Choice) -> None:
        if self.route.time:
            clock_steps.require_one_point(self.service, self.repository, self.route, found)

    def _find_stop(self, backup: Backup, route: Route) -> Choice | None:
        wal = choice.wal_run(self.repository, route.history, backup.start)
        scan = self.service.scan(wal.arguments(route.time, route.lsn, backup.end))
        if not (found := choice.choose(self.repository, route, backup, wal, scan)):
            reason = choice.rejection_reason(self.repository, route, wal, scan)
            self._warn(f"backup {backup.id} cannot be used: {reason}")
        return found

    def _find_stop_before(self, backup: Backup, commit: Lsn) -> Choice | None:
        effect = CommitReader(self.service.run, self.repository, self.route).first_effect(commit, backup.start)
        if effect < backup.end:
            self._warn(f"backup {backup.id} cannot be used: it ended while the database was being dropped")
            return None
        found = self._find_stop(backup, replace(self.route, lsn=effect))
        if found and effect < commit:
            meanwhile = choice.wal_run(self.repository, self.route.history, effect)
            if last := self.service.scan(meanwhile.arguments(lsn=commit)).commit:
                self._warn(
                    "the restore ends where DROP DATABASE began, so it also leaves out the transactions that committed "
                    f"while that command ran, the last one at {last.astimezone().isoformat(' ', 'microseconds')}"
                )
        return found

    def _warn(self, text: str) -> None:
        if text not in self.warnings:
            self.warnings.append(text)

    def may_be_complete(self) -> bool:
        """Return whether the WAL after a gap or damage has no transaction before the target time.

        The recovery may then lose no commit.
        """
        if not self.route.time:
            return False
        size, found = self.repository.segment_bytes, self.repository
        later = [number for number in found.numbers(self.route.history) if number > found.number(self.choice.end)]
        for number in later:
            wal = choice.wal_run(found, self.route.history, Lsn(number * size))
            scan = self.service.scan(wal.arguments(self.route.time))
            if scan.stop or scan.later:
                return scan.stop is None
        return False

    def require_target(self) -> None:
        """Refuse to stop before the target, unless the operator has accepted that.

        Raises:
            Refused: the message names the missing WAL, and the hint the last reachable commit.
        """
        if self.choice.missing and not self.accept_loss:
            problems = "; ".join([*self.warnings, self.choice.missing])
            hint = f"to restore what comes before that ({self.choice.reached}), repeat the command with --accept-loss"
            raise Refused(f"cannot restore {self.route.title}: {problems}", hint=hint)

    def run(
        self, say: Callable[[str], None], *purpose: str, node: str | None = None, without: Unneeded | None = None
    ) -> Generator[bytes]:
        """Recover a backup into a separate data directory, and yield the script's output.

        Falls back to an older backup if one is damaged, or cannot be combined with its parents.

        Args:
            say: called with each step.
            purpose: what the script does with the recovered data; see `recover` in `templates/backup/restore.sh`.
            node: the node whose data they will replace; None: they are deleted afterwards.
            without: a first attempt leaves these files out. If it fails before any output, a second one has all.

        Raises:
            HaopError: the recovery failed; the recovered data are deleted.
        """
        unusable: list[tuple[str, bool]] = []  # a backup, and whether it is damaged

        def on_line(line: str) -> None:
            kind, _, rest = line.partition(" ")
            if kind == "haop:":
                say(rest)
            elif kind in {"damaged", "uncombinable"} and rest in self.repository.chain(self.choice.backup):
                unusable.append((rest, kind == "damaged"))
            elif kind == "mismatch":
                self.mismatched_tables.append(" in ".join(reversed(_names(rest.split()))))
            elif kind == "compared":
                self.has_compared_tables = True

        if node:
            RESTORING_NODE.write(self.service.cluster.project, node)
        while True:
            self.require_target()
            chosen = self.choice
            arguments = (chosen.backup.id, chosen.timeline, chosen.stop, chosen.fork or "-")
            partial = ("partial", without.database, ",".join(without.files) or "-") if without else ()
            words = ("recover", *map(str, arguments), str(self.repository.highest), *partial, *purpose)
            try:
                with concise_errors(), closing(self.service.run_isolated(words, on_line, node=node)) as pieces:
                    for piece in pieces:
                        without = None
                        yield piece
            except HaopError as error:
                if without and not isinstance(error, NotAtTarget):
                    say(f"recover all tables, because these alone have failed: {error.message}")
                    without = None
                    unusable.clear()
                    continue
                if not unusable:
                    raise
                backup, is_damaged = unusable.pop()
                self._fall_back(backup, error, is_damaged=is_damaged)
            else:
                return

    def _fall_back(self, backup: str, error: HaopError, *, is_damaged: bool) -> None:
        self._damaged.add(backup)
        self._warn(error.message)
        if is_damaged and not self.service.read_only:
            with suppress(HaopError):  # verify fails and marks the backup, so that the schedule takes a new one
                self.service.run("verify", backup)
        self.choice = self._choose()

    def audit(self, database: str, query: str, say: Callable[[str], None]) -> Audit:
        """Recover into a temporary data directory, check its indexes, run a query on it, and delete it."""
        with closing(self.run(say, "audit", database, query)) as pieces:
            state, *lines = b"".join(pieces).decode().splitlines()
        return Audit(state == "whole", tuple(lines))

    def stage(self, node: str, progress: Progress, *purpose: str) -> None:
        """Recover a backup next to a node's data directory, and check and repair the result before it is installed.

        Raises:
            Refused: a database cannot be opened; the recovered data are deleted.
        """
        with progress.step(f"recover {self.route.title}") as say:
            repair = index_repair.script(), "here" if self.is_of_this_machine else "elsewhere"
            lines = b"".join(self.run(say, *purpose, *repair, query("backup/access"), node=node)).decode().splitlines()
        unopened = self.unopened = []
        for kind, *words in map(str.split, lines):
            if kind == "disk":
                self.disk = StagingDisk(*(1024 * int(word) for word in words))
                continue
            names = _names(words)
            if kind == "unopened":
                unopened.append(f"the database {names[0]!r} cannot be opened in the restored copy")
            elif kind == "prepared":
                self._warn(
                    f"the prepared transaction {names[0]!r} in database {names[1]!r} is still open and holds its "
                    "locks: end it with COMMIT PREPARED or ROLLBACK PREPARED"
                )
            elif kind == "database":
                self.databases.append((names[0], names[1]))
            elif kind == "sequences":
                self.has_sequences |= names[0] != maintenance.DATABASE
            elif kind == "access":
                self.access = names[0]
            elif kind == "setting":
                self.settings[names[0]] = names[1]
            elif kind == "disabled":
                self._warn(f"the subscription {names[0]!r} is disabled in the copy")
            else:
                self.indexes.read(kind, names)
        if unopened and not self.accept_loss:
            self.discard(node)
            hint = (
                "it was being dropped then; to find that commit for --before: haop backup changes; "
                "or do without it: --accept-loss"
            )
            raise Refused(f"cannot restore {self.route.title}: {'; '.join(unopened)}", hint=hint)
        self.warnings += unopened

    def discard(self, node: str) -> None:
        """Delete the data that `stage` has recovered for a node."""
        _discard(self.service, node)

    @property
    def remarks(self) -> list[str]:
        """The warnings to print with the summary."""
        missing, reached = self.choice.missing, self.choice.reached
        return [*self.warnings, *([f"{missing}: the restore ends before that ({reached})"] if missing else [])]


def _names(words: Iterable[str]) -> list[str]:
    """Decode the names that `list_problems` in `templates/backup/restore.sh` explains."""
    return [bytes.fromhex(word[1:]).decode(errors="replace") for word in words]


def discard_staged_data(cluster: Cluster, progress: Progress) -> None:
    """Delete the staged data directory that an interrupted restore left, once no node needs it any more."""
    node = RESTORING_NODE.read(cluster.project) or ""
    if Archive.name in cluster.project.spec.sidecars and node in cluster.services():
        with progress.step("clean up after the restore"):
            spec, services = cluster.project.spec, BackupService.all_of(cluster, running=False)
            _discard(min(services, key=lambda each: spec.host_of(each.name) != spec.host_of(node)), node)
    RESTORING_NODE.remove(cluster.project)


def _discard(service: BackupService, node: str) -> None:
    with concise_errors():
        for _ in service.run_isolated(("discard-copy",), lambda _: None, node=node):
            pass
