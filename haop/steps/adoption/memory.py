"""The memory that an adoption adds, and whether the machine has it."""

import re
from collections.abc import Iterator
from dataclasses import replace

from haop.clients.docker import kernel
from haop.core.operations import sizing
from haop.model.config.spec import ClusterSpec
from haop.steps.adoption.container import connect_client
from haop.steps.adoption.facts import AdoptionPlan, OldContainer, Remark

_MB = 2**20
_DEFAULT_BUFFERS = 128 * _MB
# Rounded up from the idle memory in benchmarks/README.md.
_SERVER, _GUARD_AND_PROXIES = 40 * _MB, 110 * _MB


def added(spec: ClusterSpec) -> int:
    """Return about how many bytes the cluster needs beyond the old container. Writes fill each standby's buffers."""
    return (len(spec.nodes) - 1) * (_buffers(spec) + _SERVER) + _GUARD_AND_PROXIES


def rounded(count: int) -> str:
    """Format a number of bytes as an estimate.

    >>> rounded(278 * 2**20)
    '280 MB'
    """
    return f"{round(count / _MB, -1):.0f} MB"


def with_warning(adoption: AdoptionPlan, reference: str) -> AdoptionPlan:
    """Return the plan with a first note if the machine lacks the memory. `reference` names the container."""
    return replace(
        adoption, remarks=(*warnings(adoption.spec, _available(adoption.container), reference), *adoption.remarks)
    )


def warnings(spec: ClusterSpec, free: int | None, reference: str) -> Iterator[Remark]:
    """Yield a note if `free` bytes are too few. The primary may not have filled its own buffers yet."""
    if free is not None and free < added(spec) + _buffers(spec):
        yield Remark(
            code="little-memory",
            message=f"only {rounded(free)} of memory are free: with the cluster, the kernel may kill your application",
            hint=f"add memory, or take backups and alerts without a standby: haop protect {reference}",
        )


def _buffers(spec: ClusterSpec) -> int:
    return sizing.shared_buffers(spec) or _DEFAULT_BUFFERS


def _available(old: OldContainer) -> int | None:
    """Return the bytes that further containers can get; None if unknown. Docker's machine may be a virtual one."""
    with connect_client() as docker:
        found = re.search(r"MemAvailable:\s*(\d+) kB", docker.shell(old.id, "cat /proc/meminfo || true", "root", {}))
    return min([*([int(found[1]) * 1024] if found else []), *kernel.memory_left_above(old.id)], default=None)
