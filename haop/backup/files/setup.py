"""Records the mounts to back up at each `haop up`, and starts and stops what backs them up."""

import logging
import math
import os
import platform
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from haop.application import data_mounts
from haop.application.mount_names import unused_entries
from haop.application.stack_record import stack_of
from haop.backup.config import Archive, Offsite
from haop.backup.files import emptied, jobs, mounts, of_project, timer
from haop.backup.files.manifest import Manifest
from haop.backup.files.records import SELECTION, Selection, Status
from haop.backup.files.selection import EXCLUDED
from haop.backup.files.status import StatusStore, save_selection, saved_selection
from haop.backup.files.task import INCOMPLETE, Task, with_problem
from haop.clients.docker import file_workers
from haop.clients.docker.daemon import Docker
from haop.core.project import CONFIG, Edit, Project, toml_text
from haop.core.runtimes.hosts import ssh
from haop.core.state.record import Where
from haop.errors import HaopError
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)


def config_edit(exclude: Sequence[str], *, is_on: bool) -> Edit:
    """Return the edit of `haop.toml` that turns the backup of the files on or off."""
    values = {"files": is_on, **({"exclude": [*exclude]} if exclude else {})}
    return Edit(CONFIG, partial(toml_text.with_table, table=Archive.name, values=values))


def refresh(project: Project, variables: Mapping[str, str], archive: Archive, progress: Progress) -> None:
    """Select the application's present mounts, and let the schedule go on with them."""
    store = StatusStore.of(project)
    earlier = SELECTION.read(project)
    if project.spec.hosts and not earlier and (machine := store.read().machine):
        if machine != platform.node():
            return  # This machine has joined later, and the first one has the files.
        earlier = saved_selection(project)
    with tolerated("the mounts to back up were not examined"):
        if stack := stack_of(project):
            latest = of_project.latest_selection(project, variables) or earlier
            selection = mounts.select(stack, archive.repository, archive.exclude, latest)
            folder = _local_folder(project, archive, earlier)
            is_closed = bool(folder and data_mounts.is_private(os.path.realpath(folder)))
            selection = replace(selection, repository=folder, is_behind_closed_folder=is_closed)
            accept(project, store, selection, earlier, archive.exclude)
    if task := of_project.task(project, variables):
        resume(task, progress)
        if project.spec.hosts:
            save_selection(project, task.selection)
            timer.start(task)


def accept(
    records: Where, store: StatusStore, selection: Selection, earlier: Selection | None, exclude: Sequence[str]
) -> None:
    """Record the mounts that a command has selected, and say how they differ from the `earlier` ones."""
    SELECTION.write(records, selection)
    _report_changes(earlier, selection, exclude)
    store.update(partial(_with_selection, selection=selection))


def resume(task: Task, progress: Progress) -> None:
    """Let the schedule begin or go on with a task, on this machine. Snapshots in another repository do not count."""
    repository = task.repository
    repository.provide_image(progress)
    task.status.update(lambda status: _on_server(_resumed(status, repository.description), repository.server))


def hand_over(old: Project, new: Project) -> None:
    """Let the cluster that replaces another one go on with this machine's mounts and folder for backups."""
    if selection := SELECTION.read(old):
        SELECTION.write(new, selection)


def continue_from(project: Project, restored: Manifest, ended: float) -> None:
    """Let the first snapshot of a restored application notice a mount that was emptied since the restored snapshot."""
    if selection := SELECTION.read(project):
        of_snapshot = emptied.of_manifest(restored, math.ceil(ended))
        contents = tuple(mount for mount in of_snapshot if emptied.successor(mount, selection.manifest.mounts))
        StatusStore.of(project).update(lambda status: status if status.taken_at else replace(status, contents=contents))


def expect(store: StatusStore, restored: Manifest, ended: float) -> None:
    """Let the first snapshot of a restored machine notice the mounts that lack the files of the lost one."""
    contents = emptied.of_manifest(restored, math.ceil(ended))
    store.update(lambda status: status if status.taken_at else replace(status, contents=contents))


def stop(project: Project) -> None:
    """Remove the timer's container, and that of a running job."""
    docker = Docker()
    for name in (timer.container_name, jobs.container_name):
        file_workers.stop(docker, name(project.spec.name))


def turn_off(project: Project) -> None:
    """Stop backing up the files. The snapshots stay."""
    stop(project)
    SELECTION.remove(project)
    file_workers.remove_volume(Docker(), jobs.cache_volume(project.spec.name))


def _with_selection(status: Status, selection: Selection) -> Status:
    """Return the status without the mounts that the operator has removed or excluded. An emptied one stays.

    Before a machine's first snapshot, the contents are those of a lost machine, whose services may not be here yet.
    """
    chosen = selection.manifest.mounts
    is_own = status.snapshot or status.loss or any(contents.left_in for contents in status.contents)
    return replace(
        status,
        new_mounts=(),
        latest=None,
        selection=status.selection if not status.latest or status.latest.manifest.mounts == chosen else "",
        contents=tuple(contents for contents in status.contents if emptied.successor(contents, chosen) or not is_own),
    )


def _resumed(status: Status, destination: str) -> Status:
    def moved(contents: Sequence[emptied.Contents]) -> tuple[emptied.Contents, ...]:
        left = (replace(mount, left_in=mount.left_in or status.destination) for mount in contents)
        return tuple(replace(mount, left_in="") if mount.left_in == destination else mount for mount in left)

    # The first snapshot in the new place must notice a mount that was emptied since the last one in the former.
    anew = Status(
        destination=destination,
        images=status.images,
        contents=moved(status.contents),
        emptied=moved(status.emptied),
        kept=status.kept,
    )
    kept = status if status.destination == destination else anew
    if INCOMPLETE in kept.problems:
        # That problem was one of the former mounts. Without their digest, the next snapshot is due.
        kept = replace(with_problem(kept, INCOMPLETE, ""), selection="")
    return replace(kept, machine=platform.node(), resumed_at=time.time(), attempted_at=0)


def _on_server(status: Status, server: str) -> Status:
    """Return the status for a store on this server. The snapshots of the same path on another one do not count."""
    if status.server in {None, server}:
        return replace(status, server=server)
    return replace(status.without_snapshots(), server=server, loss="")


def _local_folder(project: Project, archive: Archive, earlier: Selection | None) -> str | None:
    """Return this machine's folder for backups. After a move, the files stay in that of the old cluster."""
    spec = project.spec
    if spec.hosts and earlier and earlier.repository:
        return earlier.repository
    if not spec.hosts or ssh.is_this_machine(spec.hosts.host(spec.host_of(Archive.name))):
        return archive.repository
    if Offsite.name not in spec.sidecars:
        raise HaopError("the backups are on another host, so the files of this machine need [offsite] in haop.toml")
    return None


def _report_changes(earlier: Selection | None, selection: Selection, exclude: Sequence[str]) -> None:
    names = [mount.name for mount in selection.manifest.mounts]
    for entry in unused_entries(exclude, selection.excludable):
        _LOG.warning("exclude under [backup] has %s, which names no mount; there are: %s", entry, ", ".join(names))
    if not earlier:
        return
    if added := [mount.name for mount in selection.manifest.mounts if not earlier.includes(mount.location)]:
        _LOG.warning(
            "the backup of the files also covers %s; to leave one out: exclude under [backup]", ", ".join(added)
        )
    for name, why in selection.omitted.items():
        if name not in earlier.omitted and why != EXCLUDED:
            _LOG.warning("not backed up: %s (%s)", name, why)
