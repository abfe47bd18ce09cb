"""Records the outcome of each operation; over several hosts also in etcd, for the other operators."""

import json
import platform
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any

from haop.core.project import Event, Project
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.config.spec import Durability
from haop.model.lsn import Lsn
from haop.system.clock import SYSTEM_CLOCK, Clock

_RETENTION = timedelta(days=90)
_SHARED_EVENTS = 20  # the number of newest events to copy: etcd may have been down when they happened
# The first words of commands.
PROMOTING_COMMANDS = {"up", "switchover", "failover", "restart", "restore", "move", "upgrade"}
_SHARED_FIELDS = ("action", "outcome", "node", "duration_seconds", "detail")


class AuditOutcome:
    """The outcome and detail that an operation sets for its audit line."""

    status = "done"
    detail: str | None = None
    loss: str | None = None


def record(
    project: Project,
    action: str,
    detail: str,
    *,
    outcome: str = "done",
    node: str | None = None,
    clock: Clock = SYSTEM_CLOCK,
) -> None:
    """Write an audit line for one step of an operation, whose later steps may fail."""
    project.record(action, outcome, at=clock.now(), node=node, detail=detail)
    copy_to_etcd(project)


@contextmanager
def audited(
    project: Project, action: str, *, node: str | None = None, clock: Clock = SYSTEM_CLOCK
) -> Iterator[AuditOutcome]:
    """Record the action with its outcome and duration. A refused action changed nothing and is not recorded."""
    begun, outcome = clock.monotonic(), AuditOutcome()
    if action == "down" and project.spec.hosts:  # afterwards etcd is stopped and cannot store the event
        record(project, action, "etcd stops, too", outcome="begun", clock=clock)
    try:
        yield outcome
    except Refused:
        outcome.status = ""
        raise
    except HaopError as error:
        outcome.status, outcome.detail = "failed", error.message
        raise
    except KeyboardInterrupt:
        outcome.status = "interrupted"
        raise
    except OSError as error:
        outcome.status, outcome.detail = "failed", error.strerror
        raise
    except BaseException:  # without its message, which may contain anything
        outcome.status, outcome.detail = "failed", "bug in haop: see the traceback in the terminal"
        raise
    finally:
        if outcome.status:
            # If the disk is full, the operator must see the operation's own error.
            with suppress(OSError) if outcome.status != "done" else nullcontext():
                project.record(
                    action,
                    outcome.status,
                    at=clock.now(),
                    node=node,
                    duration_seconds=clock.monotonic() - begun,
                    detail=outcome.detail,
                    loss=outcome.loss,
                )
                copy_to_etcd(project)


def copy_to_etcd(project: Project) -> None:
    """Copy the newest events of the audit trail to etcd, if there is one and it answers."""
    if not project.spec.hosts:
        return
    from haop.clients.etcd import client  # noqa: PLC0415 - loads TLS, only for clusters over hosts

    documents = {
        f"{_timestamp(event.at)} {event.action} {event.outcome}": {
            "at": _timestamp(event.at),
            "actor": f"{event.actor}@{platform.node()}",
            **{name: getattr(event, name) for name in _SHARED_FIELDS},
            **({"loss": event.loss} if event.loss else {}),
        }
        for event in islice(project.newest_events(), _SHARED_EVENTS)
    }
    oldest = _timestamp(SYSTEM_CLOCK.now() - _RETENTION)
    with suppress(ConnectionFailed):
        client.append_journal(client.members(project.spec), project.tls, _etcd_prefix(project), documents, oldest)


def remote_events(project: Project) -> list[Event]:
    """Return the events in etcd that the project's audit trail lacks; none for a cluster on one machine.

    Raises:
        ConnectionFailed: no member of etcd answers.
    """
    if not project.spec.hosts:
        return []
    from haop.clients.etcd import client  # noqa: PLC0415 - see above

    keys = _etcd_prefix(project), f"/haop/{project.spec.name}/history"
    documents, histories = client.read_journal(client.members(project.spec), project.tls, *keys)
    local = [*project.events()]
    known = {(event.at, event.action, event.outcome) for event in local}
    remote = [event for event in _parse_events(documents) if (event.at, event.action, event.outcome) not in known]
    history, sync = json.loads(histories[0]) if histories else [], project.spec.durability is Durability.SYNC
    return [*remote, *promotion_events(history, [*local, *remote], sync=sync)]


def promotion_events(
    history: Sequence[Sequence[Any]], commands: Iterable[Event], *, sync: bool = False
) -> Iterator[Event]:
    """Yield an event for each promotion in Patroni's timeline history.

    A promotion counts as a failover, unless a command asked for it or the primary stayed the same.

    Args:
        history: for each finished timeline its number, switchpoint and reason; if Patroni saw the switch, also the
            time and the new primary (its documentation, "Cluster status endpoints").
        commands: the events of the operators' commands.
        sync: whether Patroni promotes only a standby that commits waited for.
    """
    command_periods = [
        (event.at - timedelta(seconds=event.duration_seconds or 0), event.at)
        for event in commands
        if event.action.partition(" ")[0] in PROMOTING_COMMANDS
    ]
    previous_primary = None
    for timeline, position, _, *promotion in history:
        when, node = (*promotion, None, None)[:2]
        if when:
            at = datetime.fromisoformat(when).astimezone(UTC)
            is_failover = node != previous_primary and not any(begin <= at <= end for begin, end in command_periods)
            loss = (
                f"nothing; commits waited for {node}" if sync else f"possibly the last commits: none waited for {node}"
            )
            yield Event(
                at=at,
                actor="patroni",
                action="failover" if is_failover else "promotion",
                outcome="done",
                node=node,
                detail=f"timeline {timeline} ended at {Lsn(position)}",
                loss=loss if is_failover else None,
            )
        previous_primary = node


def _parse_events(documents: Iterable[bytes]) -> Iterator[Event]:
    for document in documents:
        with suppress(ValueError, TypeError, KeyError):  # not an event of haop
            values = json.loads(document)
            at = datetime.fromisoformat(values["at"]).astimezone(UTC)
            shared = {name: values[name] for name in _SHARED_FIELDS}
            yield Event(at=at, actor=values["actor"], loss=values.get("loss"), **shared)


def _etcd_prefix(project: Project) -> str:
    """Return the prefix of the audit events' keys in etcd.

    It is not below Patroni's prefix, because every Patroni holds those keys in memory.
    """
    return f"/haop-events/{project.spec.name}/"


def _timestamp(at: datetime) -> str:
    return at.astimezone(UTC).isoformat(timespec="milliseconds")
