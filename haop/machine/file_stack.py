"""A stack without a project of haop. Its snapshots have its files, its images, and the dumps of its databases."""

import os
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from haop.application import data_mounts
from haop.application.compose_project import ComposeProject
from haop.application.stack import Listed, Stack
from haop.backup.config import Archive
from haop.backup.files import findings, mounts, replacement, setup
from haop.backup.files.jobs import FileRepository
from haop.backup.files.records import REPLACEMENT, SELECTION, STATUS, Status
from haop.backup.files.status import StatusStore
from haop.backup.files.task import Task
from haop.backup.layout import FILE_SNAPSHOTS
from haop.backup.records import LAST_OFFSITE_DRILL
from haop.backup.store import last_drill, verdict
from haop.backup.store.access import StoreAccess
from haop.core.project import toml_text
from haop.core.state.record import Entry
from haop.errors import BadConfiguration, Refused
from haop.machine import home
from haop.machine.records import CONFIG, Machine, Member, Step
from haop.model import saved_text
from haop.model.config.table import SpecError, Table
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, only_up
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from haop.model.text import one_line
from haop.restore.deployment import feature as deployments
from haop.restore.deployment.records import BEGUN_RETURN
from haop.system.progress import Progress

_KEYS = ("keep", "keep_weekly", "keep_monthly", "test_every", "files_every", "exclude", "before_snapshot")
DEFAULT_CONFIG = """\
# The snapshots of one stack. After an edit, run this in the stack's folder: haop up

[backup]
# keep = "30d"                  # snapshots stay for so many days, or months as "6mo" (default 30d)
# keep_weekly = 4               # so many weekly ones stay beyond that (default 4)
# keep_monthly = 3              # and so many monthly ones (default 3)
# test_every = "7d"             # so often a sample of the snapshots is read (default 7d; 0s: never)
# files_every = "1h"            # how often a snapshot is taken; up to 1h, changed files get one sooner (default 1h)
# exclude = ["cache", "./logs"] # volumes, folders, or paths in them, that are left out (default: none)
"""


@dataclass(frozen=True, slots=True)
class FileStack:
    """A member that has only snapshots."""

    machine: Machine
    member: Member

    @property
    def records(self) -> Path:
        return self.member.records

    @property
    def config_path(self) -> Path:
        return CONFIG.path(self.records)

    @property
    def status(self) -> StatusStore:
        return StatusStore(str(self.records), (), "")

    @property
    def archive(self) -> Archive:
        """The applied table `[backup]`."""
        archive = parse(self.member.config, f"{self.machine.backup}/{self.member.name}", self.config_path)
        return replace(archive, exclude=(*archive.exclude, *self.member.inner))

    @property
    def repository(self) -> FileRepository:
        member, name = self.member, f"haop-{self.member.name}"
        if member.store:
            return FileRepository.in_store(
                name, member.id, StoreAccess.from_variables(member.store).offsite, member.store
            )
        return FileRepository(cluster=name, cluster_id=member.id, store=None, folder=self.archive.repository)

    @property
    def store_digest(self) -> str:
        return last_drill.digest_of(self.member.store, has_files=True)

    def containers(self) -> Sequence[Listed]:
        """List the stack's containers."""
        return Stack(ComposeProject(name=self.member.project, folder=self.member.folder, files=())).observe().containers

    def task(self) -> Task:
        """Return the task of the snapshots. Refuses a stack whose mounts no command has selected."""
        if not (selection := SELECTION.read(self.records)):
            raise Refused(f"haop has not examined the mounts of {self.member.name}", hint=Hint("haop up --all", "up"))
        stack = Stack(ComposeProject(**selection.manifest.project))
        return Task(
            stack=stack, repository=self.repository, selection=selection, archive=self.archive, status=self.status
        )

    def refresh(self, project: ComposeProject, progress: Progress) -> None:
        """Select the present mounts, and let the schedule go on with them."""
        archive = self.archive
        self.records.mkdir(parents=True, exist_ok=True)
        if not CONFIG.exists(self.records):
            CONFIG.write(self.records, self.member.config.encode())
        if not self.member.store:
            Path(archive.repository, FILE_SNAPSHOTS).mkdir(0o700, parents=True, exist_ok=True)
        if REPLACEMENT.exists(self.records):
            replacement.finish(self.repository, self.records, progress)
        earlier = self.task().latest(self.status.read()) if SELECTION.exists(self.records) else None
        selection = mounts.select(Stack(project), self.machine.backup, archive.exclude, earlier)
        is_closed = data_mounts.is_private(os.path.realpath(archive.repository))
        selection = replace(selection, repository=archive.repository, is_behind_closed_folder=is_closed)
        setup.accept(self.records, self.status, selection, SELECTION.read(self.records), archive.exclude)
        setup.resume(self.task(), progress)

    def findings(self, containers: Sequence[Listed]) -> list[Finding]:
        """Return the problems of the stack's snapshots, given its containers."""
        if not (selection := SELECTION.read(self.records)):
            message = "haop has not examined the application's mounts"
            return [Finding(code="file-backup-old", severity=Severity.WARNING, message=message, hint=only_up())]
        status = self.status.read()
        latest = status.latest or selection
        problems = [*findings.assess(status, self.archive.files_seconds, time.time(), is_local=True)]
        return [
            *(problem for problem in problems if containers or problem.severity is Severity.ERROR),
            *findings.of_unsaved(latest.unsaved),
            *deployments.findings(self.records, containers),
            *self._interrupted(),
            *self._failed_drill(),
            *self._not_applied(),
        ]

    def verdict(self, problems: Sequence[Finding]) -> OffsiteVerdict | None:
        """Return whether the store brings the stack back, given its findings; None without a store."""
        if not self.member.store:
            return None
        at = (STATUS.read(self.records) or Status()).snapshot_at
        obstacles = [*verdict.obstacles_of_files(problems, datetime.fromtimestamp(at, UTC) if at else None)]
        obstacles += [(failed.message, str(failed.hint)) for failed in self._failed_drill()]
        if obstacles:
            found = OffsiteVerdict(answer=OffsiteAnswer.NO, why=obstacles[0][0], next_step=obstacles[0][1])
        else:
            found = verdict.of_drill(LAST_OFFSITE_DRILL.read(self.records), self.store_digest)
        return last_drill.with_running_drill(found, self.records)

    def _not_applied(self) -> Iterator[Finding]:
        try:
            if edited_config(self.member) == self.member.config:
                return
            message, hint = f"{self.config_path} has changes that are not applied", only_up("apply them")
        except BadConfiguration as error:
            message, hint = f"the last valid settings stay in force: {error.message}", only_up("correct that; then")
        yield Finding(code="not-applied", severity=Severity.INFO, message=message, hint=hint)

    def _interrupted(self) -> Iterator[Finding]:
        begun: dict[str, Entry] = {"deployment": BEGUN_RETURN, "file PATH --replace": REPLACEMENT}
        for command in (command for command, record in begun.items() if record.exists(self.records)):
            if not home.running_command(self.records):
                yield Finding(
                    code="interrupted",
                    severity=Severity.WARNING,
                    message=f"interrupted: haop restore {command}, which may have stopped the application",
                    hint=Hint(f"repeat it: haop restore {command}", "restore"),
                )

    def _failed_drill(self) -> Iterator[Finding]:
        if (last := LAST_OFFSITE_DRILL.read(self.records)) and last.problems and last.store == self.store_digest:
            yield Finding(
                code="offsite-drill-failed",
                severity=Severity.ERROR,
                message=f"the last offsite drill failed: {one_line('; '.join(last.problems))}",
                hint=Hint("correct that, then: haop drill restore --offsite", "drill"),
            )


def all_of(machine: Machine) -> list[FileStack]:
    """Return the members that have only snapshots, and get new ones."""
    return [FileStack(machine, member) for member in machine.active if member.step is Step.FILES]


def edited_config(member: Member) -> str:
    """Return a stack's `haop.toml` as the owner has left it. Refuses one that is not valid."""
    path = CONFIG.path(member.records)
    try:
        text = saved_text.decode(CONFIG.read(member.records) or member.config.encode())
    except UnicodeError as error:
        raise BadConfiguration(f"{path}: {error}", hint="save it as UTF-8") from None
    parse(text, "/backups", path)
    return text


def parse(text: str, repository: str, path: Path) -> Archive:
    """Return the table `[backup]` in the text of a stack's `haop.toml`. Refuses a key that needs a database."""
    try:
        document = toml_text.parse(text)
        values = document.pop(Archive.name, {})
        if unknown := [*document, *(f"{Archive.name}.{key}" for key in values if key not in _KEYS)]:
            raise SpecError(unknown[0], f"unknown key; [backup] takes {', '.join(_KEYS)}")
        archive = Archive.from_table(
            Table(Archive.name, {**values, "repository": "/backups", "files": True}), given=True
        )
        if archive and (count := archive.ambiguous_keep):
            raise SpecError("backup.keep", f'write "{count}min" for minutes, or "{count}mo" for months')
    except (ValueError, TypeError) as error:
        raise BadConfiguration(f"{path}: {error}", hint=Hint("correct that; then: haop up", "up")) from None
    assert archive
    return replace(archive, repository=repository)
