"""Is the snapshot of the files incomplete, or is an earlier one fuller?"""

import math
import shlex
from collections.abc import Iterable, Iterator
from contextlib import closing
from datetime import UTC, datetime

from haop.backup.config import archive_with_files
from haop.backup.files import deleted, emptied
from haop.backup.files.choice import DAMAGED, Choice, moment
from haop.backup.files.emptied import Contents
from haop.backup.files.feature import task_of
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.protocol import REPAIRED
from haop.backup.recovery import Recovery
from haop.clients.docker import volumes
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster
from haop.model.hint import Hint
from haop.model.service import State
from haop.model.text import abridged_list
from haop.restore.outcome import Kind, Remark, Verdict
from haop.system.progress import Progress

_FEW_FILES = 10
_FEW_COMMANDS = 5


def file_command(path: str, at: float) -> str:
    """Return the command that restores a path from the last snapshot that was complete at a time."""
    time = datetime.fromtimestamp(math.ceil(at), UTC).astimezone().isoformat()
    return Hint(f"haop restore file {shlex.quote(path)} --to-time {time}", "restore")


def problems_of(manifest: Manifest, mount: Mount, only: str) -> list[str]:
    """Return the snapshot's problems, without those that name another mount, or another path than `only`.

    A stored problem is a sentence, so one that names nothing known counts.
    """
    wanted = f"{mount.path}/{only}".rstrip("/")
    inside = [each for each in manifest.mounts if f"{each.path}/".startswith(f"{wanted}/")]
    own = {mount, manifest.mount_of(wanted), *inside}
    others = {*manifest.mounts} - own

    def is_elsewhere(problem: str) -> bool:
        if any(f"{each.path}/" in problem for each in manifest.mounts):  # a file that restic could not read
            return wanted not in problem
        return any(problem.startswith((f"{each.name} ", f"{each.location} ")) for each in others)

    return [each for each in manifest.problems if not is_elsewhere(each)]


def last_full(chosen: Choice, manifest: Manifest, problem: str) -> float | None:
    """Return the time of the last snapshot that had a mount's files, if the problem is that the mount was emptied."""
    if not problem.endswith(emptied.LOSS_ENDINGS):
        return None
    recorded = (at for name, at in manifest.full_at.items() if problem.startswith(f"{name} had "))
    return next(recorded, chosen.fuller.ended if chosen.fuller else None)


def of_path(chosen: Choice, manifest: Manifest, problems: list[str], path: str) -> Iterator[Remark]:
    """Report these problems of a snapshot, with the command for the `path` of an earlier one that is fuller."""
    if REPAIRED in chosen.snapshot.tags:
        yield Remark(Verdict.UNKNOWN, DAMAGED)
    for problem in problems:
        at = last_full(chosen, manifest, problem)
        hint = "get the earlier files: " + file_command(path, at) if at else None
        yield Remark(Verdict.MISSING, f"the snapshot is not complete: {problem}", hint)


def of_whole(chosen: Choice, manifest: Manifest) -> Iterator[Remark]:
    """Report the problems of a snapshot that is restored as a whole."""
    yield from of_path(chosen, manifest, [], "")
    for problem in manifest.problems:
        name = next((each.name for each in manifest.mounts if problem.startswith(f"{each.name} ")), "PATH")
        yield from of_path(chosen, manifest, [problem], name)
    # An application that has lost its volume may write so many files at its start that the mount is not "emptied".
    files, fuller = chosen.snapshot.files, chosen.fuller
    if fuller and not manifest.problems and fuller.files - files > max(files, _FEW_FILES):
        message = f"this snapshot has {files:,} files, and that of {moment(fuller.began)} had {fuller.files:,}"
        hint = "unless they were deleted on purpose, get each folder or volume: " + file_command("PATH", fuller.ended)
        yield Remark(Verdict.UNKNOWN, message, hint)


def of_uploads(cluster: Cluster, recovery: Recovery, kind: Kind) -> Iterator[Remark]:
    """Offer the application's files, if they were emptied, or may have gone together with the database's data."""
    if not archive_with_files(cluster.project.spec.sidecars):
        return
    status = task.status.read() if (task := task_of(cluster)) else None
    lacking = emptied.still_lacking(status.emptied, status.contents) if status else []
    at = _last_commit(recovery)
    for each in lacking:
        hint = "get the files: " + file_command(each.name, each.at) if each.at else "haop status"
        message = f"{each.loss}, and this restore brings back only the database{_later_uploads(each.at, at)}"
        yield Remark(Verdict.MISSING, message, hint)
    if lacking:
        return
    if not (kind is Kind.FROM_BACKUP or _has_lost_data(cluster)):
        yield from of_earlier_rows(cluster, recovery)
        return
    if task and status and (lost := [*_lost_volumes(task.latest(status).manifest, status.contents, at)]):
        yield from lost
        return
    mounts = [(each.name, each.at) for each in status.contents if each.is_data and each.at] if status else []
    first, *others = (file_command(name, time) for name, time in mounts or [("PATH", at)])
    hint = "if they are lost too: " + first + "".join(f"; {each}" for each in others)
    yield Remark(Verdict.NOTE, "only the database is restored, and not the application's files", hint)


def of_earlier_rows(cluster: Cluster, recovery: Recovery) -> Iterator[Remark]:
    """Say that rows which return may refer to uploads that were deleted since."""
    if recovery.choice.open_ended or not (task := task_of(cluster)):
        return
    if names := [each.name for each in task.selection.manifest.mounts if each.is_data]:
        commands = "; ".join(file_command(name, _last_commit(recovery)) for name in names)
        message = "the application's files stay as they are, so rows that return may refer to files that are gone"
        yield Remark(Verdict.NOTE, message, "to get the files of then beside them: " + commands)


def of_deleted_uploads(
    cluster: Cluster, recovery: Recovery, first: datetime, last: datetime, progress: Progress
) -> Iterator[Remark]:
    """Offer the uploads that may have gone with the commits between two times, whose rows return."""
    task = task_of(cluster)
    if not (task and (gone := deleted.find(task, first.timestamp(), last.timestamp(), progress))):
        yield from of_earlier_rows(cluster, recovery)  # an upload may be younger than the last snapshot
        return
    names = abridged_list(gone.paths, len(gone.paths))
    message = f"the rows may refer to files that were deleted at about the same time: {gone.files:,} ({names})"
    is_few = len(gone.paths) <= _FEW_COMMANDS and all(path.isprintable() for path in gone.paths)
    commands = [file_command(path, gone.snapshot.ended) for path in (gone.paths if is_few else gone.mounts)]
    purpose = "to bring them back" if is_few else "to get the files of then beside the present ones"
    yield Remark(Verdict.UNKNOWN, message, Hint(f"{purpose}: {'; '.join(commands)}", includes=commands))


def _later_uploads(full_at: float, last_commit: float) -> str:
    """Return a clause about the uploads that restored rows may refer to, and that the last full snapshot lacks."""
    if not full_at or last_commit <= full_at:
        return ""
    return f"; uploads from {moment(full_at)} to {moment(last_commit)} are in no snapshot, but their rows return"


def _lost_volumes(manifest: Manifest, contents: Iterable[Contents], last_commit: float) -> Iterator[Remark]:
    """Report the volumes of uploads that are not those which the last snapshot has read."""
    places = {each.name: each.location for each in manifest.mounts if not each.location.startswith("/")}
    for each in (each for each in contents if each.is_data and each.files and each.at and each.name in places):
        with closing(Docker().client) as client:
            created = volumes.created_at(client, places[each.name])
        subject = f"the volume {each.name}, which had {each.amount},"
        command, later = file_command(each.name, each.at), _later_uploads(each.at, last_commit)
        if created is None:
            message = f"{subject} is gone, and this restore brings back only the database{later}"
            yield Remark(Verdict.MISSING, message, "before you start the application, get the files: " + command)
        elif created > each.at:
            message = f"{subject} was created again, and may lack them{later}"
            yield Remark(Verdict.UNKNOWN, message, "stop the application, and get the files: " + command)


def _last_commit(recovery: Recovery) -> float:
    return (recovery.choice.commit or recovery.choice.backup.ended).timestamp()


def _has_lost_data(cluster: Cluster) -> bool:
    found = cluster.runtime.state(cluster.project.spec.nodes[0].name)
    return bool(found.other_data or found.state is State.ABSENT)
