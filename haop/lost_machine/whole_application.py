"""The steps of `haop restore --from` around the database's restore, if the store has the application's files."""

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from haop.application import override_file, start_command
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.cluster import Cluster
from haop.errors import Degraded, HaopError
from haop.file_backup.mounts import Application
from haop.file_sync.findings import abridged_list
from haop.lost_machine import plan, version
from haop.lost_machine.files import FilesPlan
from haop.lost_machine.plan import Options, Plan
from haop.lost_machine.records import StoreRestore
from haop.model.text import one_line
from haop.system.dialogue import Operator, on_interrupt


def restore_files(files: FilesPlan, planned: Plan, start: Path, options: Options, operator: Operator) -> Plan:
    """Restore the files, and return the project's plan, fitted to the restored Compose files."""
    folder = Path(files.site.folder)
    present = override_file.file_with_override(folder)
    with on_interrupt(operator.caution, lambda: "the restore is not complete; to go on, repeat this command"):
        kept = files.run(operator)
    restored = override_file.file_with_override(folder)
    if restored and not present and not planned.spec.application.service:  # it leads to a cluster that is gone
        project = ComposeProject(name=files.site.project, folder=str(folder), files=())
        override_file.remove(Override(project=project, service="", file=str(restored), copy=None, text=""))
    try:
        fitted = plan.make(planned.stored, start, planned.root, options)
    except HaopError as error:  # no refusal, because files have been written
        raise HaopError(f"the files are restored, but not the database: {error.message}", hint=error.hint) from error
    operator.tell(each for each in fitted.changes if each not in planned.changes)
    if fitted.application and fitted.spec.container and not fitted.application.found.stand_in:
        version.provide_database_image(fitted.application.found.project, files.stored.manifest, operator)
    return replace(fitted, snapshot=files.stored.chosen.snapshot.id, kept_files=kept)


def finish(cluster: Cluster, files: FilesPlan, begun: StoreRestore, operator: Operator, *, starts: bool) -> str:
    """Get the application's images, and with `starts` start it. Return the last line for the operator.

    Raises:
        Degraded: the application would not be that of the target, so it is not started.
        HaopError: it does not run.
    """
    manifest = files.stored.manifest
    for remark in files.stored.chosen.remarks():
        operator.caution(remark)
    if not (application := Application.of(cluster.project)):
        return "the application's files are back; before you start it, connect it to this cluster: haop dsn"
    command = start_command.of_project(application.project)
    problems = [*_differences(application, files, begun), *version.provide_images(application, manifest, operator)]
    for problem in problems:
        operator.warn(one_line(problem))
    if problems:
        message = "the database and the files are back, but the application may not fit them, and was not started"
        raise Degraded(message, hint=f"see to the warnings above; then: {command}")
    if not starts:
        return f"the application is ready. Once it runs, it may send real mail; to start it: {command}"
    try:
        version.start(application, manifest, operator)
    except HaopError as error:
        message = f"the database and the files are back, but the application does not run: {error.message}"
        raise HaopError(message, hint=f"see why: docker compose logs; then: {command}") from error
    return "the application runs"


def _differences(application: Application, files: FilesPlan, begun: StoreRestore) -> Iterator[str]:
    to_get = "to get the backup's beside them: haop restore --path PATH, with your target"
    if kept := [os.path.relpath(each) if each.startswith("/") else each for each in begun.kept_files]:
        yield f"these files were here with other content, and stay: {abridged_list(kept, len(kept))}; {to_get}"
    if begun.snapshot != files.stored.chosen.snapshot.id:
        yield f"the first attempt has restored the files of another snapshot; {to_get}"
    yield from (f"{path} was not restored: it is {why} here" for path, why in files.declined.items())
    if (name := application.project.name) != files.site.project and any(each.is_volume for each in files.places):
        yield f"the volumes are those of the project {files.site.project}, but your Compose files name it {name}"
    if {*files.stored.manifest.running} - {application.database} and not application.declarations().services:
        yield "the backup lacks the application's Compose files: replace the one that haop has written"
