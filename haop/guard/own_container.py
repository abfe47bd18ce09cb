"""What the guard does only as a service: it reports to its health check, and follows `docker compose up`."""

import errno
import os
import socket
from contextlib import suppress
from pathlib import Path

from haop.cluster import Cluster
from haop.model.config.hosts import SOCKET
from haop.project import Project, applied
from haop.system import state_file
from haop.system.clock import moment

_BEAT = Path("/tmp/beat")  # noqa: S108 - in the container's memory; templates/guard/guard.sh.j2 reads it
_DEAD_SOCKET = _BEAT.with_name("dead-socket")


def is_service(project: Project) -> bool:
    """Whether this guard runs in its container, which has the home in place of the project's folder."""
    return project.root == project.home


def has_new_owner(project: Project) -> bool:
    """Whether another user has taken the home over, who could not change the records of this guard."""
    return project.root.stat().st_uid != os.geteuid()


def beat(seconds: float) -> None:
    """Tell the health check that the guard hangs, unless it calls this again within so many seconds."""
    with suppress(OSError):
        state_file.replace(_BEAT, f"{os.getpid()} {moment().seconds + seconds:.0f}\n", durable=False)


def report_socket(*, is_suspect: bool) -> None:
    """Tell the health check whether Docker's socket is dead: only a restart of the container mounts its successor.

    The guard does not exit by itself, because it sends the alerts while Docker is away. That Docker runs the health
    check shows that it is back.
    """
    with suppress(OSError):
        if is_suspect and _is_socket_dead():
            _DEAD_SOCKET.touch()
        else:
            _DEAD_SOCKET.unlink(missing_ok=True)


def _is_socket_dead() -> bool:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(0)
        return connection.connect_ex(SOCKET) == errno.ECONNREFUSED


def is_in_effect(project: Project) -> bool:
    """Whether the servers have the passwords and settings of the applied copy."""
    with suppress(FileNotFoundError):
        return _record(project).read_text(encoding="utf-8") == applied.version(project)
    return False


def note_in_effect(project: Project) -> None:
    state_file.replace(_record(project), applied.version(project) or "", durable=False)


def bring_into_effect(cluster: Cluster) -> None:
    """After `docker compose up`: set passwords, reload settings, and restart the sidecars with new secrets."""
    assert cluster.engine.guard_operations
    cluster.engine.guard_operations.adopt_configuration()
    for service in map(cluster.sidecar, cluster.project.spec.sidecars):
        if cluster.runtime.needs_restart_for_secrets(service):
            cluster.runtime.stop(service.name)
            cluster.runtime.start(service)
    note_in_effect(cluster.project)


def _record(project: Project) -> Path:
    return project.records / "guard" / "in-effect"
