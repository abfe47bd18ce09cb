"""The data directory of each node, and the disk that it is on."""

import os
from typing import TYPE_CHECKING

from haop.errors import HaopError
from haop.model.diagnosis import Gap, PlaceSeen
from haop.operations.cluster import Cluster
from haop.runtimes.local.runtime import LocalRuntime

if TYPE_CHECKING:
    from haop.docker.containers import Containers


def place(cluster: Cluster, node: str) -> PlaceSeen | Gap:
    """What is known of it; in a container, only while that runs."""
    if isinstance(cluster.runtime, LocalRuntime):
        return _folder(cluster, node, cluster.runtime)
    from haop.docker import examination  # noqa: PLC0415 - 150 ms, only for users of Docker

    try:
        return examination.place(containers_beside(cluster, node), node)
    except HaopError as problem:
        return Gap(f"{node}: {problem.message}")


def containers_beside(cluster: Cluster, service: str) -> "Containers":
    """The containers on the host of that service."""
    from haop.docker.containers import Containers  # noqa: PLC0415 - 150 ms, only for users of Docker
    from haop.runtimes.hosts.runtime import HostsRuntime  # noqa: PLC0415 - see above

    if isinstance(cluster.runtime, HostsRuntime):
        return cluster.runtime.containers(service)
    return Containers(cluster.project.spec.name, cluster.secrets.cluster_id)


def _folder(cluster: Cluster, node: str, runtime: LocalRuntime) -> PlaceSeen | Gap:
    data = cluster.project.state / "local" / node / "data"
    try:
        with runtime.run_as.files():
            status, disk = data.stat(), os.statvfs(data)
        owned = status.st_uid == runtime.run_as.uid
    except FileNotFoundError:
        return Gap(f"{node} has no data yet")
    except (HaopError, OSError) as problem:
        return Gap(f"{node}: {problem}")
    block = disk.f_frsize
    return PlaceSeen(
        filesystem=str(status.st_dev),
        free_bytes=disk.f_bavail * block,
        size_bytes=disk.f_blocks * block,
        mode=status.st_mode & 0o777,
        owned=owned,
    )
