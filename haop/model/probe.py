"""Why a probe got no answer."""

from enum import StrEnum


class NoAnswer(StrEnum):
    """Why a probe got no answer."""

    SILENT = "no answer in time"
    STARVED = "no answer in time, on a machine that lets every program wait"
    REFUSED = "connection refused"
    STOPPED = "all its processes are stopped"
    PAUSED = "stopped within guard.stopped_after"
    LOST = "the connection was lost"
    ENDED = "the connection was ended by an administrator"
    STARTING = "starting up or in recovery"
    BROKEN = "the query failed"
    DENIED = "the server is running, but refuses the connection"
