"""`[postgres.sizing]`: the settings for memory and WAL that `haop init` derives from the machine. Pure."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from haop.model.config.table import Table

_MB, _GB = 2**20, 2**30
_SMALLEST = 32 * _MB  # two WAL segments, the least that PostgreSQL accepts as max_wal_size


@dataclass(frozen=True, slots=True)
class Machine:
    """The memory and disk space that the nodes of a machine share, in bytes."""

    memory: int
    free_disk: int | None  # None: the disk cannot be seen from here, as with Docker Desktop
    nodes: int | None = None  # that it has; None: all


@dataclass(frozen=True, slots=True)
class _Rule:
    of: Literal["memory", "disk"]
    fraction: float  # of a node's share
    least: int
    most: int


# Not maintenance_work_mem: a parallel VACUUM takes that much of a container's /dev/shm.
_RULES = {
    "shared_buffers": _Rule("memory", 1 / 4, 128 * _MB, 8 * _GB),
    "max_wal_size": _Rule("disk", 1 / 16, 256 * _MB, 4 * _GB),  # a node that crashed replays up to this much
    "max_slot_wal_keep_size": _Rule("disk", 1 / 4, _GB, 64 * _GB),
}


def settings_for_machine(machine: Machine, nodes: int) -> dict[str, str]:
    """Return the memory and WAL settings for each node, when `nodes` nodes share the machine.

    >>> settings_for_machine(Machine(16 * _GB, None), nodes=2)
    {'shared_buffers': '2GB'}
    """
    settings = {}
    for name, rule in _RULES.items():
        if (total := machine.memory if rule.of == "memory" else machine.free_disk) is not None:
            amount = min(max(int(total / (machine.nodes or nodes) * rule.fraction), rule.least), rule.most)
            settings[name] = _text(amount - amount % (_GB if amount > 4 * _GB else 64 * _MB))
    return settings


def parse_sizing(table: Table) -> Mapping[str, str]:
    """Parse `[postgres.sizing]` into values in PostgreSQL's notation.

    Raises:
        SpecError: a key is unknown, or its value is no size.
    """
    amounts = {name: table.size(name, 0, at_least=_SMALLEST) for name in _RULES}
    table.close()
    return {name: _text(amount) for name, amount in amounts.items() if amount}


def _text(amount: int) -> str:
    return f"{amount // _MB}MB" if amount % _GB else f"{amount // _GB}GB"
