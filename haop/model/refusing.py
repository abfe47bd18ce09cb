"""A server that is running but refuses haop's connections: the message and the hint. Pure."""

from haop.errors import Degraded, HaopError, NoPrimary
from haop.model.status import ClusterStatus, Unreachable

FULL = "53300"  # too_many_connections


def refusal(node: Unreachable) -> str:
    """That the server is running, and why it refuses haop."""
    role = " as primary" if node.has_primary_data else ""
    return f"{node.name} is running{role}, but refuses haop's connections: {node.reason}"


def remedy(node: Unreachable) -> str:
    """What makes the server accept haop again; a failover is never the answer."""
    if node.code == FULL:
        return f"close sessions, or raise max_connections in haop.toml; haop restart {node.name} closes all sessions"
    if "pg_hba.conf" in node.reason:  # its SQLSTATE is also that of other refusals; only this hint depends on the text
        return "admit this machine: haop up; over several hosts, if it stays, add that address to [patroni] allow"
    return f"see why: haop logs --node {node.name}; if its password is not the one in .env: haop up"


def no_primary_error(status: ClusterStatus, message: str, hint: str) -> HaopError:
    """The error of a command that needs one primary: a primary that refuses haop's connections is not absent."""
    if refusing := status.refusing_primary:
        return Degraded(refusal(refusing), hint=remedy(refusing))
    return NoPrimary(message, hint=hint)
