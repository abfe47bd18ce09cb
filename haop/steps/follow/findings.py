"""What `haop status` says of the other machine, on either of the two. Pure.

The findings name no node, so that they block no switchover.
"""

import shlex
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path

from haop.clients.postgres.observe import parse_timeline_history
from haop.core.project.planned_work import NODES_STOPPED, STACK_STOPPED
from haop.core.state.records.pairing import SILENT_SECONDS, Contact, Pairing, Position, Report, Stage
from haop.model.application_report import FileSyncStatus
from haop.model.finding import Finding, Severity, advice, not_examined
from haop.model.health import LAGGING_BYTES, LAGGING_SECONDS
from haop.model.hint import Hint, only_up
from haop.model.lsn import Lsn
from haop.model.server import format_version
from haop.model.status import history_includes
from haop.model.text import elapsed_seconds, size
from haop.steps.file_sync import findings as file_sync_findings

ACCEPT_LOSS = "haop promote --accept-loss"
_REPORTS_SECONDS = 6  # the two positions are seconds apart, and a switch of the WAL segment adds 16 MB
_OTHER_DATABASE = "the source has another database, as after a loss of its volumes, or haop upgrade --by-dump"


def findings(paired: Pairing, contact: Contact | None, now: float, first_node: str) -> Iterator[Finding]:
    """Yield the findings about the pairing on a source or a follower, from the given records.

    `unfinished.py` reports an incomplete promotion, hand-over or demotion.
    """
    follows = paired.stage is Stage.FOLLOWER
    if paired.is_ended and follows:
        last_commit = describe_last_commit(contact.last_commit if contact else None)
        message = f"this cluster no longer follows {paired.peer}; {last_commit}"
        hint = f"to follow again: {follow_command(paired)}; to delete its data: haop down --volumes"
        yield Finding(code="follower-ended", severity=Severity.WARNING, message=message, hint=hint)
    elif paired.is_ended or not (follows or paired.stage is Stage.SOURCE):
        return
    elif not contact or abs(now - contact.at) > SILENT_SECONDS:
        yield not_examined(paired.peer, "the service link does not report; see: haop logs --node link")
    elif contact.is_silent:
        yield _silent_source(paired, contact) if follows else _silent_follower(paired, contact)
    elif contact.theirs:
        source, follower = (contact.theirs, contact.own) if follows else (contact.own, contact.theirs)
        yield from _replication_findings(paired, contact, source, follower, first_node)
        if files := contact.files(now):
            yield from file_sync_findings.problems(paired, files)
            yield from file_sync_findings.notes(paired, files)
            if not follows and follower.services and follower.services.stale:
                yield _stale_follower(paired, follower.services.stale)


def outdated(paired: Pairing, changes: Sequence[str]) -> Finding:
    """Return the finding that the follower has not applied the source's changed settings or passwords."""
    return Finding(
        code="follower-outdated",
        severity=Severity.WARNING,
        message=f"{paired.peer} has changed settings or passwords: {', '.join(changes)}",
        hint=only_up("take them over"),
    )


def damaged_base(paired: Pairing, record: Path, names: Sequence[str]) -> Finding:
    """Return the finding that the follower cannot tell the source's changes from its own."""
    return Finding(
        code="record-damaged",
        severity=Severity.WARNING,
        message=f"the record {record} is damaged, so this follower takes over no settings; these differ from "
        f"{paired.peer}'s: {', '.join(names)}",
        hint=Hint(
            "copy those that should be the same into haop.toml or .env here; then: haop up; if others remain: "
            f"rm {shlex.quote(str(record))}",
            "up",
        ),
    )


def why_clone_needed(source: Position, follower: Position) -> str | None:
    """Return why the follower needs a new clone; None if nothing says so."""
    if source.system != follower.system:
        is_upgraded = source.version // 10000 > follower.version // 10000
        return "the source has other data since an upgrade" if is_upgraded else _OTHER_DATABASE
    if follower.is_streaming and follower.timeline == source.timeline:
        return None
    end = Lsn(max(source.lsn, follower.lsn))  # the two positions were not read at the same moment
    if not history_includes(
        Lsn(follower.lsn), follower.timeline, source.timeline, end, parse_timeline_history(source.history)
    ):
        return "it has commits that the source does not have, as after a restore or a failover"
    return "it has fallen so far behind that the source has removed WAL" if follower.lsn < source.oldest_wal else None


def follow_command(paired: Pairing) -> str:
    """Return the `haop follow` command to suggest, with a placeholder URL if none is recorded."""
    return "haop follow" if paired.url else f"haop follow ssh://USER@{paired.peer}/FOLDER"


def describe_last_commit(at: float | None) -> str:
    """Describe the time of the follower's last commit."""
    if at:
        return f"the last commit here is of {format_utc(at)}"
    return "it has replayed no commit since it was cloned"


def describe_last_sync(status: FileSyncStatus | None) -> str:
    """Describe the time of the last complete sync, by the source's clock like the last commit."""
    if status and status.copied_at is not None:
        return f"the application's files here are of {format_utc(status.source_time)}"
    return "there is no complete copy of the application's files here"


def format_utc(at: float) -> str:
    """Format seconds since 1970 as a time in UTC."""
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M:%S} UTC"


def _stale_follower(paired: Pairing, services: Sequence[str]) -> Finding:
    """Return the source's finding that the follower lacks images.

    It is a note, so that no deployment's script fails for it. The follower raises the alert.
    """
    message = f"the follower {paired.peer} lacks the image that runs here for {', '.join(services)}"
    return advice(code="follower-images-stale", message=message, hint="if that lasts, see there: haop status")


def _silence(paired: Pairing, contact: Contact) -> str:
    why = f" ({contact.problem})" if contact.problem else ""
    return f"{paired.peer} has not answered for {elapsed_seconds(contact.at - contact.seen_at)}{why}"


def _silent_source(paired: Pairing, contact: Contact) -> Finding:
    files = f"; {describe_last_sync(contact.own.files.state)}" if contact.own.files else ""
    return Finding(
        code="source-silent",
        severity=Severity.ERROR,
        message=f"{_silence(paired, contact)}; {describe_last_commit(contact.last_commit)}{files}",
        hint=f"if your application still works, check the network; if {paired.peer} is lost, make sure that it is off; "
        f"then on the follower, in its folder: {ACCEPT_LOSS}",
    )


def _silent_follower(paired: Pairing, contact: Contact) -> Finding:
    is_unfenced = paired.awaits_divergence and not (contact.theirs and contact.theirs.term == paired.term)
    effect = "if it starts and cannot reach this machine, it takes writes, too"
    return Finding(
        code="follower-silent",
        severity=Severity.WARNING,
        message=f"{_silence(paired, contact)}; {effect if is_unfenced else 'newer commits are only on this machine'}",
        hint=f"check {paired.peer} and the network; if it will not return: haop follow --stop",
    )


def _replication_findings(
    paired: Pairing, contact: Contact, source: Report, follower: Report, first_node: str
) -> Iterator[Finding]:
    follows = paired.stage is Stage.FOLLOWER
    name, there = ("this follower", "") if follows else (f"the follower {paired.peer}", f"on {paired.peer}: ")
    again = follow_command(paired) if follows else "haop follow"

    def broken(why: str, hint: str) -> Finding:
        message = f"{name} receives no commits: {why}"
        return Finding(code="follower-broken", severity=Severity.WARNING, message=message, hint=there + hint)

    is_lasting = contact.at - (contact.broken_at or contact.at) > SILENT_SECONDS  # longer than a switchover
    if follower.stage.claims_writes:
        if follower.term == source.term:
            hint = "stop the application; on the machine with the wrong data: haop down"
            message = f"{paired.peer} takes writes, too"
            yield Finding(code="two-primaries", severity=Severity.ERROR, message=message, hint=hint)
    elif follower.stage is not Stage.FOLLOWER:
        yield broken("it is fenced", "haop follow")
    elif not source.position:
        yield from _no_primary(paired, source) if follows else ()
    elif source.cloned:
        message = f"{name} is being cloned: {size(source.cloned[0])} of about {size(source.cloned[1])}"
        yield Finding(code="follower-broken", severity=Severity.WARNING, message=message, hint="wait for it")
    elif not follower.position:
        if is_lasting and not follows:
            yield broken("its server does not answer, or has older passwords", only_up())
    elif why := why_clone_needed(source.position, follower.position):
        is_same = source.position.system == follower.position.system
        rescue = f"if only the follower has your data: {ACCEPT_LOSS}; else " if why == _OTHER_DATABASE else ""
        clone = Hint(f"haop rebuild {first_node}", "rebuild") if is_same else again
        yield broken(why, f"{rescue}clone it again: " + clone)
    elif not follower.position.is_streaming:
        if is_lasting:
            yield broken("it is not streaming", Hint("haop up; see why: haop logs --level warning", "up"))
    elif (contact.lag_seconds or 0) > (
        _REPORTS_SECONDS if (contact.lag_bytes or 0) > LAGGING_BYTES else LAGGING_SECONDS
    ):
        yield Finding(
            code="follower-lagging",
            severity=Severity.WARNING,
            message=f"{name} is {size(contact.lag_bytes)} and {contact.lag_seconds or 0:.0f} s behind",
            hint=_lag_hint(source.position, follower.position, there + Hint(f"haop rebuild {first_node}", "rebuild")),
        )
    elif source.position.version != follower.position.version:
        message = (
            f"{name} has PostgreSQL {format_version(follower.position.version)}, "
            f"its source {format_version(source.position.version)}"
        )
        yield Finding(code="versions-differ", severity=Severity.INFO, message=message, hint=there + again)


def _lag_hint(source: Position, follower: Position, clone: str) -> str:
    if follower.lsn >= source.oldest_wal:
        return "look for a slow network or disk, or a long query on the follower"
    # It may have received that WAL. One that asks for it in vain also seems to stream, at each attempt.
    cause = "the source has removed WAL that the follower has not replayed"
    return f"{cause}; unless the lag shrinks, clone it again: " + clone


def _stopped(paired: Pairing, work: str) -> Finding:
    hint: str
    if work == STACK_STOPPED:
        why, hint = "with the application's stack", "start the stack there: docker compose up --detach"
    elif work == NODES_STOPPED:
        why, hint = "on purpose", Hint("start it there: haop up", "up")
    else:
        why, hint = f"by haop {work}", "wait for that command; see the state there: haop status"
    message = f"{paired.peer} answers, but its database was stopped {why}"
    return Finding(code="source-stopped", severity=Severity.WARNING, message=message, hint=hint)


def _no_primary(paired: Pairing, source: Report) -> Iterator[Finding]:
    if source.work and source.stage.claims_writes:
        yield _stopped(paired, source.work)
        return
    message = f"{paired.peer} has no primary"
    hint: str = Hint(f"repair it there: haop up; if that fails, here: {ACCEPT_LOSS}", "up")
    if source.stage is Stage.YIELDED:
        message, hint = f"{paired.peer} has stopped for a hand-over that is not complete", "complete it: haop promote"
    yield Finding(code="source-no-primary", severity=Severity.ERROR, message=message, hint=hint)
