"""Which node becomes the primary of a cluster that has none, and whether that may lose writes. Pure."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from haop.errors import Refused
from haop.model.lsn import Lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class Data:
    """What the data directory of a node holds."""

    system: str  # the system identifier
    timeline: int
    last_record: Lsn
    primary: bool = False  # its server ran as a primary
    complete: bool = False  # its last record is the checkpoint with which a primary shut down

    @property
    def position(self) -> tuple[int, Lsn]:
        """Greater for more advanced data."""
        return self.timeline, self.last_record

    def __str__(self) -> str:
        return f"timeline {self.timeline}, {self.last_record}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    """What etcd remembers of the last primary."""

    leader: str | None = None  # None: an asynchronous cluster that never had a promotion
    timeline: int = 1
    synchronous: frozenset[str] = frozenset()  # standbys
    quorum: int = 0  # so many of them may lack an acknowledged write


def most_advanced(found: Mapping[str, Data], memory: Memory | None) -> str:
    """The node with the latest WAL; of equal ones, the last primary.

    Raises:
        Refused: they have different databases.
    """
    if len({data.system for data in found.values()}) > 1:
        each = ", ".join(f"{name} has {data.system} ({data})" for name, data in found.items())
        raise Refused(
            f"the nodes have different databases, by their system identifiers: {each}",
            hint="haop down; on its host, delete the volume of each node with the wrong one; then haop up",
        )
    leader = memory.leader if memory else None
    return max(found, key=lambda name: (found[name].position, found[name].primary, name == leader))


def risk(
    found: Mapping[str, Data],
    memory: Memory | None,
    *,
    silent: Collection[str],
    blank: Collection[str],
    removed: Collection[str],
) -> str | None:
    """Why the most advanced of these nodes may lack acknowledged writes; None if nothing says so.

    Args:
        found: the data of the nodes that can start.
        memory: None if etcd has lost it.
        silent: nodes whose hosts do not answer.
        blank: nodes that have no data.
        removed: nodes that have data, but are not in haop.toml.
    """
    best = found[most_advanced(found, memory)]
    is_current = memory is not None and best.timeline >= memory.timeline
    if memory and is_current:
        current = {name for name, data in found.items() if data.timeline >= memory.timeline}  # no former copy of a node
        has_primary = memory.leader in current if memory.leader else best.primary
        if has_primary or len(memory.synchronous & current) > memory.quorum:
            return None
    if silent:
        who = (
            f"the last primary {memory.leader}"
            if memory and memory.leader in silent
            else " and of ".join(sorted(silent))
        )
        return f"the host of {who} does not answer: it may have later data"
    if memory and is_current and (best.complete or not (blank or removed)):
        return None
    if removed:
        return f"{' and '.join(sorted(removed))} may have later data, but haop.toml does not have that node there"
    if not memory:
        return None
    last = f"the last primary {memory.leader}" if memory.leader else "the last primary"
    return f"the data of {last} are on none of the nodes: its last writes may be missing"


def still_given_up(given_up: Collection[str], found: Mapping[str, Data], memory: Memory | None) -> set[str]:
    """Of the nodes whose data an operator has given up, those that have not rejoined since."""

    def has_rejoined(name: str) -> bool:
        data = found.get(name)
        follows = memory and data and not data.primary and data.timeline == memory.timeline
        return bool(follows or (memory and name == memory.leader))

    return {name for name in given_up if not has_rejoined(name)}
