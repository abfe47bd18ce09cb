"""Checks of the machine: programs, disks, memory, clocks."""

from functools import partial

from haop.core.cluster import limits
from haop.diagnostics.doctor.check import Group, Results, checking, error, warning
from haop.diagnostics.doctor.facts import Facts
from haop.model.diagnosis import ContainerFacts, ServerFacts
from haop.model.finding import Gap, Severity
from haop.model.hint import Hint
from haop.model.text import size

_check = partial(checking, Group.MACHINE)

SKEW_SECONDS = 1.0


@_check("program-missing")
def program_missing(facts: Facts) -> Results:
    """Programs that haop needs and that are missing or too old."""
    for message, hint in facts.machine.problems:
        yield error(message, hint=hint)


@_check("disk-short")
def disk_short(facts: Facts) -> Results:
    """A disk that is almost full by the rule of `haop status`, or that WAL can fill within its limits."""
    yield from facts.server_gaps
    yield from (disk for disk in facts.disks.values() if isinstance(disk, Gap))
    for names, disk in limits.distinct_disks(facts.spec, facts.disks):
        short = next((f for f in limits.disk(names, disk, facts.history) if f.code == "disk-short"), None)
        growth = sum(_wal_growth(server) for name, server in facts.reachable_servers.items() if name in names)
        if (free := disk.free_bytes) < growth:
            space = short.message if short else f"{size(free)} free on the disk of {', '.join(names)}"
            is_error = free < growth / 4 or (short and short.severity is Severity.ERROR)
            yield (error if is_error else warning)(
                f"{space}; WAL may grow by {size(growth)}",
                node=names[0] if len(names) == 1 else None,
                hint=Hint(
                    "free disk space, or lower max_slot_wal_keep_size and max_wal_size in haop.toml, then haop up", "up"
                ),
            )
        elif short:
            yield short


def _wal_growth(server: ServerFacts) -> int:
    """Bytes that `pg_wal` may still grow by: max_wal_size, and what slots may retain if that is limited."""
    kept = max(_bytes(server, "max_slot_wal_keep_size"), _bytes(server, "wal_keep_size"))
    return max(0, _bytes(server, "max_wal_size") + kept - server.wal_bytes)


@_check("memory-short")
def memory_short(facts: Facts) -> Results:
    """shared_buffers that are too large for the machine, or for the container's limit."""
    yield from facts.server_gaps
    buffers = {name: _bytes(server, "shared_buffers") for name, server in facts.reachable_servers.items()}
    for name, wanted in buffers.items():
        limit = container.memory_bytes if isinstance(container := facts.containers.get(name), ContainerFacts) else 0
        if limit and wanted > limit / 2:
            yield warning(
                f"shared_buffers is {size(wanted)} of the {size(limit)} memory limit of {name}",
                node=name,
                hint="set shared_buffers in haop.toml to a quarter of the limit, or raise compose.memory",
            )
    total, memory = sum(buffers.values()), facts.machine.memory_bytes
    if total > memory / 2:
        yield warning(
            f"shared_buffers of all nodes add up to {size(total)} of the machine's {size(memory)}",
            hint="lower shared_buffers in haop.toml: a quarter of the memory for all nodes together is a good start",
        )


@_check("clock-skew")
def clock_skew(facts: Facts) -> Results:
    """Servers whose clocks differ from this machine's: lag in seconds and merged logs are wrong then."""
    yield from facts.server_gaps
    for name, server in facts.reachable_servers.items():
        if abs(server.skew_seconds) > SKEW_SECONDS + server.skew_within_seconds:
            yield warning(
                f"the clock of {name} differs from this machine's by {server.skew_seconds:+.1f} s",
                node=name,
                hint="synchronise both clocks (NTP): timedatectl",
            )


def _bytes(server: ServerFacts, setting: str) -> int:
    """A size setting; 0 for -1."""
    return max(0, int(server.settings[setting]))


MACHINE = (
    program_missing,
    disk_short,
    memory_short,
    clock_skew,
)
