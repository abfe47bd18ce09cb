"""The steps of `haop restore --from` around the database's restore, if the store has the application's files."""

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from haop.application import override_file, start_command
from haop.application.adoption_record import AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.backup.files.manifest import Manifest
from haop.backup.files.mounts import Application, deployed_override
from haop.core.cluster import Cluster
from haop.core.state.record import DOT_HAOP
from haop.core.state.records.configuration import ADOPTION
from haop.errors import Degraded, HaopError
from haop.model.text import abridged_list, one_line
from haop.restore.machine import compose_files, plan, version
from haop.restore.machine.files import FileRestore
from haop.restore.machine.plan import Options, Plan
from haop.restore.machine.records import STORE_RESTORE, StoreRestore
from haop.restore.machine.stored import StoredProject
from haop.restore.nodes import WRITABLE
from haop.steps.protect.definition import DEFINITION
from haop.system.dialogue import Operator, on_interrupt

_TO_GET = "to get the backup's beside them: haop restore --path PATH, with your target"


def prepare(files: FileRestore, planned: Plan, start: Path, options: Options, operator: Operator) -> Plan:
    """Restore the files and the images, and return the project's plan, fitted to the restored Compose files."""
    stored = files.stored
    with on_interrupt(operator.caution, lambda: "the restore is not complete; to go on, repeat this command"):
        others = _restore_files(files, planned, operator)
        try:
            fitted = plan.make(_as_deployed(planned, stored.manifest), start, planned.root, options, has_files=True)
            files.require_no_database(fitted.spec)
        except HaopError as error:  # no refusal, because files have been written
            message = f"the files are restored, but not the database: {error.message}"
            raise HaopError(message, hint=error.hint) from error
        operator.tell(each for each in fitted.changes if each not in planned.changes)
        doubts = [*_differences(files, fitted, others)]
        if fitted.application and not (found := fitted.application.found).stand_in:
            try:
                with compose_files.users_own(found.project, stored.manifest.database) as project:
                    doubts += version.provide(project, stored.manifest, operator, is_latest=stored.is_latest)
            except HaopError as error:
                doubts.append(f"the application's images were not restored: {error.message}")
    return replace(fitted, stored=planned.stored, snapshot=stored.chosen.snapshot.id, doubts=doubts)


class ApplicationStart:
    """Starts the restored application, if `starts` says so and it fits the restored database and files."""

    def __init__(self, files: FileRestore, operator: Operator, *, starts: bool) -> None:
        self._files, self._operator, self._starts = files, operator, starts
        self._is_started = False  # a second start would repeat its jobs, such as a migration

    def early(self, begun: StoreRestore, cluster: Cluster) -> None:
        """Start the application before the standbys are cloned, or tell the operator that it may start."""
        if _doubts(self._files, begun) or not (application := Application.of(cluster.project)):
            return
        if self._starts:
            with suppress(HaopError):  # `finish` tries it again, and reports the error
                self._start(application)
        else:
            self._operator.remark(WRITABLE)

    def _start(self, application: Application) -> None:
        if not self._is_started:
            version.start(application.project, self._files.stored.manifest, self._operator)
            self._is_started = True

    def finish(self, cluster: Cluster, begun: StoreRestore) -> str:
        """Start the application if that is still due, observe it, and return the last line for the operator.

        Raises:
            Degraded: the application would not be that of the target, so it is not started.
            HaopError: it does not run.
        """
        files, operator = self._files, self._operator
        doubts, done = _doubts(files, begun), "the database and the files are back"
        for remark in files.stored.chosen.remarks():
            operator.caution(remark)
        for doubt in doubts:
            operator.warn(one_line(doubt))
        if not (application := Application.of(cluster.project)):
            operator.remark(f"the application ran these images: {', '.join(files.image_names(with_digests=True))}")
            hint = f"point it at this cluster, and start it; the address: haop -C {cluster.project.root.name} dsn"
            raise Degraded(f"{done}, but the store does not say how the application connects", hint=hint)
        override = application.override
        command = start_command.command(override) if override else start_command.of_project(application.project)
        if doubts:
            message = f"{done}, but the application may not fit them, and was not started"
            raise Degraded(message, hint=f"see to the warnings above; then: {command}")
        if not self._starts:
            return f"the application is ready. Once it runs, it may send real mail; to start it: {command}"
        try:
            self._start(application)
            stopped = version.require_running(application.project, files.stored.manifest, operator)
        except HaopError as error:
            message = f"{done}, but the application does not run: {error.message}"
            raise HaopError(message, hint=f"see why: docker compose logs; then: {command}") from error
        if stopped:
            return f"the application runs without {', '.join(stopped)}, as at the snapshot; to start all: {command}"
        return "the application runs"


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
        files[DEFINITION.in_project] = DEFINITION.encode(replace(DEFINITION.decode(content), project=manifest.project))
    return replace(stored, files=files)


def _doubts(files: FileRestore, begun: StoreRestore) -> list[str]:
    """Return the reasons for which the application may not fit the restored database and files."""
    other = f"the first attempt has restored the files of another snapshot; {_TO_GET}"
    return [*begun.doubts, *([other] if begun.snapshot != files.stored.chosen.snapshot.id else [])]


def _restore_files(files: FileRestore, planned: Plan, operator: Operator) -> Sequence[str]:
    """Restore the files unless an earlier call has, and return the paths that differ from the snapshot."""
    folder, records = Path(files.site.folder), planned.root / DOT_HAOP
    snapshot = files.stored.chosen.snapshot.id
    done = StoreRestore(
        url=planned.stored.access.url, digest=planned.stored.target, is_new_cluster=False, snapshot=snapshot
    )
    if STORE_RESTORE.read_if_intact(records) == done:
        return ()
    present, others = override_file.file_with_override(folder), files.run(operator)
    restored = override_file.file_with_override(folder)
    if restored and not present and not planned.spec.application.service:  # it leads to a cluster that is gone
        project = ComposeProject(name=files.site.project, folder=str(folder), files=())
        override_file.remove(Override(project=project, service="", file=str(restored), copy=None, text=""))
    if not others:
        STORE_RESTORE.write(records, done)
    return others


def _differences(files: FileRestore, planned: Plan, others: Sequence[str]) -> Iterator[str]:
    if paths := [os.path.relpath(each) if each.startswith("/") else each for each in others]:
        yield f"these files were here, differ from the backup, and stay: {abridged_list(paths, len(paths))}; {_TO_GET}"
    if files.stored.chosen.is_late:
        yield "the files and the images are newer than the database"
    yield from (f"{path} was not restored: it is {why} here" for path, why in files.declined.items())
    yield from (f"the snapshot is not complete: {each}" for each in files.stored.manifest.problems)
    if not planned.application:
        return
    found = planned.application.found
    if found.stand_in:
        yield f"the backup lacks the Compose files: {planned.application.next_step}"
    elif found.project.name != files.site.project and any(each.is_volume for each in files.places):
        yield f"the volumes are those of the project {files.site.project}, but Compose names it {found.project.name}"
