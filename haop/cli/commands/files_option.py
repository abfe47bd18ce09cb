"""`--backup-files` of protect and adopt: the plan comes before the command's own work, and the snapshot after it."""

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from haop.application.stack import Stack
from haop.backup.config import Archive
from haop.backup.files import feature, plan, setup
from haop.cli.dialogue import Terminal
from haop.cli.output import Result, show
from haop.core.cluster import Cluster
from haop.core.operations import render
from haop.core.operations.apply import save_edits
from haop.core.project import Edit, load
from haop.errors import Refused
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
    bytes: int = 0  # of the files that are to be backed up, once they are measured

    def __post_init__(self) -> None:
        self.exclude = [each.rstrip("/") for each in self.exclude]
        self.may_ask = self.may_ask and sys.stdin.isatty() and sys.stderr.isatty()
        if not all(each and each.isprintable() for each in self.exclude):
            raise Refused("--exclude: expected the name of a volume or folder", hint="for example: --exclude ./logs")

    def choose(self, application: Stack | None, repository: str | None, image: str) -> None:
        """Show the mounts with their sizes, measured in a container of `image`, and ask unless the option decides."""
        asks = self.is_wanted is None and self.may_ask and application and repository
        if not (self.is_wanted or asks):
            if self.exclude:
                raise Refused("--exclude is for the backup of the files", hint="add --backup-files, or omit it")
            return
        if not application:
            problem = "haop knows only the files of a Compose project whose database stays its service"
            raise Refused(f"--backup-files: {problem}", hint="leave that option out")
        if not repository:
            hint = Hint("add --backup DIR; for a project that exists, add [backup] to haop.toml, and: haop up", "up")
            raise Refused("--backup-files needs a folder for backups", hint=hint)
        terminal = Terminal()
        try:
            with terminal.step("measure the application's files"):
                planned = plan.make(application, repository, self.exclude, image)
        except Refused as error:
            if self.is_wanted or self.exclude:
                raise
            terminal.warn(f"only the database is backed up: {error.message}")
            return
        show(Result(planned.lines()), self.as_json)
        if self.is_wanted or terminal.agrees("Back up these files, too?"):
            self.edit = setup.config_edit(self.exclude, is_on=True)
            self.bytes = sum(each.bytes for each in planned.sizes.values())

    def choose_for(self, spec: ClusterSpec, application: Stack | None, image: str) -> None:
        """Choose for a project that exists. Only the options change its earlier choice."""
        self.may_ask = False
        archive = found if isinstance(found := spec.sidecars.get(Archive.name), Archive) else None
        if archive and archive.files and self.is_wanted is False:
            self.edit = setup.config_edit((), is_on=False)
        elif archive and (self.is_wanted or (archive.files and self.exclude)):
            self.is_wanted, self.exclude = True, [*dict.fromkeys((*archive.exclude, *self.exclude))]
        self.choose(application, archive.repository if archive else None, image)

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
