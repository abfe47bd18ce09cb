"""The application's files in protect, adopt and up: the plan precedes the command's work, and the snapshot follows."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from haop.application.stack import Stack
from haop.backup import defaults
from haop.backup.config import TURN_ON_BACKUPS, Archive
from haop.backup.files import feature, plan, setup
from haop.cli.dialogue import Terminal, is_on_terminal
from haop.cli.output import Result, show
from haop.core.cluster import Cluster
from haop.core.operations import render
from haop.core.operations.apply import save_edits
from haop.core.operations.init import Protection
from haop.core.project import Edit, load
from haop.errors import HaopError, Refused
from haop.model.config.spec import ClusterSpec
from haop.model.hint import Hint
from haop.system.dialogue import on_interrupt


@dataclass(slots=True)
class FilesSetup:
    """The steps of the option within one command."""

    is_wanted: bool | None = None  # None: neither the option nor its opposite is given
    exclude: Sequence[str] = ()
    may_ask: bool = False
    as_json: bool = False
    edit: Edit | None = None
    is_turned_on: bool = False
    bytes: int = 0  # of the files that are to be backed up, once they are measured

    def __post_init__(self) -> None:
        self.exclude = [each.rstrip("/") for each in self.exclude]
        self.may_ask = self.may_ask and is_on_terminal()
        if not all(each and each.isprintable() for each in self.exclude):
            raise Refused("--exclude: expected the name of a volume or folder", hint="for example: --exclude ./logs")

    def choose(self, application: Stack | None, repository: str | None, image: str) -> None:
        """Choose for a new project: the files are backed up where that can work, unless the operator declines."""
        if self.is_wanted is False:
            self._refuse_exclude()
            return
        is_due = self.is_wanted or self.exclude or (application and repository)
        if is_due and (planned := self._show_plan(application, repository, image)):
            self.is_wanted = self.is_wanted or not self.may_ask or _agrees()
            if self.is_wanted:
                self._turn_on(planned)

    def added_to(self, protection: Protection, *, has_store: bool) -> Protection:
        """Return the protection of a new project with the choice, so that an interruption does not lose it.

        With a store, a yes is written together with that store: an earlier snapshot would go to the folder.
        """
        keys: dict[str, object] = {}
        if protection.backup and self.is_wanted is False:
            keys = {"files": False}
        elif self.is_turned_on and not has_store:
            keys = {"files": True, **({"exclude": [*self.exclude]} if self.exclude else {})}
        return replace(protection, keys={**protection.keys, **keys})

    def choose_for(self, spec: ClusterSpec, application: Stack | None, image: str) -> None:
        """Choose for a project that exists. Only the options change a choice that its `haop.toml` has."""
        archive = Archive.among(spec.sidecars).get(Archive.name)
        if self.is_wanted is False or (archive and archive.files is False and not self.is_wanted):
            self._refuse_exclude()
            if archive and archive.files is not False:
                self.edit = setup.config_edit((), is_on=False)
        elif self.is_wanted or self.exclude:
            self.is_wanted, self.exclude = (
                True,
                [*dict.fromkeys((*(archive.exclude if archive else ()), *self.exclude))],
            )
            self.choose(application, archive.repository if archive else None, image)
        elif archive and application and defaults.are_files_undecided(spec):
            self._choose_by_size(archive, application, image)

    def _choose_by_size(self, archive: Archive, application: Stack, image: str) -> None:
        """Turn the default on, unless the files are so large that the owner may have left them out on purpose."""
        self.exclude = archive.exclude
        if not (planned := self._show_plan(application, archive.repository, image)):
            return
        if planned.bytes <= defaults.UNASKED_BYTES:
            Terminal().remark("on by default: these files are backed up; to decline: files = false under [backup]")
            self._turn_on(planned)
        elif not self.may_ask:
            self.bytes = planned.bytes  # A drill would download them, so it waits for the same answer.
            hint = Hint(f"{defaults.FILES_ANSWER}, then: haop up", "up")
            Terminal().warn(
                "the files are not backed up: over 5 GB can cost money, so that waits for your answer", hint
            )
        elif _agrees():
            self._turn_on(planned)
        else:
            self.edit = setup.config_edit((), is_on=False)

    def _show_plan(self, application: Stack | None, repository: str | None, image: str) -> plan.FilesPlan | None:
        """Show the mounts with their sizes, measured in a container of `image`; None if the default cannot work."""
        option = "--backup-files" if self.is_wanted else "--exclude"
        if not application:
            problem = "haop knows only the files of a Compose project whose database stays its service"
            raise Refused(f"{option}: {problem}", hint="leave that option out")
        if not repository:
            hint = Hint(f"omit --no-backup; for a project that exists, {TURN_ON_BACKUPS}, and: haop up", "up")
            raise Refused(f"{option} needs a folder for backups", hint=hint)
        try:
            with Terminal().step("measure the application's files"):
                planned = plan.make(application, repository, self.exclude, image)
        except HaopError as error:
            if self.is_wanted or self.exclude:
                raise
            Terminal().warn(f"only the database is backed up: {error.message}")
            return None
        show(Result(planned.lines()), self.as_json)
        return planned

    def _turn_on(self, planned: plan.FilesPlan) -> None:
        self.edit, self.is_turned_on, self.bytes = setup.config_edit(self.exclude, is_on=True), True, planned.bytes

    def _refuse_exclude(self) -> None:
        if self.exclude:
            raise Refused(
                "--exclude is for the backup of the files, which is off", hint="use --backup-files, or omit it"
            )

    def configure(self, cluster: Cluster) -> Cluster:
        """Write the choice into `haop.toml`, and return the cluster that `up` must apply."""
        if not self.edit:
            return cluster
        edited = cluster.edited(self.edit)
        render.check(edited.project, edited.stack())
        return save_edits(edited)

    def take_first_snapshot(self, root: Path) -> None:
        """Take a snapshot, if the running project backs up files."""
        terminal = Terminal()
        with on_interrupt(terminal.remark, lambda: "the files are backed up in the background; see: haop status"):
            if summary := feature.take_snapshot(Cluster.of(load(root)), "", terminal):
                terminal.remark(summary)


def _agrees() -> bool:
    return Terminal().agrees("Back up these files, too?")
