"""The findings about the backup of the application's files. Pure."""

import shlex
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime

from haop.backup.files.choice import moment
from haop.backup.files.emptied import Contents
from haop.backup.files.mounts import new_mounts_hint
from haop.backup.files.records import Status
from haop.backup.files.retention import DAY
from haop.backup.files.task import INCOMPLETE, PRUNE, SNAPSHOT, TEST
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.text import elapsed_seconds

_GRACE_SECONDS = 900
_PROBLEMS = {
    SNAPSHOT: ("the application's files were not backed up", "haop backup"),
    INCOMPLETE: ("the newest snapshot of the application's files is not complete", "haop backup"),
    PRUNE: ("expired snapshots of the application's files were not removed", "haop backup prune"),
    TEST: ("the snapshots of the application's files were not tested", "haop backup verify"),
}


def assess(status: Status, interval: float, now: float, *, is_local: bool) -> Iterator[Finding]:
    """Yield the findings. `is_local`: this machine takes the snapshots."""
    where = "" if is_local else f"on {status.machine or 'the machine of the application'}: "
    for job, (consequence, command) in _PROBLEMS.items():
        if problem := status.problems.get(job):
            yield Finding(
                code="file-backup-failed",
                severity=Severity.WARNING,
                message=f"{consequence}: {problem}",
                hint=Hint(
                    f"correct that; or if a mount has changed on purpose, {where or 'run: '}haop up; then: {command}",
                    "up",
                )
                if job in {SNAPSHOT, INCOMPLETE}
                else f"haop will try again by itself; to try at once, {where or 'run: '}{command}",
            )
    for each in {each.name: each for each in sorted(status.emptied, key=lambda each: each.files)}.values():
        yield Finding(
            code="file-backup-failed",
            severity=Severity.WARNING,
            message=f"{each.loss}; only {each.left_in} has a snapshot with its files, so do not delete that"
            if each.left_in
            else f"{each.loss}; haop keeps the last snapshot with its files",
            hint=emptied_hint(each, where),
        )
    if now - max(status.taken_at, status.resumed_at) > 2 * interval + _GRACE_SECONDS:
        age = f"for {elapsed_seconds(now - status.taken_at)}" if status.taken_at else "yet"
        yield Finding(
            code="file-backup-old",
            severity=Severity.WARNING,
            message=f"the application's files have not been backed up {age}",
            hint=Hint(f"{where}haop up; then: haop backup", "up"),
        )
    elif status.names_loss and not status.emptied:  # until the snapshot that `haop acknowledge` has made due
        yield Finding(
            code="file-backup-old",
            severity=Severity.INFO,
            message="the newest snapshot of the application's files was taken while a mount was emptied",
            hint=f"{where}haop backup",
        )
    if status.damage:
        yield Finding(
            code="file-backup-damaged",
            severity=Severity.ERROR,
            message=damage(status),
            hint=damage_hint(status, where),
        )
    if status.loss and now - status.lost_at < 7 * DAY:
        yield Finding(code="file-backup-anew", severity=Severity.INFO, message=loss(status))
    if status.new_mounts:
        yield Finding(
            code="file-backup-new-mount",
            severity=Severity.WARNING,
            message=f"the application has new mounts, which are not backed up: {', '.join(status.new_mounts)}",
            hint=new_mounts_hint(where or "run: "),
        )


def of_unsaved(unsaved: Mapping[str, str]) -> Iterator[Finding]:
    """Yield the finding about the mounts that haop cannot save, and that the owner has not excluded."""
    if unsaved:
        yield Finding(
            code="file-backup-unsaved",
            severity=Severity.INFO,
            message=f"haop cannot back up {', '.join(f'{name} ({why})' for name, why in unsaved.items())}",
            hint=Hint(
                "move those files, or add their names to exclude under [backup] in haop.toml; then: haop up", "up"
            ),
        )


def damage(status: Status) -> str:
    """Return the message about damaged snapshots."""
    return f"the snapshots of the application's files are damaged: {status.damage}"


def damage_hint(status: Status, where: str = "") -> str:
    """Return how to get a whole snapshot again. `where` precedes the command."""
    if status.refuses_deletion:
        return "a store that refuses deletions needs a new prefix; see: haop explain file-backup-damaged"
    return f"store the files again, {where or 'with: '}haop backup --full"


def loss(status: Status) -> str:
    """Return the message about lost snapshots. Its text does not change with time, because each new text is sent."""
    return (
        f"at {datetime.fromtimestamp(status.lost_at, UTC):%F %T} UTC {status.loss}, so earlier snapshots of the "
        "application's files may be lost; all files are stored again, in a new repository if the old one is not whole"
    )


def emptied_hint(lost: Contents, where: str = "") -> Hint:
    """Return how to get the files of an emptied mount, and how to end the warning. `where` precedes the command."""
    time = f'"{moment(lost.at)}"' if lost.at else "TIME"
    return Hint(
        f"to get the files, in the application's folder {where or 'run: '}haop restore "
        f"file {shlex.quote(lost.name)} --to-time {time}; once they are back in place, or if you do not need them: "
        "haop acknowledge",
        "restore",
    )
