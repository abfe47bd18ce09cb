"""`--offsite` of protect, adopt and init: the store is tested before the command's own work, and turned on after it."""

from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import typer

from haop.backup import commands, post_restore
from haop.backup.config import TURN_ON_BACKUPS, Archive
from haop.backup.files.feature import task_of
from haop.backup.store import changes, recovery_file, setup
from haop.backup.store import hooks as store_hooks
from haop.backup.store.setup import Owner, StorePlan, StoreResult
from haop.cli.commands import protection_options, store_options
from haop.cli.commands.alerts_option import AlertsSetup
from haop.cli.commands.files_option import FilesSetup
from haop.cli.dialogue import Terminal, is_on_terminal
from haop.cli.opening import Reads, open_cluster
from haop.cli.output import Result, show
from haop.cli.output.store_setup import with_result
from haop.core.cluster import Cluster
from haop.core.operations import up
from haop.core.operations.apply import save_edits
from haop.core.operations.init import Protection
from haop.core.project import CONFIG, load
from haop.errors import Degraded, HaopError, Refused
from haop.model.finding import Finding
from haop.model.hint import Hint
from haop.steps.adoption.container import connect_client
from haop.steps.adoption.facts import OldContainer
from haop.steps.adoption.request import command_prefix, folder_in_hints
from haop.system.dialogue import on_interrupt
from haop.system.progress import Substeps

_SIZE = "SELECT sum(pg_database_size(oid)) FROM pg_database"
_NO_BACKUPS = "--offsite copies a folder of backups, and there is none"


@dataclass(slots=True)
class OffsiteSetup:
    """The steps of the option within one command. Its `haop up` also applies the choice of files and alerts."""

    ctx: typer.Context
    text: str | None  # the option's value
    base: Path  # the folder in which the command was given
    may_ask: bool
    dry_run: bool = False
    files: FilesSetup = field(default_factory=FilesSetup)
    alerts: AlertsSetup = field(default_factory=AlertsSetup)
    has_new_recovery_file: bool = False
    tested: StorePlan | None = None
    result: StoreResult | None = None
    failed_edits: tuple[Finding, ...] | None = None  # of the store, in the command's last `haop up`; None: not known
    snapshot_problem: Degraded | None = None  # It does not end the command, whose other work is done.

    @property
    def plan(self) -> StorePlan | None:
        """The store that has passed its test, with the size of the files that it will get."""
        return replace(self.tested, file_bytes=self.files.bytes) if self.tested else None

    @property
    def asks(self) -> bool:
        return self.may_ask and not self.dry_run and is_on_terminal()

    @property
    def has_changes(self) -> bool:
        return bool(self.plan or self.files.edit or self.alerts.edits)

    def new_protection(self, repository: Path, container: OldContainer, database_bytes: int) -> Protection:
        """Return the protection of a new project, once its store and its files are chosen."""
        data = Path(container.data_on_host)
        local_file_bytes = 0 if self.plan else self.files.bytes  # With a store, the snapshots are only there.
        protection = protection_options.in_folder(repository, data, database_bytes, local_file_bytes)
        return self.files.added_to(protection, has_store=bool(self.plan))

    def with_alerts(self, protection: Protection) -> Protection:
        """Return the protection of a new project with its addresses, for which a terminal asks."""
        if self.asks:
            self.alerts.ask()
        return self.alerts.added_to(protection)

    def test(self, owner: Owner) -> None:
        """Gather the store's address and secrets, and test the store. Refuses one that `owner` cannot use."""
        if self.text is None:
            return
        if owner.project and Archive.name not in owner.project.spec.sidecars:
            config = owner.project.root / CONFIG
            hint = Hint(f"{TURN_ON_BACKUPS} in {config}; then haop up, and repeat this", "up")
            raise Refused(_NO_BACKUPS, hint=hint)
        present = changes.written_variables(owner.project) if owner.project else None
        access = store_options.access(
            self.text, self.base, "--offsite", may_ask=self.may_ask, needs_password=False, of_project=present
        )
        self.tested = setup.plan(access, owner, Terminal(), writes=not self.dry_run)

    def test_for(self, cluster: Cluster) -> None:
        """Test the store for a project that exists."""

        def identifier() -> str:
            if node := next(iter(cluster.engine.observe().reachable), None):
                return node.server.system_identifier
            message = "--offsite: the store has backups, and only the running database shows whether they are its own"
            raise Refused(message, hint="see why it does not answer: haop status; then repeat this command")

        self.test(Owner(project=cluster.project, identifier=identifier))
        if self.tested:
            space = commands.estimate_space(cluster)
            self.tested = replace(self.tested, space=space, database_bytes=space.database_bytes if space else None)
            with suppress(HaopError):  # over hosts etcd has the status, and may be down
                self.files.bytes = task.status.read().bytes if (task := task_of(cluster)) else 0

    def test_for_container(self, container: OldContainer, owner: Owner) -> None:
        """Test the store for a database that still runs in the user's own container."""

        def database_bytes() -> int | None:
            with suppress(HaopError), connect_client() as docker:  # the plan then says "a whole backup"
                return int(docker.sql(container, _SIZE))
            return None

        self.test(replace(owner, bytes=database_bytes))

    def confirm_replacement(self, terminal: Terminal) -> None:
        """Ask before a project's present store is replaced, for a command that has no question of its own."""
        if self.plan and self.plan.replaces:
            terminal.confirm(f"Stop copying to {self.plan.replaces}?")

    def turn_on(self, root: Path) -> None:
        """Lock a project, give it the tested store, start the offsite service, and wait for the first copy."""
        if not self.has_changes:
            return
        self.ctx.find_root().obj = root
        cluster = open_cluster(self.ctx, changing=self.ctx.info_name, reads=Reads.FOLDER)
        with folder_in_hints(command_prefix(root)):
            # This second `up` repeats steps that the command has just printed as done.
            subject = "the backup of the files" if self.files.edit else "the alerts"
            with Terminal().step(f"turn on {'the offsite copy' if self.plan else subject}") as report:
                self.failed_edits = store_hooks.failed_edits(up.up(self.configure(cluster), Substeps(report)))
            self.await_copy(root)

    def configure(self, cluster: Cluster) -> Cluster:
        """Write the tested store into a project's files, and return the cluster with it."""
        if self.plan:
            before = recovery_file.stored(cluster.project)
            cluster = store_hooks.configure(cluster, self.plan)
            self.has_new_recovery_file = recovery_file.stored(cluster.project) != before
            self.result = StoreResult(self.plan.access.url, recovery_file.path_of(cluster.project), has_backup=False)
        if self.alerts.edits:
            cluster = save_edits(cluster.edited(*self.alerts.edits))
        return self.files.configure(cluster)

    def finish(self, root: Path, result: Result, *, as_json: bool = False, is_running: bool = True) -> None:
        """Test the new addresses, hand over a new recovery file, and show the command's result."""
        if problem := self.snapshot_problem:
            Terminal().warn(problem.message, problem.hint)
        if not (self.dry_run or self.alerts.send_test(root, is_running=is_running)) or problem:
            result = result._replace(exit_code=result.exit_code or Degraded.exit_code)
        if self.result and self.has_new_recovery_file and self.asks:
            hand_over(self.result.recovery_file)
        show(with_result(result, self.result, is_running=is_running), as_json)

    def await_copy(self, root: Path) -> None:
        """Wait for the first copy of a project that runs with the store, and take the first snapshot of its files."""
        try:
            if self.result:
                self._await_backup(root)
            if self.result or self.files.is_turned_on:
                self._take_first_snapshot(root)
        except HaopError:
            # The store stays on, and a repeated command would not know that the file is new.
            if self.result and self.has_new_recovery_file:
                Terminal().remark(f"the store is set up; keep this file elsewhere: {self.result.recovery_file}")
                if self.asks:
                    hand_over(self.result.recovery_file)
            raise

    def _take_first_snapshot(self, root: Path) -> None:
        try:
            self.files.take_first_snapshot(root)
        except Degraded as problem:
            self.snapshot_problem = problem

    def _await_backup(self, root: Path) -> None:
        assert self.result
        cluster, terminal, file = Cluster.of(load(root)), Terminal(), self.result.recovery_file
        with on_interrupt(terminal.remark, lambda: f"the copy goes on; keep this file elsewhere: {file}"):
            post_restore.take_first_backup(cluster, terminal)
            self.result = StoreResult(self.result.url, file, store_hooks.await_first_copy(cluster, terminal))


def hand_over(file: Path) -> None:
    """Show the recovery file, and wait until the operator has stored it: this machine has the only copy."""
    terminal = Terminal()
    terminal.announce("\nWithout this file, a lost machine's backups stay locked. Copy it into a password manager:\n")
    typer.echo(file.read_bytes(), err=True)  # Text would be wrapped, and the owner would copy a broken key.
    with on_interrupt(terminal.remark, lambda: f"all else is done; keep this file elsewhere: {file}"):
        while not terminal.allows("Have you stored it outside of this machine?"):
            terminal.announce(f"Store it now; it is also in {file}")
