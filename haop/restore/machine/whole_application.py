"""The steps of `haop restore machine` around the database's restore, if the store has the application's files."""

import os
import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from haop.application import override_file, start_command
from haop.application.adoption_record import AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.docker_record import service_of
from haop.application.mount_names import is_anonymous
from haop.application.override import Override
from haop.application.stack import Stack
from haop.application.stack_record import stack_of
from haop.backup.files import setup as file_backup
from haop.backup.files.choice import dump_ages, moment
from haop.backup.files.images import StoredImages
from haop.backup.files.manifest import Manifest
from haop.backup.files.mounts import deployed_override
from haop.backup.files.status import StatusStore
from haop.core.cluster import Cluster
from haop.core.project import Project, private_folder
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.configuration import ADOPTION
from haop.errors import HaopError
from haop.restore.checks import deployment
from haop.restore.checks.versions import StoredSnapshots
from haop.restore.machine import compose_files, plan, secrets, variables, version
from haop.restore.machine.containers import Recreation
from haop.restore.machine.files import TO_GET, FileRestore
from haop.restore.machine.plan import Plan
from haop.restore.machine.records import STORE_RESTORE, StoreRestore
from haop.restore.machine.stored import StoredProject
from haop.restore.nodes import WRITABLE
from haop.restore.outcome import Check
from haop.restore.preflight import Preflight
from haop.restore.request import MachineRequest
from haop.steps.protect.definition import DEFINITION
from haop.steps.protect.records import ORIGIN
from haop.system.dialogue import Operator, on_interrupt
from haop.system.progress import Progress


def check_updates(files: FileRestore, checks: Preflight, operator: Operator) -> None:
    """Check whether the snapshot's images may repeat a migration that the target precedes."""
    if not (stored := files.stored).is_latest:
        history = StoredSnapshots(stored.repository, stored.snapshots, operator)
        remarks = deployment.of_machine(stored.chosen, stored.manifest, history)
        checks.run(Check.DEPLOYMENT, lambda: remarks)


def prepare(
    files: FileRestore, planned: Plan, start: Path, request: MachineRequest, *, checks: Preflight, operator: Operator
) -> Plan:
    """Restore the files and the images, and return the project's plan, fitted to the restored Compose files."""
    stored = files.stored
    with on_interrupt(operator.caution, lambda: "the restore is not complete; to go on, repeat this command"):
        if private_folder.is_missing(planned.root):
            private_folder.unlink(planned.root)
        others = _restore_files(files, planned, operator)
        variables.restore(stored.manifest, files.site, operator)
        try:
            fitted = plan.make(_as_deployed(planned, stored.manifest), start, planned.root, request, has_files=True)
            files.require_no_database(fitted.spec)
            checks.check_files(stored.chosen, stored.manifest, writes=fitted.stand_in)
        except HaopError as error:  # no refusal, because files have been written
            message = f"the files are restored, but not the database: {error.message}"
            raise HaopError(message, hint=error.hint) from error
        operator.tell(each for each in fitted.changes if each not in planned.changes)
        doubts = [*_differences(files, fitted, others)]
        secrets.before_builds(
            planned.root, planned.stored, fitted.application.found.project if fitted.application else None
        )
        if fitted.application and not (found := fitted.application.found).stand_in:
            try:
                with compose_files.users_own(found.project, stored.manifest.database) as project:
                    doubts += provide(files, project, operator)
            except HaopError as error:
                doubts.append(f"the application's images were not restored: {error.message}")
        doubts += load_dumps(files, planned.root / DOT_HAOP, operator)
    return replace(fitted, stored=planned.stored, snapshot=stored.chosen.snapshot.id, doubts=doubts)


def provide(files: FileRestore, project: ComposeProject, operator: Operator) -> Iterator[str]:
    """Get the images, the networks and the volumes, and yield each reason not to start the application."""
    stored, config = files.stored, version.configuration(project, files.stored.manifest)
    recreation = Recreation.of(stored.manifest, files.site, project, config)
    yield from recreation.create_networks_and_volumes(operator)
    version.create_unrecorded_networks(config, operator)
    images = StoredImages(stored.repository, stored.manifest)
    yield from version.provide(project, config, recreation.image_names, images, operator, is_latest=stored.is_latest)


def create_containers(
    files: FileRestore, project: ComposeProject, services: Collection[str], checks: Preflight, progress: Progress
) -> None:
    """Create the missing containers of these services from Docker's record, and start none."""
    manifest = files.stored.manifest
    if not manifest.docker.all_containers:
        return
    try:
        with (
            progress.step("create the containers"),
            compose_files.users_own(project, manifest.database) as own,
        ):
            recreation = Recreation.of(manifest, files.site, project, version.configuration(own, manifest))
            failures = [*recreation.create_containers(services)]
    except HaopError as error:
        failures = [error.message]
    has_volumes = any(is_anonymous(mount.location) for mount in manifest.mounts)
    for failure in failures:
        if manifest.has_compose_files and not has_volumes:
            checks.note(f"{failure}; Compose creates that container from its files")
        else:
            checks.missing(f"a container is not back with its volumes: {failure}")


class ApplicationStart:
    """Starts the restored application, if `starts` says so and it fits the restored database and files."""

    def __init__(
        self, files: FileRestore, begun: StoreRestore, checks: Preflight, operator: Operator, *, starts: bool
    ) -> None:
        self._begun = begun
        self._files, self._checks, self._operator, self._starts = files, checks, operator, starts
        self._is_started = False  # a second start would repeat its jobs, such as a migration

    @property
    def summary(self) -> str:
        """The restored files, for the outcome."""
        return f"the application's files of {moment(self._files.stored.chosen.snapshot.began)}"

    def _stack(self, project: Project) -> Stack | None:
        """Return the stack with this machine's folder, and the Compose files of the snapshot's deployment.

        The record of a protected container first has the lost machine's folder, and then only the database's files.
        """
        stack, container = stack_of(project), project.spec.container
        if stack and self._begun.compose_project and container and not container.name:
            return replace(stack, project=ComposeProject(**self._begun.compose_project))
        return stack

    def create_database(self, project: Project) -> None:
        """Create the container of a protected database from the record. Without that, Compose creates it."""
        if project.spec.container and (origin := ORIGIN.read_if_intact(project)):
            compose = ComposeProject(**origin.project)
            create_containers(self._files, compose, [origin.service], self._checks, self._operator)

    def create_containers(self, project: Project) -> None:
        """Create the other containers, so that they get their anonymous volumes whoever starts them."""
        manifest = self._files.stored.manifest
        if application := self._stack(project):
            services = manifest.images.keys() - {*manifest.databases}
            create_containers(self._files, application.project, services, self._checks, self._operator)

    def expect_files(self, project: Project) -> None:
        """Give the first snapshot the restored one to compare with. The guard may begin it before `finish` runs."""
        if not _doubts(self._files, self._begun):
            stored = self._files.stored
            file_backup.expect(StatusStore.of(project), stored.manifest, stored.chosen.snapshot.ended)

    def early(self, cluster: Cluster) -> None:
        """Start the application before the standbys are cloned, or tell the operator that it may start."""
        if not self._fits() or not (application := self._stack(cluster.project)):
            return
        if self._starts:
            with suppress(HaopError):  # `finish` tries it again, and reports the error
                self._start(application)
        else:
            self._operator.remark(WRITABLE)

    def _fits(self) -> bool:
        return self._checks.is_safe_to_start and not _doubts(self._files, self._begun)

    def _start(self, application: Stack) -> None:
        if not self._is_started:
            version.start(application.project, self._files.stored.manifest, self._operator)
            self._is_started = True

    def finish(self, cluster: Cluster) -> str | None:
        """Start the application if that is still due, observe it, and return the operator's next step, if any.

        An application that would not be that of the target is not started, and is missing in the outcome.

        Raises:
            HaopError: it does not run.
        """
        files, checks, operator = self._files, self._checks, self._operator
        done = "the database and the files are back"
        for remark in (*files.stored.chosen.remarks(), *dump_ages(files.stored.manifest)):
            checks.note(remark)
        for doubt in (doubts := _doubts(files, self._begun)):
            checks.missing(doubt)
        if not doubts:  # else a mount may lack files that were never restored
            file_backup.continue_from(cluster.project, files.stored.manifest, files.stored.chosen.snapshot.ended)
        if not (application := self._stack(cluster.project)):
            checks.note(f"the application ran these images: {', '.join(files.image_names(with_digests=True))}")
            checks.missing(f"{done}, but the store does not say how the application connects")
            return f"point it at this cluster, and start it; the address: haop -C {cluster.project.root.name} dsn"
        command = command_to_start(application, files.stored.manifest)
        if not (self._is_started or self._fits()):
            checks.missing(f"{done}, but the application may not fit them, and was not started")
            return f"see to what is missing; then: {command}"
        if not self._starts:
            return f"the application is ready. Once it runs, it may send real mail; to start it: {command}"
        try:
            self._start(application)
            stopped = version.require_running(application.project, files.stored.manifest, operator)
        except HaopError as error:
            message = f"{done}, but the application does not run: {error.message}"
            raise HaopError(message, hint=f"see why: docker compose logs; then: {command}") from error
        if stopped:
            checks.note(
                f"the application runs without {', '.join(stopped)}, as at the snapshot", f"to start all: {command}"
            )
        else:
            checks.note("the application runs")
        return None


def command_to_start(application: Stack, manifest: Manifest) -> str:
    """Return the shell command that starts the restored application."""
    if manifest.has_compose_files:
        override = application.override
        return start_command.command(override) if override else start_command.of_project(application.project)
    recorded, services = manifest.docker.all_containers, version.recorded_services(manifest)
    return shlex.join(
        ["docker", "start", *(details["Name"][1:] for details in recorded if service_of(details) in services)]
    )


def _as_deployed(planned: Plan, manifest: Manifest) -> StoredProject:
    """Return the stored project with the snapshot's folder and Compose files, not those of the last `haop up`."""
    stored, project = planned.stored, ComposeProject(**manifest.project)
    files = {**stored.files}
    if (adoption := AdoptionRecord.parse(stored.text(ADOPTION.in_project))) and adoption.override:
        old = adoption.override.project.folder  # the stored haop.toml has paths in it

        def in_old(paths: Sequence[str]) -> list[str]:
            return [os.path.normpath(Path(old, os.path.relpath(each, project.folder))) for each in paths]

        moved = replace(project, folder=old, files=in_old(project.files), env_files=in_old(project.env_files))
        override = deployed_override(adoption.override, moved, planned.root.name)
        files[ADOPTION.in_project] = ADOPTION.typed(AdoptionRecord).encode(replace(adoption, override=override))
    elif content := files.get(DEFINITION.in_project):
        definition = replace(
            DEFINITION.decode(content), project=manifest.project, is_from_record=not manifest.has_compose_files
        )
        files[DEFINITION.in_project] = DEFINITION.encode(definition)
    return replace(stored, files=files)


def _doubts(files: FileRestore, begun: StoreRestore) -> list[str]:
    """Return the reasons for which the application may not fit the restored database and files."""
    other = f"the first attempt has restored the files of another snapshot; {TO_GET}"
    return [*begun.doubts, *([other] if begun.snapshot != files.stored.chosen.snapshot.id else [])]


def _restore_files(files: FileRestore, planned: Plan, operator: Operator) -> Sequence[str]:
    """Restore the files unless an earlier call has, and return how they differ from the snapshot."""
    folder, records = Path(files.site.folder), planned.root / DOT_HAOP
    snapshot = files.stored.chosen.snapshot.id
    done = StoreRestore(
        url=planned.stored.access.url, digest="", is_new_cluster=False, snapshot=snapshot, target=planned.stored.target
    )
    if (begun := STORE_RESTORE.read_if_intact(records)) and replace(begun, loaded=()) == done:
        return ()
    present, others = override_file.file_with_override(folder), files.run(operator)
    restored = override_file.file_with_override(folder)
    if restored and not present and not planned.spec.application.service:  # it leads to a cluster that is gone
        project = ComposeProject(name=files.site.project, folder=str(folder), files=())
        override_file.remove(Override(project=project, service="", file=str(restored), copy=None, text=""))
    if not others:
        STORE_RESTORE.write(records, done)
    return others


def load_dumps(files: FileRestore, records: Path, operator: Operator) -> Iterator[str]:
    """Load the dumps that no earlier call has loaded, and yield why one was not loaded."""
    manifest, begun = files.stored.manifest, STORE_RESTORE.read_if_intact(records)
    tops = {dump.top for dump in manifest.dumps.values() if dump.snapshot}
    for top in sorted(tops - {*(begun.loaded if begun else ())}):
        if problem := files.load_dump(manifest.mount_of(top), operator):
            yield problem
        elif begun:
            STORE_RESTORE.write(records, begun := replace(begun, loaded=(*begun.loaded, top)))


def _differences(files: FileRestore, planned: Plan, others: Sequence[str]) -> Iterator[str]:
    yield from others
    yield from (f"{path} was not restored: it is {why} here" for path, why in files.declined.items())
    if not planned.application:
        return
    found = planned.application.found
    if found.stand_in:
        yield f"the backup lacks the Compose files: {planned.application.next_step}"
    elif found.project.name != files.site.project and any(each.is_volume for each in files.places):
        yield f"the volumes are those of the project {files.site.project}, but Compose names it {found.project.name}"
