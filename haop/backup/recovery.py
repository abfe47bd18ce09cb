"""Recovers a copy of the cluster to a target: from the best backup that is sound, with WAL that was read before."""

from collections.abc import Callable, Generator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Self

from haop.backup import choice
from haop.backup.choice import Choice, Target
from haop.backup.config import Archive
from haop.backup.repository import Backup, Repository, local_time
from haop.backup.service import BackupService, explained
from haop.cluster import Cluster
from haop.errors import HaopError, Refused
from haop.model.lsn import Lsn
from haop.system import state_file
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress

_ATTEMPTS = 4  # each waits some seconds for the archive


@dataclass(frozen=True, slots=True)
class Audit:
    """What a restored copy has."""

    whole: bool  # whether pg_amcheck found all indexes sound
    lines: tuple[str, ...]  # the answer to the query, columns separated by "|"


class Recovery:
    """One recovery. Making it reads the WAL, and changes nothing."""

    def __init__(
        self,
        service: BackupService,
        repository: Repository,
        target: Target,
        *,
        accept_loss: bool = False,
        fetch: Callable[[Backup], None] = lambda _: None,
    ) -> None:
        """Choose the backup.

        Args:
            service: has the repository.
            repository: what it has, or will have once it is fetched.
            target: what to restore.
            accept_loss: go as far as possible if the target cannot be reached.
            fetch: brings a backup and the WAL after it into the repository.

        Raises:
            Refused: no backup leads towards the target.
        """
        self.service, self.repository, self.accept_loss, self._fetch = service, repository, accept_loss, fetch
        self.route = choice.route(repository, target, SYSTEM_CLOCK.now())
        self.warnings: list[str] = []
        self._damaged: set[str] = set()
        self._behind: str | None = None
        self.choice = self._choose()

    @classmethod
    def of_running(cls, cluster: Cluster, target: Target, progress: Progress, *, accept_loss: bool = False) -> Self:
        """With the repository of a cluster whose primary may have commits that are not archived.

        Raises:
            Refused: the target cannot be reached; with what can.
        """
        service = BackupService.of(cluster)
        with progress.step("read the WAL"):
            for _ in range(_ATTEMPTS):
                made = cls(service, service.read(), target, accept_loss=accept_loss)
                if not made._is_behind():
                    break
            else:
                current = made.repository.health.current
                since = f" since {local_time(current)}" if current else ""
                made._behind = f"the archive has not received the primary's WAL{since}"
                made.choice = replace(made.choice, missing=made.choice.missing or made._behind)
            made.require_target()
        return made

    def _is_behind(self) -> bool:
        health, time = self.repository.health, self.route.time
        if health.complete or not self.choice.open_ended or self.route.history != self.repository.history:
            return False
        return not (time and health.current and time <= health.current)

    def _choose(self) -> Choice:
        for backup in self.route.backups:
            if not self._damaged.isdisjoint(self.repository.chain(backup)):
                continue
            self._fetch(backup)
            wal = choice.stretch(self.repository, self.route.history, backup.start)
            scan = self.service.scan(wal.arguments(self.route.time, self.route.lsn, backup.end))
            if found := choice.choose(self.repository, self.route, backup, wal, scan):
                return replace(found, missing=found.missing or self._behind)
            self._warn(f"backup {backup.id} cannot be used: {choice.why_not(self.repository, self.route, wal, scan)}")
        hint = "see all damage: haop backup verify"
        raise Refused(f"cannot restore {self.route.title}: {'; '.join(self.warnings)}", hint=hint)

    def _warn(self, text: str) -> None:
        if text not in self.warnings:
            self.warnings.append(text)

    def may_lack_nothing(self) -> bool:
        """Whether the WAL after the damage has no transaction before the target time."""
        if not self.route.time:
            return False
        size, found = self.repository.segment_bytes, self.repository
        later = [number for number in found.numbers(self.route.history) if number > found.number(self.choice.end)]
        for number in later:
            wal = choice.stretch(found, self.route.history, Lsn(number * size))
            scan = self.service.scan(wal.arguments(self.route.time))
            if scan.stop or scan.later:
                return scan.stop is None
        return False

    def require_target(self) -> None:
        """Refuse to stop before the target, unless the operator has accepted that.

        Raises:
            Refused: with what is missing, and the best that can be had.
        """
        if self.choice.missing and not self.accept_loss:
            problems = "; ".join([*self.warnings, self.choice.missing])
            hint = f"to restore what comes before that ({self.choice.reached}), repeat the command with --accept-loss"
            raise Refused(f"cannot restore {self.route.title}: {problems}", hint=hint)

    def run(self, say: Callable[[str], None], *purpose: str, node: str | None = None) -> Generator[bytes, None, None]:
        """Recover the copy; what the script prints then. If a backup is damaged, an older one takes its place.

        Args:
            say: called with each step.
            purpose: what the script does with the copy; see `recover` there.
            node: whose data the copy is to replace; None: it is deleted.

        Raises:
            HaopError: it failed, with the reason; nothing is left of the copy.
        """
        damaged: list[str] = []

        def listen(line: str) -> None:
            if line.startswith("haop: "):
                say(line.removeprefix("haop: "))
            elif line.removeprefix("damaged ") in self.repository.chain(self.choice.backup):
                damaged.append(line.removeprefix("damaged "))

        if node:
            state_file.replace(_unplaced(self.service.cluster), node)
        while True:
            self.require_target()
            chosen = self.choice
            arguments = (chosen.backup.id, chosen.timeline, chosen.stop, chosen.fork or "-")
            try:
                with explained():
                    words = ("recover", *map(str, arguments), str(self.repository.highest), *purpose)
                    yield from self.service.run_apart(words, listen, node=node)
            except HaopError as error:
                if not damaged:
                    raise
                self._fall_back(damaged.pop(), error)
            else:
                return

    def _fall_back(self, backup: str, error: HaopError) -> None:
        self._damaged.add(backup)
        self._warn(error.message)
        if not self.service.apart:
            with suppress(HaopError):  # it fails, and marks the backup: the next one must not build on it
                self.service.run("verify", backup)
        self.choice = self._choose()

    def audit(self, database: str, query: str, say: Callable[[str], None]) -> Audit:
        """Restore a copy in a place of its own, check its indexes, ask it something, and delete it."""
        with closing(self.run(say, "audit", database, query)) as pieces:
            state, *lines = b"".join(pieces).decode().splitlines()
        return Audit(state == "whole", tuple(lines))

    def beside(self, node: str, progress: Progress, *purpose: str) -> None:
        """Recover the copy beside the data of a node, and examine it before it replaces them.

        Raises:
            Refused: one of its databases cannot be opened; the copy is deleted.
        """
        with progress.step(f"recover {self.route.title}") as say:
            lines = b"".join(self.run(say, *purpose, node=node)).decode().splitlines()
        unopened = []
        for kind, *words in map(str.split, lines):
            names = [bytes.fromhex(word[1:]).decode(errors="replace") for word in words]
            if kind == "unopened":
                unopened.append(f"the database {names[0]!r} cannot be opened in the restored copy")
            elif kind == "prepared":
                self._warn(
                    f"the prepared transaction {names[0]!r} in database {names[1]!r} is still open and holds its "
                    "locks: end it with COMMIT PREPARED or ROLLBACK PREPARED"
                )
            elif kind == "disabled":
                self._warn(f"the subscription {names[0]!r} is disabled in the copy")
        if unopened and not self.accept_loss:
            _discard(self.service, node)
            hint = "it was being dropped then: choose an earlier time; or do without it: --accept-loss"
            raise Refused(f"cannot restore {self.route.title}: {'; '.join(unopened)}", hint=hint)
        self.warnings += unopened

    @property
    def remarks(self) -> list[str]:
        """What an operator has to know besides the summary."""
        missing, reached = self.choice.missing, self.choice.reached
        return [*self.warnings, *([f"{missing}: the restore ends before that ({reached})"] if missing else [])]


def discard_unplaced(cluster: Cluster, progress: Progress) -> None:
    """Once no node is to begin with it any more, delete the copy that an interrupted command has left."""
    record = _unplaced(cluster)
    node = record.read_text(encoding="utf-8") if record.exists() else ""
    if Archive.name in cluster.project.spec.sidecars and node in cluster.services():
        with progress.step("clean up after the restore"):
            _discard(BackupService.of(cluster, running=False), node)
    record.unlink(missing_ok=True)


def _discard(service: BackupService, node: str) -> None:
    with explained():
        for _ in service.run_apart(("discard-copy",), lambda _: None, node=node):
            pass


def _unplaced(cluster: Cluster) -> Path:
    """Names the node beside whose data a copy may be."""
    return cluster.project.state / "restoring"
