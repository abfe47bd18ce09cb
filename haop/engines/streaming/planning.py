"""The plan of `haop up`. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass

from haop.errors import NoPrimary
from haop.model.service import ServiceState, State


@dataclass(frozen=True, slots=True)
class Plan:
    """The nodes to change, and how; all others are running."""

    resume: tuple[str, ...]
    primary: str | None  # to start first
    standbys: tuple[str, ...]  # to start, or to clone if they have no data
    rejoin: tuple[str, ...]  # fenced nodes
    left: tuple[str, ...] = ()  # they need a rebuild, which `haop up` does not start by itself

    def __str__(self) -> str:
        """What was done, for the audit trail."""
        started = (*([self.primary] if self.primary else []), *self.standbys)
        parts = {"unpaused": self.resume, "started": started, "rejoined": self.rejoin, "need a rebuild:": self.left}
        return (
            "; ".join(f"{verb} {', '.join(names)}" for verb, names in parts.items() if names)
            or "all nodes were running"
        )


def plan_up(states: Mapping[str, ServiceState], primaries: frozenset[str], empty: frozenset[str]) -> Plan:
    """Plan from the runtime's view of the nodes. Pure.

    Args:
        states: of every node, in the order of `haop.toml`.
        primaries: nodes with a primary's data.
        empty: nodes without data; one of them may be running, and about to initialise or to clone.

    Raises:
        NoPrimary: no unfenced node has a primary's data, or several do and none of them is running.
    """
    down = [name for name, state in states.items() if state.state in {State.STOPPED, State.ABSENT}]
    fenced = [name for name in down if states[name].fenced]
    able = [name for name in primaries if not states[name].fenced]
    if empty == states.keys():
        able = [next(iter(states))]
    elif not able:
        hint = "promote the most advanced standby: haop failover (the standbys have been started)"
        if primaries and primaries | empty == states.keys():
            former = " or ".join(sorted(primaries))
            hint = f"restore the last primary's data; or accept their loss: haop failover --to {former} --accept-loss"
        raise NoPrimary("no primary: every former primary is fenced", hint=hint)
    # If a primary is running, the others follow it, also other nodes with a primary's data.
    serves = any(name not in down for name in able)
    first = [] if serves else [name for name in down if name in able]
    if len(first) > 1 and len(first) == len(able):
        hint = (
            "find out which is ahead: pg_controldata; then remove the data of the others (.haop/local/NODE/data; with "
            "compose, haop down, then their volumes), and clone them again: haop up"
        )
        raise NoPrimary(f"{' and '.join(first)} all have a primary's data, and none is running", hint=hint)
    return Plan(
        resume=tuple(name for name, state in states.items() if state.state is State.PAUSED),
        primary=first[0] if first else None,
        standbys=tuple(name for name in down if name not in fenced and name not in first[:1]),
        rejoin=tuple(name for name in fenced if not states[name].needs_rebuild),
        left=tuple(name for name, state in states.items() if state.needs_rebuild),
    )
