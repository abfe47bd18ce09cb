"""Containers that work on users' files. They belong to a cluster, but not to its Compose file."""

import io
import tarfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

from docker.errors import APIError, NotFound
from docker.types import LogConfig, Mount

from haop.clients.docker import helpers, temporary
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.volumes import INTERNAL
from haop.errors import HaopError

_WORKER, _VERSION = "io.haop.worker", "io.haop.worker-version"
_LOW_PRIORITY = ("nice", "-n", "19", "ionice", "--ignore", "--class", "best-effort", "--classdata", "7")
_CPU_SHARES = 256  # `nice` counts only within a container
_STOP_SECONDS = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class Worker:
    """A container that works on users' files as root, and can write only to its mounts (source to target)."""

    name: str
    image: str
    argv: Sequence[str]
    capabilities: Sequence[str]
    network: str
    read_only: Mapping[str, str] = field(default_factory=dict)  # paths and volumes, which must exist
    writable: Mapping[str, str] = field(default_factory=dict)  # folders and volumes; Docker creates missing ones
    required: Sequence[str] = ()  # the writable folders that it must not create, also not at a restart
    scratch: Sequence[str] = ()  # the mount points of volumes that are deleted with the container
    hostname: str | None = None
    environment: Mapping[str, str] = field(default_factory=dict)
    version: str = ""  # a worker that has one is restarted by Docker
    is_urgent: bool = False  # any other runs at a low priority
    has_input: bool = False


def create(containers: Containers, worker: Worker) -> None:
    """Create the worker's container, in place of any earlier one of that name."""
    temporary.remove(containers.client, worker.name)
    with translate_errors(f"create {worker.name}"):
        new_container(containers, worker)


def new_container(containers: Containers, worker: Worker, *, removes_itself: bool = False) -> str:
    """Create the worker's container, and return its ID. Raises Docker's own errors."""
    mounts, binds = [*_read_only(worker.read_only), *(Mount(each, "") for each in worker.scratch)], []
    for source, target in worker.writable.items():
        if source in worker.required:
            mounts.append(Mount(target, source, type="bind"))
        else:
            binds.append(f"{source}:{target}")
    host = {
        "network_mode": worker.network,
        "mounts": mounts,
        "binds": binds,
        "read_only": True,
        "auto_remove": removes_itself,
        "cap_drop": ["ALL"],
        "cap_add": [*worker.capabilities],
        "security_opt": ["no-new-privileges:true", "label=disable"],  # a new label would lock the application out
        "cpu_shares": None if worker.is_urgent else _CPU_SHARES,
        "restart_policy": {"Name": "unless-stopped" if worker.version else "no"},
        # A job's output has the application's secrets and data, and only its creator reads that.
        "log_config": LogConfig(type="none")
        if removes_itself
        else LogConfig(type="json-file", config={"max-size": "1m"}),
    }
    labels = {
        "com.centurylinklabs.watchtower.enable": "false",
        "wud.watch": "false",
        IDENTITY: containers.identity,
        INTERNAL: "true",
        _WORKER: containers.identity,
        _VERSION: worker.version,
    }
    settings: dict[str, Any] = {"name": worker.name, "user": "0", "environment": dict(worker.environment)}
    settings["stdin_open"] = worker.has_input
    argv = worker.argv if worker.is_urgent else (*_LOW_PRIORITY, *worker.argv)
    return temporary.create(
        containers.client, worker.image, argv, host, labels=labels, hostname=worker.hostname, **settings
    )


def put(docker: Docker, name: str, folder: str, files: Mapping[str, bytes]) -> None:
    """Write files into one of its volumes."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for path, content in files.items():
            member = tarfile.TarInfo(path)
            member.size, member.mode = len(content), 0o600
            archive.addfile(member, io.BytesIO(content))
    with translate_errors(f"write the files of {name}"):
        docker.client.put_archive(name, folder, buffer.getvalue())


def start(docker: Docker, name: str) -> None:
    with translate_errors(f"start {name}"):
        docker.client.start(name)


def running_version(docker: Docker, name: str) -> str | None:
    """Return the version label of a worker's container; None if it does not run."""
    with translate_errors(f"inspect {name}"), suppress(NotFound):
        found = docker.client.inspect_container(name)
        if found["State"]["Running"]:
            return str(found["Config"]["Labels"][_VERSION])
    return None


def stop(docker: Docker, name: str) -> None:
    """Give a worker's container a moment to clean up, and remove it."""
    with translate_errors(f"stop {name}"), suppress(NotFound):
        docker.client.stop(name, timeout=_STOP_SECONDS)
        temporary.remove(docker.client, name)


def remove_all(containers: Containers) -> None:
    helpers.remove_labelled(containers, f"{_WORKER}={containers.identity}")


def ensure_volume(docker: Docker, name: str, labels: Mapping[str, str]) -> None:
    if not volume_folder(docker, name):
        with translate_errors(f"create the volume {name}"):
            docker.client.create_volume(name, labels=dict(labels))


def remove_volume(docker: Docker, name: str) -> None:
    with translate_errors(f"remove the volume {name}"), suppress(NotFound):
        docker.client.remove_volume(name)


def volume_folder(docker: Docker, name: str) -> str | None:
    """Return a volume's folder on Docker's machine; None if there is no such volume."""
    with translate_errors(f"inspect the volume {name}"), suppress(NotFound):
        return str(docker.client.inspect_volume(name)["Mountpoint"])
    return None


def has_folder(docker: Docker, image: str, path: str) -> bool:
    """Return whether Docker's machine has a path: Docker refuses to create a container with a missing mount."""
    host = {"mounts": _read_only({path: "/folder"})}
    with translate_errors(f"look for {path}"):
        try:
            with temporary.container(docker.client, image, temporary.NO_PROGRAM, host):
                return True
        except APIError as error:
            if error.status_code != HTTPStatus.BAD_REQUEST:
                raise
    return False


def has_path(docker: Docker, container: str, path: str) -> bool:
    """Return whether a container, which need not run, has a path."""
    client = docker.client
    with translate_errors(f"look for {path}"):
        address = f"{client.base_url}/v{client.api_version}/containers/{container}/archive"
        return client.head(address, params={"path": path}, timeout=client.timeout).ok


def create_private_folder(docker: Docker, image: str, path: str, user: int, group: int) -> None:
    """Create a folder with mode 700 on Docker's machine, also where only root may."""
    host = {"binds": [f"{path}:/folder"], "cap_drop": ["ALL"], "cap_add": ["CHOWN"], "security_opt": ["label=disable"]}
    argv = ("sh", "-c", f"chmod 700 /folder && chown {user}:{group} /folder")
    with (
        translate_errors(f"create {path}"),
        temporary.container(docker.client, image, argv, host, user="0") as made,
    ):
        code, output = temporary.run(docker.client, made)
    if code:
        raise HaopError(f"cannot create {path}: {output}", hint="create it with mode 700, and repeat the command")


def _read_only(folders: Mapping[str, str]) -> list[Mount]:
    return [
        Mount(target, source, type="bind" if source.startswith("/") else "volume", read_only=True)
        for source, target in folders.items()
    ]
