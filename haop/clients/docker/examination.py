"""The queries of `haop doctor` to Docker. Read-only: creates, starts and stops nothing."""

import json
import os
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import PurePosixPath
from typing import Any

from haop.clients.docker import host_volume, kernel
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import run_inside, translate_errors
from haop.errors import HaopError
from haop.model.diagnosis import ContainerFacts, HostFacts, MountFacts
from haop.model.service import DiskFacts
from haop.system.files import shipped

# The data directory: file system, free kB, mode, owner.
DATA_DIRECTORY = 'df -Pk "$PGDATA" | tail -n 1; stat -c "%a %U" "$PGDATA"'
# By container, device and owner: only a program in the container knows the names of those two.
_named: dict[tuple[str, int, int], DiskFacts] = {}


def container(
    containers: Containers, service: str, *, passwords: Collection[str], wanted_hash: str | None
) -> ContainerFacts | None:
    """Return the state of a service's container; None if it does not exist."""
    found = containers.inspect(service)
    if found is None:
        return None
    config, host = found["Config"], found["HostConfig"]
    environment = dict(entry.partition("=")[::2] for entry in config["Env"] or ())
    return ContainerFacts(
        running=bool(found["State"]["Running"] and not found["State"]["Paused"]),
        restart=str(host["RestartPolicy"]["Name"] or "no"),
        fence=_fence(containers, service, environment),
        stop_signal=str(config.get("StopSignal") or "SIGTERM"),
        stop_seconds=int(config.get("StopTimeout") or 10),
        health=tuple((config.get("Healthcheck") or {}).get("Test") or ()),
        mounts=tuple(_mount(mount) for mount in found["Mounts"]),
        published=tuple(sorted(_published(host["PortBindings"] or {}))),
        leaking=tuple(sorted(name for name, value in environment.items() if any(p in value for p in passwords))),
        outdated=None if wanted_hash is None else config["Labels"].get("com.docker.compose.config-hash") != wanted_hash,
        memory_bytes=int(host["Memory"]),
        common_share=kernel.in_shared_cgroup(found),
        image_id=found["Image"],
        digest=containers.digest(found["Image"]),
    )


def data_directory(containers: Containers, service: str) -> DiskFacts:
    """Return the data directory of a running node, as seen in its container.

    Raises:
        HaopError: the container is not running, or its answer is incomplete.
    """
    if not (status := _direct_status(containers, service)):
        return _ask_container(containers, service)
    folder, disk = status
    key = containers.id(service), folder.st_dev, folder.st_uid
    if key not in _named:
        _named[key] = _ask_container(containers, service)
    free, size = disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize
    return replace(_named[key], free_bytes=free, size_bytes=size, mode=folder.st_mode & 0o777)


def _direct_status(containers: Containers, service: str) -> tuple[os.stat_result, os.statvfs_result] | None:
    """Return the status of a running node's data directory and file system from the guard's mount, or None.

    The guard asks every minute, and a program in the container costs as much as a minute of its probes.
    """
    found = containers.inspect(service) if host_volume.are_mounted() else None
    if not found or found["State"]["Status"] != "running":
        return None
    for variable in found["Config"]["Env"]:
        name, _, value = variable.partition("=")
        if name == "PGDATA" and (volume := containers.files.host_volume(service, PurePosixPath(value))):
            with suppress(host_volume.DirectAccessError):
                return volume.folder_status(PurePosixPath(value))
    return None


def _ask_container(containers: Containers, service: str) -> DiskFacts:
    with translate_errors(f"read the data directory of {service}"):
        done = run_inside(containers.client, containers.id(service), ["sh", "-c", DATA_DIRECTORY])
    return parse_data_directory(service, done.out if done.code == 0 else f"{done.out} {done.err}")


def parse_data_directory(service: str, output: str) -> DiskFacts:
    r"""The facts in the output of `DATA_DIRECTORY`.

    >>> parse_data_directory("db1", "/dev/vda 100 60 40 60% /data\n700 postgres\n").free_bytes
    40960

    Raises:
        HaopError: the output is incomplete.
    """
    fields = output.split()
    try:
        disk, size, free, mode, owner = fields[0], int(fields[1]), int(fields[3]), int(fields[-2], 8), fields[-1]
    except IndexError, ValueError:
        raise HaopError(f"cannot read the data directory of {service}: {' '.join(fields)}") from None
    mode &= 0o777  # PostgreSQL accepts the setgid bit, which a directory inherits
    return DiskFacts(
        filesystem=disk, free_bytes=free * 1024, size_bytes=size * 1024, mode=mode, owned=owner == "postgres"
    )


def probe_network(containers: Containers, service: str, targets: Mapping[str, tuple[str, int]]) -> HostFacts:
    """Probe the network, packages and watchdog from inside a running node's container.

    Args:
        containers: the containers of the node's host.
        service: the node.
        targets: the host and port of each address to probe, by name.

    Raises:
        HaopError: the container is not running, or its program failed.
    """
    probe = (shipped("agent") / "probe.py").read_text(encoding="utf-8")
    argv = ["/opt/patroni/bin/python", "-c", probe, json.dumps(targets)]
    with translate_errors(f"examine the network from {service}"):
        done = run_inside(containers.client, containers.id(service), argv)
    if done.code:
        reason = (done.err.strip() or done.out.strip() or f"exit code {done.code}").splitlines()[-1]
        raise HaopError(f"cannot examine the network from {service}: {reason}")
    result = json.loads(done.out)
    reached: Mapping[str, float | str] = result["reached"]
    return HostFacts(
        round_trips={name: trip for name, trip in reached.items() if isinstance(trip, float)},
        closed={name: why for name, why in reached.items() if isinstance(why, str)},
        narrow=tuple(result["narrow"]),
        packages=result["packages"],
        watchdog=result["watchdog"],
    )


def machine(containers: Containers) -> tuple[int, int]:
    """Return the memory of Docker's machine (or virtual machine) in bytes, and Docker's major version."""
    with translate_errors("read the memory and version of Docker"):
        info = containers.client.info()
    return int(info["MemTotal"]), int(str(info["ServerVersion"]).partition(".")[0])


def _fence(containers: Containers, service: str, environment: Mapping[str, str]) -> str:
    """Return the text of a node's fence marker; "" if there is none, or the service is not a node."""
    if not (data := environment.get("PGDATA")):
        return ""
    marker = PurePosixPath(f"{data}.fence")
    if containers.files.size(service, marker) is None:
        return ""
    return (containers.files.read(service, marker) or b"").decode(errors="replace").strip()


def _mount(mount: Mapping[str, Any]) -> MountFacts:
    source = mount.get("Name") or mount.get("Source") or ""
    return MountFacts(kind=str(mount["Type"]), source=str(source), target=str(mount["Destination"]))


def _published(bindings: Mapping[str, Any]) -> set[str]:
    return {f"{bound['HostIp'] or '*'}:{bound['HostPort']}" for ports in bindings.values() for bound in ports or ()}
