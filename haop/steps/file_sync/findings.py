"""The findings of `haop status` and `haop promote` about the file sync, on either machine. Pure."""

from collections.abc import Iterator, Sequence
from shlex import quote

from haop.core.state.records.pairing import Pairing, Stage
from haop.model.application_report import FilesReport, FileSyncStatus, Obstacle
from haop.model.finding import Finding, Severity, advice
from haop.model.hint import Hint
from haop.model.text import abridged_list, elapsed_seconds, printable
from haop.steps.file_sync.synced_mounts import KEPT_DAYS

OLD_SECONDS = 120  # four syncs
_LONG_SYNC_SECONDS = 600  # the same limit while a sync advances, as after a large upload


def is_outdated(status: FileSyncStatus, now: float) -> bool:
    """Return whether the last complete sync is too long ago. A first sync may take as long as it advances."""
    is_advancing = not status.obstacle and now - status.advanced_at < OLD_SECONDS
    if status.copied_at is None:
        return now - status.since > OLD_SECONDS and not is_advancing
    return now - status.copied_at > (_LONG_SYNC_SECONDS if is_advancing else OLD_SECONDS)


def outdated_finding(paired: Pairing, report: FilesReport) -> Finding:
    """Return the finding that the follower's files are outdated or incomplete."""
    status, follower = report.state, _follower_name(paired)
    if (age := status.age_seconds(report.at)) is None:
        message = f"{follower} has no complete copy of the application's files"
    else:
        message = f"the application's files on {follower} are {elapsed_seconds(age)} old"
    if status.problem:
        message += f": {printable(status.problem)}"
    return Finding(code="files-old", severity=Severity.WARNING, message=message, hint=_outdated_hint(paired, report))


def problems(paired: Pairing, report: FilesReport) -> Iterator[Finding]:
    """Yield the findings that raise an alert, and fail `haop drill follower`."""
    status, follower = report.state, _follower_name(paired)
    if is_outdated(status, report.at):
        yield outdated_finding(paired, report)
    elif busy := [path for path, since in status.busy.items() if report.at - since > _LONG_SYNC_SECONDS]:
        hint = Hint(
            "write a copy beside such a file regularly, with sqlite3's .backup, for use after a promotion; "
            "list the file itself under exclude in [follow], delete it on the follower, then: haop up",
            "up",
        )
        yield Finding(code="files-old", severity=Severity.WARNING, message=_busy_message(busy, follower), hint=hint)
    if status.held:
        rescues = (
            f"{each.files} of {printable(each.place)}: "
            f"docker cp {quote(printable(f'{report.container}:{each.path}/.'))} ~/rescued-{each.at:.0f}-{number}"
            for number, each in enumerate(status.held, 1)
        )
        yield Finding(
            code="files-deletion-held",
            severity=Severity.WARNING,
            message=_held_message(status, follower),
            hint="if all of that was intended: haop acknowledge; otherwise "
            f"get the files on {follower}, and put them back on the source; {'; '.join(rescues)}",
        )


def promotion_warnings(status: FileSyncStatus) -> Iterator[str]:
    """Yield a promotion's warnings about the files of this machine that differ from the source's."""
    if status.edited:
        yield _edited_message(status, "this machine")
    if status.held:
        yield f"{_held_message(status, 'this machine')}; the application will have those files again"
    if emptied := _emptied_message(status, "this machine"):
        yield emptied
    if status.busy:
        yield _busy_message([*status.busy], "this machine")


def notes(paired: Pairing, report: FilesReport) -> Iterator[Finding]:
    """Yield the notes about files that the follower keeps on purpose, although the source lacks them."""
    status, follower = report.state, _follower_name(paired)
    if status.edited:
        hint = (
            "if the source lacks one that the application needs, copy it there; "
            f"to get the source's version, delete the file on {follower}"
        )
        yield advice(code="files-edited", message=_edited_message(status, follower), hint=hint)
    if emptied := _emptied_message(status, follower):
        hint = (
            "check the source's mounts; "
            f"if that is intended, delete the files on {follower}, or list the mount under exclude in [follow]"
        )
        yield advice(code="files-emptied", message=emptied, hint=hint)
    if status.cleared:
        message = (
            f"most files of {abridged_list(status.cleared, len(status.cleared))} were deleted; "
            f"{follower} keeps them for "
            f"{KEPT_DAYS} days in {printable(report.container)}:/store/kept"
        )
        yield Finding(code="files-cleared", severity=Severity.INFO, message=message)
    if status.set_aside:
        container, folder = printable(report.container), printable(status.set_aside[0])
        yield advice(
            code="files-set-aside",
            message=f"files that only {follower} had were set aside in "
            f"{abridged_list(status.set_aside, len(status.set_aside))}",
            hint=f"on {follower}, get a folder with: docker cp {quote(f'{container}:{folder}')} ~/ ; "
            f"then delete it: docker exec {quote(container)} rm -r {quote(folder)}",
        )


def _edited_message(status: FileSyncStatus, machine: str) -> str:
    return (
        f"files that were changed or added on {machine} are kept: {abridged_list(status.edited, status.edited_count)}"
    )


def _emptied_message(status: FileSyncStatus, machine: str) -> str | None:
    names = [name for name in status.emptied if name not in {each.place for each in status.held}]
    mounts = abridged_list(names, len(names))
    return f"{machine} keeps the files of mounts that are empty or missing on the source: {mounts}" if mounts else None


def _held_message(status: FileSyncStatus, machine: str) -> str:
    """Return the message about held deletions.

    It has no numbers, because each change of the text sends the alert again.
    """
    mounts = ", ".join(printable(each.place) for each in status.held)
    return f"most files of {mounts} are gone on the source, and {machine} still has them"


def _busy_message(paths: Sequence[str], machine: str) -> str:
    return f"{machine} has no exact copy of SQLite files that change too fast: {abridged_list(paths, len(paths))}"


def _outdated_hint(paired: Pairing, report: FilesReport) -> str:
    """Return the hint for outdated files, according to what blocks the sync.

    The texts name both machines, because an alert is read on neither.
    """
    follower = _follower_name(paired)
    source = paired.peer if paired.stage is Stage.FOLLOWER else "the source"
    log = f"docker logs {quote(printable(report.container))}"
    exclude = Hint("list it under exclude in [follow], then: haop up", "up")
    match report.state.obstacle:
        case Obstacle.SOURCE:
            return Hint(
                f"on {source}, with the same version of haop: haop up; if that does not help, on {follower}: "
                "haop follow --files",
                "up",
            )
        case Obstacle.DISK:
            kept = f"docker exec {quote(printable(report.container))} du -h -d 1 /store/kept"
            room = f"make room on the disk of {follower}; deleted files take some, too: {kept}"
            return f"{room}; to go without a folder or volume, " + exclude
        case Obstacle.APPLICATION:
            return f"stop the application's containers on {follower}: docker compose stop SERVICE"
        case Obstacle.OTHER:
            return f"see the cause on {follower}: {log}; to go without a file that cannot be copied, " + exclude
    if report.at - report.state.advanced_at < OLD_SECONDS:
        return "the copy is running: wait for it; to go without a large folder or volume, " + exclude
    return Hint(f"start the copy on {follower}: haop up; if that does not help: haop follow --files; see: {log}", "up")


def _follower_name(paired: Pairing) -> str:
    return "this follower" if paired.stage is Stage.FOLLOWER else f"the follower {paired.peer}"
