"""Carries out a return: save, stage, stop, swap, start, verify.

The database is swapped first, because that is the step that may fail. Until then an error or a repeated command
cancels the return. Afterwards a repeated command completes it, from its record alone.
"""

import time
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace

from haop.application import override_file
from haop.application.nesting import is_in
from haop.application.stack import service_of
from haop.backup import commands
from haop.backup.files import path_users
from haop.backup.files.choice import moment as shown_time
from haop.backup.files.commands import in_turn
from haop.backup.files.task import Report
from haop.backup.repository import History
from haop.clients.docker import other_project
from haop.clients.postgres import roles
from haop.core.cluster import Cluster, sessions
from haop.core.operations import up
from haop.core.project import audit
from haop.core.state.records import replacement
from haop.errors import HaopError, NoPrimary, Refused
from haop.model.hint import Hint
from haop.model.lsn import Lsn
from haop.restore import cluster as whole
from haop.restore import install, old_data, sequences
from haop.restore.access import clients, passwords, trial
from haop.restore.deployment import commits, containers, files, overview
from haop.restore.deployment.application import Application
from haop.restore.deployment.plan import Plan, listed
from haop.restore.deployment.records import BEGUN_RETURN, RETURNS, BegunReturn, Returns
from haop.restore.outcome import Check, RestoreOutcome
from haop.restore.preflight import Preflight
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator, on_interrupt
from haop.system.programs import defer_signals
from haop.system.tolerance import tolerated

_REPEAT = Hint("correct that; then, to complete the return: haop restore deployment", "restore")
_MOST_RETURNS = 50


def run(application: Application, plan: Plan, checks: Preflight, operator: Operator) -> RestoreOutcome:
    """Carry out a plan to which the operator has agreed."""
    checks.acknowledge()
    cluster, returning = application.cluster, Return(application, _record(plan), checks, operator)
    restoring = whole.ClusterRestore(cluster, plan.database, checks, operator) if cluster and plan.database else None
    with on_interrupt(operator.caution, lambda: returning.interrupted), returning.cancelled_on_error(restoring):
        returning.save()
        containers.stage(plan.task.repository, returning.begun.manifest, operator)
        _stage_files(plan, checks, operator)
        with ExitStack() as swap:
            databases = list[str]()
            if cluster and restoring and plan.database:
                swap.enter_context(restoring.staged())
                databases = _stage_sequences(cluster, plan.database, checks, operator)
                restoring.prepare()
            swap.enter_context(returning.turn())
            returning.stop(plan)
            returning.begin_swap(databases)
            if restoring:
                checks.due_passwords = {}  # The earlier containers decide the passwords.
                restoring.activate()
            returning.swap()
            if not (cluster and restoring) or cluster.project.spec.container:  # The database runs.
                returning.start()
            if restoring:  # The application must not wait for the standbys' clones.
                restoring.start(operator.consent, on_writable=lambda _: returning.start())
                returning.start()
    if cluster and restoring and plan.database:
        install.report_remarks(plan.database.recovery, checks, operator, shown=plan.database.recovery.remarks)
        if removal := old_data.removal(cluster, plan.database.node, restoring.moved):
            checks.note(removal)
    return returning.finish(plan.present.folder)


def go_on(application: Application, begun: BegunReturn, checks: Preflight, operator: Operator) -> RestoreOutcome | None:
    """Complete a return that was interrupted, or else cancel it and return None."""
    cluster, returning = application.cluster, Return(application, begun, checks, operator)
    if not begun.swapping_since:
        returning.cancel()
        return None
    if cluster and not begun.keeps_data:
        if replacement.pending(cluster.project) or not cluster.engine.observe().primary:
            up.up(cluster, operator)
        if not _has_restored_database(cluster, begun):
            returning.cancel()
            return None
    # It may have migrated the restored database, as after a reboot, or be the owner's next deployment.
    if containers.has_other_version_run(begun.manifest, begun.swapping_since, has_files=begun.has_files):
        operator.warn("another version has run since the interrupted return", returning.way_back)
        returning.cancel()
        return None
    operator.caution(f"an earlier call has begun to restore {begun.summary}; that is completed")
    containers.stage(application.task.repository, begun.manifest, operator)  # A prune may have removed an image since.
    with (
        on_interrupt(operator.caution, lambda: returning.interrupted),
        returning.cancelled_on_error(None),
        returning.turn(),
    ):
        returning.swap()
        returning.start()
    return returning.finish(begun.manifest.folder)


class Return:
    """The steps of one return, each of which records its progress."""

    def __init__(self, application: Application, begun: BegunReturn, checks: Preflight, operator: Operator) -> None:
        self._application, self._checks, self._operator = application, checks, operator
        self._cluster, self._task, self._records = application.cluster, application.task, application.records
        self.begun = begun
        self._is_started = self._is_cancelled = False
        self._unsaved: Collection[str] = ()  # The problems of the point's last snapshot.

    @property
    def way_back(self) -> str:
        return Hint(
            f"to return to the state before this command: haop restore deployment --to-name {self.begun.point}",
            "restore",
        )

    @property
    def interrupted(self) -> str:
        """The message for an operator who pressed Ctrl-C."""
        return "nothing was changed" if self._is_cancelled else "the return is not complete; repeat the command"

    @contextmanager
    def cancelled_on_error(self, restoring: whole.ClusterRestore | None) -> Iterator[None]:
        """Cancel the return after an error, unless something has been swapped."""
        try:
            yield
        except (HaopError, OSError, KeyboardInterrupt) as error:
            if not self.begun.swapping_since or (restoring and restoring.is_unchanged):
                with defer_signals(), tolerated("the return was not cancelled; repeat the command"):
                    self.cancel()
            elif not isinstance(error, KeyboardInterrupt):
                raise HaopError(f"the return is not complete: {error}", hint=_REPEAT) from error
            raise

    @contextmanager
    def turn(self) -> Iterator[None]:
        """Keep the guard from taking a snapshot of an application that is half swapped."""
        with ExitStack() as held:
            with self._operator.step("wait for any running snapshot") as report:
                held.enter_context(in_turn(self._task, report))
            yield

    def save(self) -> None:
        """Take the restore point that leads back, with its snapshot."""
        self._write(self.begun)
        if self._cluster:
            commands.create_restore_point(self._cluster, self.begun.point)
        with self._operator.step("save the present state") as report, in_turn(self._task, report):
            self._take_snapshot(report)

    def stop(self, plan: Plan) -> None:
        """Stop the application, and add what it has written since `save` to the restore point."""
        manifest, differing = self.begun.manifest, plan.files.differences
        services = {*plan.present.service_versions}
        if not plan.replaces_data:
            changed = filter(plan.files.changes, plan.files.places)
            services = {
                *containers.to_replace(manifest, plan.present),
                *(service for place in changed for service in plan.around.users(place, manifest).services),
            }
        running = [listed for listed in self._task.containers() if other_project.runs(listed)]
        due = {listed["Id"]: service_of(listed) for listed in running if service_of(listed) in services}
        self._write(replace(self.begun, stopped=tuple(due)))
        dumped = {service for service, dump in self._task.status.read().dumped.dumps.items() if dump.snapshot}
        self._stop([container for container, service in due.items() if service not in dumped])
        if differing.databases:  # The swap deletes their present files.
            with self._operator.step("save the last writes of the other databases") as report:
                self._take_snapshot(report)
        self._stop([container for container, service in due.items() if service in dumped])
        if differing.databases and self._task.status.read().dumped.problems:
            with self._operator.step("save the files of the stopped databases") as report:
                self._take_snapshot(report)
        for problem in self._unsaved:
            record = self._checks.unknown if plan.replaces_data else self._checks.note
            record(f"the restore point may lack a part of the later state: {problem}")
        if self._cluster and plan.database and not (plan.discards or plan.request.target):
            at = plan.destination.at
            if not commits.loss_since(self._cluster, at, self._operator, has_migration=True).is_none:
                hint = "to lose them: " + overview.command(at) + " --yes"
                raise Refused("the application has made commits meanwhile; it runs as before", hint=hint)

    def begin_swap(self, databases: Collection[str]) -> None:
        """Move the restore point behind the last commit, and record the sequences of these databases."""
        if not self._cluster:
            self._write(replace(self.begun, swapping_since=time.time()))
            return
        if not (primary := self._cluster.engine.observe().primary):
            raise NoPrimary("no primary", hint="haop status")
        lsn = commands.create_restore_point(self._cluster, self.begun.point)
        values = sequences.read(self._cluster, [*databases])
        position = f"{primary.server.timeline}:{lsn}"
        self._write(replace(self.begun, position=position, sequences=values, swapping_since=time.time()))

    def swap(self) -> None:
        """Put the files and the containers into place."""
        begun, checks = self.begun, self._checks
        if not begun.has_files:
            self._stop(begun.stopped)  # Docker may have started them at a boot.
            installed = files.install(self._task.repository, begun.tops, begun.saved_at, self._operator)
            if installed.left:
                checks.note(
                    f"written during the return, and left as they are: {listed(begun.manifest, installed.left)}"
                )
            for top in installed.lost:
                name = files.named(begun.manifest, top)
                hint = Hint(
                    "to get them: haop restore file PATH --replace, with a time before the deployment", "restore"
                )
                checks.missing(f"the earlier files of {name} were deleted before they were in place", hint)
            if begun.link:
                files.turn_link(*begun.link)
            stack = self._application.stack
            if stack.override and is_in(stack.override.file, begun.manifest.project["folder"]):
                override_file.write(stack.override)  # An earlier file may start a second server on the node's data.
            self._write(replace(begun, has_files=True))
        containers.replace(begun.manifest, self._operator)

    def start(self) -> None:
        """Start the application once, on a database that issues no id twice and takes the application's password."""
        if self._is_started:
            return
        if self._cluster:
            sequences.advance(self._cluster, self.begun.sequences)
            for role in _fit_passwords(self._cluster) if self.begun.sets_passwords else ():
                self._checks.note(f"the role {role} has got the password of the earlier containers")
        self._is_started = True
        try:
            containers.start(self.begun.manifest, self._operator)
        except HaopError as error:
            self._checks.missing(f"the application has not started: {error.message}", error.hint)

    def finish(self, later_folder: str) -> RestoreOutcome:
        """Record the return, clean up, and observe the application."""
        begun, checks, operator, cluster = self.begun, self._checks, self._operator, self._cluster
        earlier = RETURNS.read_if_intact(self._records) or Returns()
        period = (begun.swapping_since, time.time())
        RETURNS.write(
            self._records,
            Returns(
                periods=(*earlier.periods[-_MOST_RETURNS:], period),
                points=(*earlier.points[-_MOST_RETURNS:], begun.point),
                destination=begun.destination,
                running=begun.manifest.running,
                bad_images=begun.bad_images,
            ),
        )
        with tolerated("staged files may be left in folders named .haop-restore"):
            files.discard(self._task.repository, begun.tops, operator)
        if cluster:
            audit.record(cluster.project, "restore deployment", begun.summary)
        BEGUN_RETURN.remove(self._records)
        with on_interrupt(operator.caution, lambda: f"the return is complete, but not verified; {self.way_back}"):
            containers.verify(begun.manifest, checks, operator)
            if cluster:
                checks.run(Check.LOGIN, lambda: trial.of_application(cluster, operator))
        checks.run(Check.DEPLOYMENT, lambda: containers.threats(begun.manifest, begun.bad_images, later_folder))
        # Without this snapshot, a deployment that follows at once would seem to have replaced the later version.
        with (
            tolerated("the earlier version has no new snapshot yet"),
            operator.step("the return is complete; take a new snapshot") as report,
            in_turn(self._task, report),
        ):
            self._task.take_snapshot(self._application.databases, report)
        if cluster and not begun.keeps_data:
            rows = Hint(f'haop restore rows TABLE --where "CONDITION" --to-name {begun.point}', "restore")
            checks.note("the later rows stay in the backups", "to get some back: " + rows)
        checks.note(f"the restore point {begun.point} has what this command has replaced", self.way_back)
        return checks.outcome([begun.summary])

    def cancel(self) -> None:
        """Start the containers that were stopped, and delete what is staged."""
        begun = self.begun
        if begun.stopped:
            with self._operator.step("start the application again"):
                path_users.start(self._task.stack.project.name, begun.stopped)
        files.discard(self._task.repository, begun.tops, self._operator)
        if self._cluster and not begun.keeps_data:
            up.up(self._cluster, self._operator)  # That deletes the recovered data.
        if begun.swapping_since:  # Its second snapshot may be one of a stopped application.
            earlier = RETURNS.read_if_intact(self._records) or Returns()
            RETURNS.write(self._records, replace(earlier, points=(*earlier.points, begun.point)))
        BEGUN_RETURN.remove(self._records)
        self._is_cancelled = True

    def _take_snapshot(self, report: Report) -> None:
        began = time.time()
        taken = self._task.take_snapshot(self._application.databases, report, name=self.begun.point)
        self._write(replace(self.begun, saved_at=taken.began or began))
        self._unsaved = taken.problems

    def _stop(self, ids: Collection[str]) -> None:
        running = [listed for listed in self._task.containers() if listed["Id"] in ids and other_project.runs(listed)]
        if running:
            with self._operator.step(f"stop {', '.join(sorted({*map(service_of, running)}))}"):
                path_users.stop(self._task.stack.project.name, ids)

    def _write(self, begun: BegunReturn) -> None:
        self.begun = begun
        BEGUN_RETURN.write(self._records, begun)


def _has_restored_database(cluster: Cluster, begun: BegunReturn) -> bool:
    """Return whether the primary's history lacks the restore point, which was the end of the later data."""
    timeline, _, lsn = begun.position.partition(":")
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary", hint="haop status")
    if (present := primary.server.timeline) == int(timeline):
        return False
    with sessions.on_primary(cluster) as session:
        ((text,),) = session.execute("SELECT pg_read_file(%s)", [f"pg_wal/{present:08X}.history"]).fetchall()
    history = History.parse(present, text.splitlines())
    return not (history and history.has(int(timeline), Lsn.parse(lsn)))


def _record(plan: Plan) -> BegunReturn:
    """The services that run now start too: the last snapshot may be from the `docker compose down` of the update."""
    earlier = plan.destination.manifest
    now = {service_of(listed) for listed in plan.task.containers() if other_project.runs(listed)}
    services = earlier.service_versions.keys()
    return BegunReturn(
        summary=plan.summary,
        destination=plan.key,
        manifest=replace(earlier, running=tuple(sorted(services & {*earlier.running, *now} or services))),
        keeps_data=plan.request.keeps_data,
        sets_passwords=bool(plan.database) or plan.has_other_password,
        point=f"before-return-{SYSTEM_CLOCK.now().astimezone():%Y%m%d-%H%M%S}",
        tops=plan.files.tops,
        link=plan.link,
        bad_images=plan.bad_images,
    )


def _stage_files(plan: Plan, checks: Preflight, operator: Operator) -> None:
    staged = plan.files.stage(operator, replaces_changed=plan.replaces_changed)
    if staged.changed and not plan.replaces_changed:
        checks.note(f"changed since, and left as they are: {listed(plan.destination.manifest, staged.changed)}")
    if plan.replaces_data and any(mount.is_data for mount in plan.destination.manifest.mounts):
        since = shown_time(plan.destination.sources.data.began)
        checks.note(f"uploads since {since} stay as the later version has left them, also if it has deleted them")
    if keys := files.changed_keys(plan.files, plan.present):
        checks.note(f"these keys of .env have changed: {', '.join(keys)}")


def _stage_sequences(cluster: Cluster, database: whole.Plan, checks: Preflight, operator: Operator) -> list[str]:
    """Advance the recovered sequences, for a start that haop does not make. Return the databases that have any."""
    databases = [*sequences.survey(cluster, is_required=True).databases]
    if databases:
        with operator.step("keep the sequences at their highest values"):
            for warning in sequences.advance_staged(cluster, database.node, sequences.read(cluster, databases)):
                checks.note(warning)
    return databases


def _fit_passwords(cluster: Cluster) -> tuple[str, ...]:
    """Give each role that the containers name the password that they have, and return the roles that had another."""
    found = clients.find(cluster)
    named = {role for login in found.credentials for role in login.roles} - {*cluster.accounts.own_roles}
    if not named:
        return ()
    with sessions.on_primary(cluster) as session:
        due, allows_md5 = {}, not cluster.deployment.manages_nodes
        for role, stored in roles.verifiers(session, named).items():
            if stored and (choice := passwords.choose(role, stored, "", found)):
                due[role] = passwords.verifier(role, choice, stored, "", allows_md5=allows_md5)
        return roles.ensure_verifiers(session, due)
