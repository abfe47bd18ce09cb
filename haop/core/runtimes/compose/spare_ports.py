"""The ports of an adopted cluster's nodes. A node whose port is taken gets a spare one.

The application reaches the nodes through its own service, so only haop and its guard need these ports. A node keeps
its spare port until `haop.toml` gives it another one: the service that has taken the first may only be stopped.
"""

from collections.abc import Collection, Mapping
from itertools import count
from typing import Any

from haop.core.project import Project
from haop.core.project.audit import record
from haop.core.runtimes.local.processes import port_holder
from haop.core.state.records.runtimes import SPARE_PORTS, SparePort

# Owners publish 5432 and the ports after it, and the kernel gives those from 32768 on to clients.
FIRST_PORT, _FIRST_SPARE_PORT = 26432, 26532


def port_of(project: Project, name: str) -> int:
    """Return the port on this machine that a node has: its spare port, or else that of `haop.toml`."""
    wanted = project.spec.node(name).port
    spare = _read(project).get(name)
    return spare.port if spare and spare.instead_of == wanted else wanted


def assign(project: Project, name: str, taken: Collection[int]) -> None:
    """Record a free port for a node, which its next container gets. `taken` are ports that may be free only now."""
    spec, known, old = project.spec, _read(project), port_of(project, name)
    used = {*taken, *(node.port for node in spec.nodes), *(sidecar.port for sidecar in spec.sidecars.values())}
    used |= {spare.port for spare in known.values()}
    port = next(port for port in count(_FIRST_SPARE_PORT) if port not in used and not port_holder(port))
    SPARE_PORTS.write(project, {**known, name: SparePort(port=port, instead_of=spec.node(name).port)})
    record(project, "spare port", f"port {old} is taken, so it gets port {port}", node=name)


def with_port(definition: Mapping[str, Any], port: int) -> dict[str, Any]:
    """Return the definition of a node's container with this port on the machine."""
    bindings = {
        inner: [{**each, "HostPort": str(port)} for each in outer]
        for inner, outer in definition["host_config"]["PortBindings"].items()
    }
    return {**definition, "host_config": {**definition["host_config"], "PortBindings": bindings}}


def published_by(container: Mapping[str, Any] | None) -> set[int]:
    """Return the ports on the machine that a container has, or gets at its start."""
    bindings = (container and container["HostConfig"]["PortBindings"]) or {}
    ports = (each["HostPort"] for outer in bindings.values() for each in outer or ())
    return {int(port) for port in ports if port.isdecimal()}


def _read(project: Project) -> Mapping[str, SparePort]:
    return (project.spec.application.shares_machine and SPARE_PORTS.read_if_intact(project)) or {}
