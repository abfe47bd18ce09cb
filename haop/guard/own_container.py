"""What the guard does only as a service: it reports to its watchdog, and follows `docker compose up`."""

import os
from contextlib import suppress
from pathlib import Path

from haop.core.cluster import Cluster
from haop.core.project import Project, applied
from haop.guard.records import VERSION_IN_EFFECT
from haop.system import state_file
from haop.system.clock import current_moment

_BEAT = Path("/tmp/beat")  # noqa: S108 - in the container's memory; templates/guard/guard.sh.j2 reads it


def is_service(project: Project) -> bool:
    """Return whether this guard runs in its container, which has the state directory but no project folder."""
    return project.root == project.state_directory


def has_new_owner(project: Project) -> bool:
    """Return whether another user has taken the state directory over, who could not change this guard's records."""
    return project.root.stat().st_uid != os.geteuid()


def state_directory_stamp(project: Project) -> int | None:
    """Return a timestamp that changes when the state directory is lost, also if a command has restored it since."""
    with suppress(OSError):
        return (project.root / "name").stat().st_ctime_ns
    return None


def beat(seconds: float) -> None:
    """Tell the watchdog that the guard hangs, unless it calls this again within so many seconds."""
    with suppress(OSError):
        state_file.replace(_BEAT, f"{current_moment().seconds + seconds:.0f}\n", durable=False)


def is_in_effect(project: Project) -> bool:
    """Return whether the servers have the passwords and settings of the applied configuration."""
    version = VERSION_IN_EFFECT.read(project)
    return version is not None and version == applied.version(project)


def note_in_effect(project: Project, version: str | None) -> None:
    VERSION_IN_EFFECT.write(project, version or "")


def bring_into_effect(cluster: Cluster) -> None:
    """Set passwords, reload settings, and restart the sidecars with new secrets, after `docker compose up`."""
    assert cluster.engine.guard_operations
    note_in_effect(cluster.project, None)  # after a failure, the servers have parts of two versions
    cluster.engine.guard_operations.adopt_configuration()
    for service in map(cluster.sidecar, cluster.project.spec.sidecars):
        if cluster.runtime.needs_restart_for_secrets(service):
            cluster.runtime.stop(service.name)
            cluster.runtime.start(service)
    note_in_effect(cluster.project, cluster.project.applied_version)  # a newer version may be applied by this time
