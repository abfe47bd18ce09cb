"""The health of the databases as this application sees them, and the document of the health endpoint. Pure."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any

from haop.django.config import DEFAULT, REPLICA

PRIMARY, STANDBY, UNKNOWN = "primary", "standby", "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """The probe result of one server; without a response, its role is unknown and `error` has the reason."""

    host: str  # with its port
    role: str = UNKNOWN
    name: str | None = None
    started_at: str | None = None  # to the microsecond: no two servers have the same
    timeline: int | None = None
    position: int | None = None  # in the WAL, bytes: inserted by a primary, replayed by a standby
    lag_bytes: int | None = None
    lag_seconds: float | None = None
    latency_ms: float | None = None
    error: str | None = None
    full: bool = False  # refuses new connections; those that this process has may still work


@dataclass(frozen=True, slots=True, kw_only=True)
class Health:
    """The probe results of all servers and of Redis."""

    servers: tuple[Server, ...]
    redis: bool | None  # None: the application does not use it
    single: bool = False  # one database without a cluster: it counts for both aliases

    @property
    def writes(self) -> bool:
        """Whether exactly one primary answers: with two, the legitimate one is unknown."""
        # A pooler and the server behind it count as one primary.
        return len({server.started_at or server.host for server in self.servers if server.role == PRIMARY}) == 1

    @property
    def standby(self) -> bool:
        """Whether a standby answers."""
        return any(server.role == STANDBY for server in self.servers) or (self.single and self.writes)

    @property
    def status(self) -> str:
        """`healthy`; `degraded`: no primary, no standby or no Redis; `unavailable`: no server answers.

        A server without free connections counts as an answer: open connections still work.
        """
        if not (self.writes or self.standby or any(server.full for server in self.servers)):
            return "unavailable"
        return "healthy" if self.writes and self.standby and self.redis is not False else "degraded"

    def document(self, routes: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """The body of `/api/health/`. Without `routes` it has no host names and no errors; never a password.

        Args:
            routes: the connections of this process, by alias; for clients that may see details.
        """
        document: dict[str, Any] = {
            "status": self.status,
            "databases": {DEFAULT: _connected(self.writes), REPLICA: _connected(self.standby)},
        }
        if self.redis is not None:
            document["redis"] = _connected(self.redis)
        if routes is not None:
            document["details"] = {"servers": [asdict(server) for server in self.with_lag()], "routes": dict(routes)}
        return document

    def with_lag(self) -> tuple[Server, ...]:
        """The servers; each standby with the bytes of WAL that it has not replayed yet."""
        primary = [server.position for server in self.servers if server.role == PRIMARY and server.position is not None]
        if not (primary and self.writes):
            return self.servers
        return tuple(
            replace(server, lag_bytes=max(0, max(primary) - server.position))
            if server.role == STANDBY and server.position is not None
            else server
            for server in self.servers
        )


def _connected(connected: bool) -> str:  # noqa: FBT001 - its only argument
    return "connected" if connected else "disconnected"
