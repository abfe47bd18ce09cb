"""What `haop status` and `haop promote` say of the copy of the application's files, on either machine. Pure.

A note has its advice in the message: with a hint it would change the exit code of `haop status --strict`.
"""

from collections.abc import Iterator, Sequence
from shlex import quote

from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.text import elapsed_seconds, one_line, shortened
from haop.project.copied_files import CopiedFiles, FilesReport, Obstacle
from haop.project.relation import Relation, Stage

OLD_SECONDS = 120  # four rounds
_LONG_ROUND_SECONDS = 600  # the same limit while a round advances, as after a large upload
_MOST_NAMES = 5


def is_old(state: CopiedFiles, now: float) -> bool:
    """A first copy may take as long as it advances."""
    is_advancing = not state.obstacle and now - state.advanced_at < OLD_SECONDS
    if state.copied_at is None:
        return now - state.since > OLD_SECONDS and not is_advancing
    return now - state.copied_at > (_LONG_ROUND_SECONDS if is_advancing else OLD_SECONDS)


def too_old(own: Relation, report: FilesReport) -> Finding:
    state, follower = report.state, _follower(own)
    if (age := state.age_seconds(report.at)) is None:
        message = f"{follower} has no complete copy of the application's files"
    else:
        message = f"the application's files on {follower} are {elapsed_seconds(age)} old"
    if state.problem:
        message += f": {_printable(state.problem)}"
    return Finding(code="files-old", severity=Severity.WARNING, message=message, hint=_way_out(own, report))


def notes(own: Relation, report: FilesReport) -> Iterator[Finding]:
    """Where the follower's files differ from the source's on purpose."""
    state, follower = report.state, _follower(own)
    if state.edited:
        advice = (
            "if the source lacks one that the application needs, copy it there; "
            f"to get the source's version, delete the file on {follower}; or list it under exclude in [follow]"
        )
        yield Finding(code="files-edited", severity=Severity.INFO, message=f"{edited(state, follower)}; {advice}")
    if state.emptied:
        message = (
            f"{follower} keeps the files of places that are empty or missing on the source: "
            f"{_listed(state.emptied, len(state.emptied))}; check the source's mounts; "
            f"if that is intended, delete the files on {follower}, or list the place under exclude in [follow]"
        )
        yield Finding(code="files-emptied", severity=Severity.INFO, message=message)
    if state.set_aside:
        container, folder = _printable(report.container), _printable(state.set_aside[0])
        message = (
            f"files that only {follower} had were set aside in {_listed(state.set_aside, len(state.set_aside))}; "
            f"on {follower}, get a folder with: docker cp {quote(f'{container}:{folder}')} ~/ ; "
            f"then delete it: docker exec {quote(container)} rm -r {quote(folder)}"
        )
        yield Finding(code="files-set-aside", severity=Severity.INFO, message=message)


def edited(state: CopiedFiles, machine: str) -> str:
    return f"files that were changed or added on {machine} are kept: {_listed(state.edited, state.edited_count)}"


def _way_out(own: Relation, report: FilesReport) -> str:
    """The texts name both machines, because an alert is read on neither."""
    follower = _follower(own)
    source = own.peer if own.stage is Stage.FOLLOWER else "the source"
    log = f"docker logs {quote(_printable(report.container))}"
    exclude = Hint("list it under exclude in [follow], then: haop up", "up")
    match report.state.obstacle:
        case Obstacle.SOURCE:
            return Hint(
                f"on {source}, with the same version of haop: haop up; if that does not help, on {follower}: "
                "haop follow --files",
                "up",
            )
        case Obstacle.DISK:
            kept = f"docker exec {quote(_printable(report.container))} du -h -d 1 /store/kept"
            room = f"make room on the disk of {follower}; deleted files take some, too: {kept}"
            return f"{room}; to go without a folder or volume, " + exclude
        case Obstacle.APPLICATION:
            return f"stop the application's containers on {follower}: docker compose stop SERVICE"
        case Obstacle.OTHER:
            return f"see the cause on {follower}: {log}; to go without a file that cannot be copied, " + exclude
    if report.at - report.state.advanced_at < OLD_SECONDS:
        return "the copy is running: wait for it; to go without a large folder or volume, " + exclude
    return Hint(f"start the copy on {follower}: haop up; if that does not help: haop follow --files; see: {log}", "up")


def _follower(own: Relation) -> str:
    return "this follower" if own.stage is Stage.FOLLOWER else f"the follower {own.peer}"


def _listed(names: Sequence[str], count: int) -> str:
    shown = names[:_MOST_NAMES]
    text = ", ".join(map(_printable, shown))
    return f"{text} and {count - len(shown)} more" if count > len(shown) else text


def _printable(text: str) -> str:
    """The application's users choose the names of files, which need not even be UTF-8."""
    return one_line(shortened(text.encode(errors="backslashreplace").decode()))
