"""Builders for observed cluster states. No server runs.

`cluster(primary("db1"), standby("db2"))` is healthy: every other argument is a difference from that.
"""

import re
from collections.abc import Iterable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import haop
from haop.model.config.spec import ClusterSpec, NodeSpec, slot_of
from haop.model.lsn import Lsn
from haop.model.server import Role, Sender, Server, Slot
from haop.model.service import Endpoint, ServiceState, State
from haop.model.status import ClusterStatus, NodeStatus, Reachable, Unreachable

NOW = datetime(2026, 1, 1, tzinfo=UTC)
SOMEWHERE = Endpoint("h", 1)
RUNNING, STOPPED, ABSENT = ServiceState(State.RUNNING), ServiceState(State.STOPPED), ServiceState(State.ABSENT)
FENCED = ServiceState(State.STOPPED, fenced=True)

_PRIMARY = Server(
    role=Role.PRIMARY,
    timeline=1,
    lsn=Lsn(10),
    received_lsn=None,
    lag_seconds=0.0,
    receiver=None,
    primary_since=None,
    synchronous_standby_names="",
    version_num=180006,
    system_identifier="1",
    checksums=True,
    tls=True,
    started_at=NOW,
)
_STANDBY = replace(_PRIMARY, role=Role.STANDBY, receiver="streaming", upstream=SOMEWHERE)


def haop_toml(**values: Any) -> ClusterSpec:
    """The specification of db1 and db2; `values` are fields of `ClusterSpec`."""
    usual: dict[str, Any] = {
        "name": "shop",
        "postgres": 18,
        "database": "shop",
        "owner": "shop",
        "parameters": {},
        "nodes": (NodeSpec("db1", 5432), NodeSpec("db2", 5433)),
    }
    return ClusterSpec(**usual | values)


def primary(
    name: str, written: int = 10, *, endpoint: Endpoint = SOMEWHERE, service: ServiceState = RUNNING, **reported: Any
) -> Reachable:
    """A server that accepts writes; `reported` are fields of `Server`."""
    server = replace(_PRIMARY, lsn=Lsn(written), **reported)
    return Reachable(name=name, endpoint=endpoint, service=service, server=server)


def standby(
    name: str, replayed: int = 10, received: int | None = None, *, endpoint: Endpoint = SOMEWHERE, **reported: Any
) -> Reachable:
    """A server that streams from the primary, unless `receiver` is None; `reported` are fields of `Server`."""
    received_lsn = None if received is None else Lsn(received)
    server = replace(_STANDBY, lsn=Lsn(replayed), received_lsn=received_lsn, **reported)
    return Reachable(name=name, endpoint=endpoint, service=RUNNING, server=server)


def unreachable(
    name: str, reason: str, *, endpoint: Endpoint = SOMEWHERE, service: ServiceState = RUNNING, **known: Any
) -> Unreachable:
    """A node that runs but does not answer; `known` are fields of `Unreachable`."""
    return Unreachable(name=name, endpoint=endpoint, service=service, reason=reason, **known)


def stopped(name: str) -> Unreachable:
    return unreachable(name, "stopped", service=STOPPED)


def fenced(name: str) -> Unreachable:
    """A former primary that may not start."""
    return unreachable(name, "stopped", service=FENCED)


def slot(name: str, *, active: bool = True, status: str = "reserved", physical: bool = True, retained: int = 0) -> Slot:
    return Slot(name=name, physical=physical, active=active, wal_status=status, retained_bytes=retained)


def cluster(*nodes: NodeStatus, slots: Iterable[Slot] | None = None) -> ClusterStatus:
    """All nodes at one moment. A primary has a slot for every other node, and sends to the standbys that receive."""
    receiving = {node.name for node in nodes if isinstance(node, Reachable) and node.server.receiver == "streaming"}

    def connected(node: NodeStatus) -> NodeStatus:
        if not isinstance(node, Reachable) or node.server.role is Role.STANDBY:
            return node
        names = node.server.synchronous_standby_names
        senders = tuple(
            Sender(application_name=name, state="streaming", sync_state="quorum" if f'"{name}"' in names else "async")
            for name in sorted(receiving)
        )
        others = [slot(slot_of(other.name), active=other.name in receiving) for other in nodes if other is not node]
        server = replace(node.server, senders=senders, slots=tuple(others if slots is None else slots))
        return replace(node, server=server)

    return ClusterStatus(tuple(connected(node) for node in nodes), NOW)


def finding_codes(*modules: str) -> set[str]:
    """The codes of all findings that these modules of haop can make, read from their source."""
    texts = ((Path(haop.__file__).parent / module).read_text(encoding="utf-8") for module in modules)
    made = (
        re.split(", (?:severity|message)", line.partition("code=")[2])[0]
        for text in texts
        for line in text.splitlines()
    )
    return {code for expression in made for code in re.findall(r'"([a-z][a-z-]+)"', expression)}
