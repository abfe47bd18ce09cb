"""Measures the machine of a new cluster, and checks that its settings fit into memory."""

import mmap
import os
import shutil
from collections import Counter
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

from haop.errors import HaopError, Refused
from haop.model.config.sizing import Machine
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint
from haop.model.text import size
from haop.model.values import parse_size

SIZING = "HAOP_SIZING"
_CGROUP_LIMITS = (Path("/sys/fs/cgroup/memory.max"), Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"))


def measure(spec: ClusterSpec, folder: Path) -> Machine | None:
    """Return the memory and free disk of the nodes' machine; None if they are unknown, or sizing is turned off."""
    if os.environ.get(SIZING) == "off":
        return None
    if spec.hosts:
        return _measure_hosts(spec)
    if spec.deployment.in_containers:
        return _measure_docker()
    return Machine(_memory(), _free_disk(next(path for path in (folder, *folder.parents) if path.exists())))


def require_memory(spec: ClusterSpec) -> None:
    """Check that a server could get its shared_buffers: PostgreSQL's own check of the settings does not try.

    Raises:
        Refused: they exceed the machine's memory, and the kernel grants them neither from swap nor by overcommit.
    """
    if spec.hosts or (buffers := shared_buffers(spec)) <= (limit := _memory()):
        return
    try:
        mmap.mmap(-1, buffers).close()  # as the server does; no page is touched
    except OSError, OverflowError:
        raise Refused(
            f"shared_buffers is {size(buffers)}, and the machine has {size(limit)}: no node could start",
            hint=_hint(spec, "at most a quarter of that"),
        ) from None


def findings(spec: ClusterSpec) -> tuple[Finding, ...]:
    """Return a warning if shared_buffers exceed half of `[compose] memory`, or the machine's memory.

    The nodes would be killed.
    """
    buffers = shared_buffers(spec)
    if spec.compose.memory and buffers > (limit := parse_size(spec.compose.memory)) / 2:
        memory, remedy = f"each node's memory limit is {size(limit)}", "a quarter of the limit, or raise compose.memory"
    elif buffers and not spec.hosts and buffers > (limit := _memory()):
        memory, remedy = f"the machine has {size(limit)}", "at most a quarter of that, before a node restarts"
    else:
        return ()
    finding = Finding(
        code="memory-short",
        severity=Severity.WARNING,
        message=f"shared_buffers is {size(buffers)}, and {memory}",
        hint=_hint(spec, remedy),
    )
    return (finding,)


def shared_buffers(spec: ClusterSpec) -> int:
    """Return shared_buffers in bytes; 0 if haop.toml has none, or has it in a form that only PostgreSQL reads."""
    text = {**spec.sizing, **spec.parameters}.get("shared_buffers", "0")
    try:
        return int(text) * 8192 if text.isdecimal() else parse_size(text)
    except ValueError:
        return 0


def _hint(spec: ClusterSpec, remedy: str) -> str:
    table = "parameters" if "shared_buffers" in spec.parameters else "sizing"
    return Hint(f"set shared_buffers under [postgres.{table}] to {remedy}", includes=[remedy])


def _measure_docker() -> Machine | None:
    """Return the memory and free disk of Docker's machine; None if Docker does not answer.

    Docker's machine may be a virtual one, with less memory and a disk of its own.
    """
    from haop.clients.docker import engine  # noqa: PLC0415 - takes 150 ms; only needed to query Docker

    try:
        with closing(engine.connect()) as client, engine.translate_errors("ask Docker for its memory"):
            info = client.info()
    except HaopError:
        return None
    return Machine(int(info["MemTotal"]), _free_disk(Path(info["DockerRootDir"])))


def _measure_hosts(spec: ClusterSpec) -> Machine | None:
    """Return the least memory and the least disk that a node has on its host: any node may become the primary."""
    from haop.clients.docker import engine  # noqa: PLC0415 - see above
    from haop.core.runtimes.hosts import ssh  # noqa: PLC0415 - see above

    found = []
    for name, count in Counter(str(node.host) for node in spec.nodes).items():
        host = spec.hosts.host(name)
        try:
            with (
                closing(engine.connect(ssh.engine(host))) as client,
                engine.translate_errors("ask Docker for its memory"),
            ):
                info = client.info()
        except HaopError:
            return None
        root = info["DockerRootDir"]
        disk = ssh.free_disk(host, root) if host.docker.startswith("ssh:") else _free_disk(Path(root))
        found.append(Machine(int(info["MemTotal"]), disk, count))
    smallest = min(found, key=lambda each: each.memory / (each.nodes or 1))
    shares = [each.free_disk // (each.nodes or 1) for each in found if each.free_disk is not None]
    return replace(smallest, free_disk=min(shares) * (smallest.nodes or 1) if len(shares) == len(found) else None)


def _memory() -> int:
    """Return the machine's memory, or the limit of the container in which haop runs."""
    limits = [os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")]
    for path in _CGROUP_LIMITS:
        with suppress(OSError, ValueError):  # no such file, or "max"
            limits.append(int(path.read_text(encoding="ascii")))
    return min(limits)


def _free_disk(path: Path) -> int | None:
    try:
        return shutil.disk_usage(path).free
    except OSError:
        return None
