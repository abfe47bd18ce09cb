"""The findings about logical slots. Pure. They name no node, so that they block no switchover."""

from collections.abc import Iterator, Mapping, Sequence

from haop.agent.slots import Server, next_record, standbys_to_wait_for
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint, only_up

_ANEW = "copy the consumer's data anew, with a new slot"


def losses(primary: Server) -> Iterator[Finding]:
    """Slots whose consumers have missed changes."""
    for name, what in next_record(primary).lost.items():
        yield _lost(
            f"the logical slot {name} {what}: its consumer may miss changes", f"{_ANEW}, then: haop acknowledge"
        )
    for name, slot in primary.slots.items():
        if not slot.valid:
            yield _lost(
                f"PostgreSQL has invalidated the logical slot {name}: its consumer was too far behind",
                f"SELECT pg_drop_replication_slot('{name}'); then {_ANEW}",
            )


def _lost(message: str, hint: str) -> Finding:
    return Finding(code="logical-slot-lost", severity=Severity.WARNING, message=message, hint=hint)


def disabled(subscriptions: Sequence[str], command: str) -> Iterator[Finding]:
    """Subscriptions whose tables a command has set back to an earlier time."""
    for name in subscriptions:
        yield Finding(
            code="subscription-disabled",
            severity=Severity.WARNING,
            message=f"the subscription {name} is disabled: since haop {command} its tables may lack changes that the "
            "publisher will not send again",
            hint="drop it, empty its tables, and create it again; or, to leave it disabled: haop acknowledge",
        )


def without_copy(primary: Server, standbys: Sequence[Server]) -> list[str]:
    """The slots that a promotion of one of these standbys would leave behind."""
    return [name for name in primary.valid_slots if not all(standby.has_copy(name) for standby in standbys)]


def left_behind(spec: ClusterSpec, primary: Server, standbys: Sequence[Server]) -> Iterator[Finding]:
    """The slots that would not follow a failover now."""
    for name in without_copy(primary, standbys):
        lacking = " or ".join(standby.name for standby in standbys if not standby.has_copy(name))
        why, hint = _obstacle(spec, primary, name)
        yield Finding(
            code="logical-slot-stays",
            severity=Severity.INFO,
            message=f"the logical slot {name} would be lost if {lacking} were promoted now: {why}",
            hint=hint,
        )


def _obstacle(spec: ClusterSpec, primary: Server, name: str) -> tuple[str, str]:
    """Why a standby has no copy, and what to do."""
    if primary.waits_for is None:
        return "standbys copy slots only from PostgreSQL 17 on", f"after a promotion, {_ANEW}"
    if not spec.logical:
        return "haop.toml does not ask for it", Hint(
            'set wal_level = "logical" under [postgres.parameters], then haop up', "up"
        )
    for setting in ("sync_replication_slots", "hot_standby_feedback"):
        if spec.parameters.get(setting, "on").lower() in {"off", "false", "no", "0"}:
            return f"{setting} is off", Hint("remove it from haop.toml, then haop up", "up")
    if not primary.slots[name].failover:
        return "it is no failover slot yet", Hint("haop up makes it one", "up")
    return (
        "its copy is ready once the consumer has confirmed the latest changes",
        f"let the consumer run; if it is gone for good: SELECT pg_drop_replication_slot('{name}')",
    )


def waiting(spec: ClusterSpec, primary: Server) -> Iterator[Finding]:
    """Consumers that get nothing, because a standby for which they wait does not stream."""
    slots: Mapping[str, str] = {node.name: node.slot for node in spec.nodes}
    absent = (primary.waits_for or frozenset()) & {*slots.values()} - primary.streaming
    if absent and any(slot.failover for slot in primary.slots.values()):
        names = ", ".join(name for name, slot in slots.items() if slot in absent)
        is_fixed = "synchronized_standby_slots" in spec.parameters or absent & standbys_to_wait_for(primary, slots)
        yield Finding(
            code="logical-consumers-wait",
            severity=Severity.WARNING,
            message=f"logical consumers get no changes: they wait for {names}, which does not stream",
            hint=only_up(f"start {names}")
            + ("" if is_fixed else "; if it cannot start, that lets them go on without it"),
        )
