"""The repository or offsite store from which a cluster without data is restored."""

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING

from haop.backup import choice, previous_version, repository
from haop.backup.recovery import Recovery
from haop.backup.repository import Backup, Lineage, Repository, local_time
from haop.backup.service import BackupService, OffsiteStore
from haop.core.project import applied
from haop.errors import HaopError, Refused
from haop.model.hint import Hint
from haop.restore import concurrent_timelines
from haop.restore import lineage as lineages
from haop.restore.early_unpack import EarlyUnpack
from haop.restore.request import Source
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator
from haop.system.waiting import in_background

if TYPE_CHECKING:
    from concurrent.futures import Future

_LAST_SEGMENTS = 8  # segments to scan for the last commit of a lineage


class Origin:
    """The repository or offsite store from which a new cluster is restored."""

    def __init__(
        self, service: BackupService, store: OffsiteStore | None, operator: Operator, early: EarlyUnpack | None = None
    ) -> None:
        """Prepare to read the offsite store, or without a store the service's repository.

        With a store, the service's repository starts empty, and the needed files are fetched into it. `early`
        then unpacks the full backup during its download.
        """
        self._service, self._store, self._operator, self._early = service, store, operator, early
        self._postgres = service.cluster.project.spec.postgres
        self._lineage: Lineage | None = None
        self._fetched: str | None = None  # the first segment
        self._configuration: Future[applied.Files] | None = None

    def recovery(self, source: Source) -> Recovery:
        """Choose which cluster's backups (the lineage) and which backup to restore, and return the planned recovery.

        Raises:
            Refused: the target cannot be reached, or the lineage is ambiguous.
        """
        with self._operator.step("list the offsite store" if self._store else "read the repository"):
            found = self._store.lineages() if self._store else local_lineages(self._service)
        _require_backups(found, source)
        self._lineage = lineage = self._choose(found, source)
        try:
            previous_version.require_version(lineage, self._postgres)
            recovery = self._recover(lineage.repository, source)
            if source.lineage is None and (
                concurrent := concurrent_timelines.find(recovery, self._fetch, is_in_store=self._store is not None)
            ):
                recovery = self._recover(lineages.ask(concurrent, self._operator).repository, source)
            _confirm_possible_loss(recovery, self._operator)
            recovery.require_target()
        except Refused as error:
            if source.lineage is None and not lineage.repository.ended:
                previous_version.refuse_older_target(
                    source.target, found, SYSTEM_CLOCK.now(), offsite=self._store is not None
                )
            if others := [str(each) for each in found if each.name != lineage.name]:
                error.hint = Hint(
                    f"{error.hint}. Or choose another backup history with --line: {'. '.join(others)}",
                    includes=[error.hint],
                )
            raise
        if source.lineage is None:
            recovery.warnings.extend(lineages.later_provisional(found, lineage, is_in_store=self._store is not None))
        if lineage.repository.ended and source.lineage is None:
            recovery.warnings.append(f"this is the backup history {lineage}; what was written after that is not in it")
        elif lineage.restored_at and source.lineage is None and len(repository.active_lineages(found)) == 1:
            recovery.warnings.append(
                f"this is the backup history {lineage}. For an earlier one see: haop backup list --offsite"
            )
        return recovery

    def begin_configuration(self) -> None:
        """Begin to fetch the project's files that the store has for the chosen lineage, in the background."""
        if self._store and self._lineage:
            fetch = partial(self._store.configuration, self._lineage)
            self._configuration = in_background(fetch, name="the store's configuration")

    def configuration(self) -> applied.Files:
        """Return the files that `begin_configuration` fetches, if any."""
        return self._configuration.result() if self._configuration else {}

    def fetch_rest(self) -> str | None:
        """Fetch the other backups and the older WAL once the cluster runs. Returns the error message, if any."""
        if self._store and self._lineage and self._fetched:
            try:
                with self._operator.step("the cluster is running; fetch the other backups from the offsite store"):
                    self._store.fetch_rest(self._lineage, self._fetched)
            except HaopError as error:
                return f"the other backups were not fetched from the offsite store: {error.message}"
        return None

    def _choose(self, found: Sequence[Lineage], source: Source) -> Lineage:
        lineage = lineages.choose(
            found,
            source.lineage,
            self._operator,
            candidates=_candidates(found, is_in_store=self._store is not None),
            describe=self._with_last_commits,
        )
        if lineage.damaged:
            hint = "if the bucket keeps versions, name a time before the damage: --store-as-of TIME"
            raise Refused(f"objects of the backup history {lineage.name} were overwritten or damaged", hint=hint)
        if self._service.read_only and lineage.name in found[0].repository.former:
            self._service = self._service.previous_version(lineage.name)
        elif not self._store and lineage.name != repository.ORIGINAL_LINEAGE:
            hint = (
                "move that folder elsewhere, name it as backup.repository in the haop.toml of a project that is not "
                "running, and repeat the command there without --line"
            )
            if lineage.repository.ended or lineage.repository.provisional:
                hint = f"{previous_version.copy_command(lineage, offsite=False)}; or {hint}"
            raise Refused(
                f"the backup history {lineage.name} has a repository of its own: {lineage.repository.folder}", hint=hint
            )
        return lineage

    def _with_last_commits(self, found: Sequence[Lineage]) -> Sequence[Lineage]:
        with self._operator.step("read the last commit of each backup history"):
            return [replace(each, commit=self._last_commit_of(each)) for each in found]

    def _last_commit_of(self, lineage: Lineage) -> datetime | None:
        if lineage.damaged or lineage.repository.postgres not in {None, self._postgres}:
            return None
        content, history = lineage.repository, lineage.repository.history
        first = next(iter(content.numbers(history)[-_LAST_SEGMENTS:]), 0)
        service = self._service
        if self._store:
            self._store.fetch(lineage, content.name(content.highest, first))
        elif lineage.name != repository.ORIGINAL_LINEAGE:
            service = service.displaced(lineage.name)
        return concurrent_timelines.last_commit(service, content, history, first)

    def _recover(self, content: Repository, source: Source) -> Recovery:
        def fetch(backup: Backup, first_segment: tuple[int, int]) -> None:
            with ExitStack() as stack:
                early = self._early if self._store else None
                is_shared = stack.enter_context(early.beside_download(content, backup)) if early else False
                self._fetch(content.name(*first_segment), content.chain(backup), is_shared=is_shared)

        with self._operator.step("fetch a backup, and read its WAL" if self._store else "read the WAL"):
            return Recovery(self._service, content, source.target, accept_loss=source.accept_loss, fetch=fetch)

    def _fetch(self, segment: str, backups: Sequence[str] = (), *, is_shared: bool = False) -> None:
        if self._store and self._lineage:
            self._store.fetch(self._lineage, segment, backups, is_shared=is_shared)
            first = self._fetched or segment
            self._fetched = min(segment[:8], first[:8]) + min(segment[8:], first[8:])


def local_lineages(service: BackupService) -> Sequence[Lineage]:
    """Return the lineages in a repository: its own, those of other writers, and those of previous versions."""
    own = service.read(nowait=True)
    found = [Lineage(name=repository.ORIGINAL_LINEAGE, repository=own)]
    for writer in own.health.displaced:
        other = service.displaced(writer).read(nowait=True)
        found.append(
            Lineage(name=writer, repository=other, restored_at=other.restores[-1].at if other.restores else None)
        )
    return [*found, *service.previous_lineages(own)]


def preview(found: Sequence[Lineage], source: Source, operator: Operator, *, is_in_store: bool) -> tuple[Source, str]:
    """Choose the lineage and the backup from a listing alone. Return the source with any answer, and a summary.

    Raises:
        Refused: the listing does not have the target.
    """
    _require_backups(found, source)
    candidates = _candidates(found, is_in_store=is_in_store)
    lineage = lineages.choose(found, source.lineage, operator, candidates=candidates)
    route = choice.find_route(lineage.repository, source.target, SYSTEM_CLOCK.now())
    if len(candidates) > 1:
        source = replace(source, lineage=source.lineage or lineage.name)
    of_lineage = f" of the backup history {lineage.name}" if len(found) > 1 else ""
    return source, f"{route.title}, from backup {route.backups[0].id}{of_lineage}"


def _require_backups(found: Sequence[Lineage], source: Source) -> None:
    if not found and source.store_time:
        hint = "name a later time with --store-as-of; the bucket must have kept its versions since then"
        raise Refused(f"the offsite store had no backup at {local_time(source.store_time)}", hint=hint)
    if not found:
        hint = "check the store's path; if the backups were deleted, the key needs the right to list and read versions"
        raise Refused("the offsite store has no backups", hint=hint)


def _candidates(found: Sequence[Lineage], *, is_in_store: bool) -> Sequence[Lineage]:
    """Return the lineages that may be production's."""
    if is_in_store:
        return repository.active_lineages(found)
    return [lineage for lineage in found if lineage.name not in found[0].repository.former]


def _confirm_possible_loss(recovery: Recovery, operator: Operator) -> None:
    """Ask the operator whether to continue if commits before the target time may be missing, without proof.

    No data are overwritten here.
    """

    def confirm(warning: str) -> bool:
        operator.warn(warning)
        return operator.allows("Restore until that commit?")

    chosen, (_, until) = recovery.choice, recovery.repository.last_segment
    if recovery.accept_loss or not recovery.route.time:
        return
    if chosen.missing:
        warning = (
            f"{chosen.missing}. The WAL after that has no commit before the target; if that part has one, it is lost."
        )
        recovery.accept_loss = recovery.may_be_complete() and confirm(f"{warning} Before it: {chosen.reached}.")
    elif (
        chosen.open_ended
        and recovery.route.history == recovery.repository.history
        and until
        and until < recovery.route.time
    ):
        recovery.choice = replace(chosen, missing=f"nothing was archived after {local_time(until)}")
        recovery.accept_loss = confirm(f"{recovery.choice.missing}, which is before the target: {chosen.reached}.")
