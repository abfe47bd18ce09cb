"""Loads a dump into an empty volume, in a container of the recorded image that has no network."""

import tempfile
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from typing import Any

from haop.application.docker_record import Details
from haop.application.nesting import is_in
from haop.application.recreation import Renaming
from haop.backup.files import attachments, images
from haop.backup.files.dumps.servers import Server
from haop.backup.files.jobs import FileRepository
from haop.backup.files.manifest import Dump, Manifest
from haop.clients.docker import creation, file_workers, temporary, volumes
from haop.clients.docker.containers import IDENTITY
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.volumes import INTERNAL
from haop.errors import HaopError

_INIT_SCRIPTS = "/docker-entrypoint-initdb.d"  # They would create what the dump has.
_SETTINGS = ("/etc", "/usr/local/etc", "/run/secrets")
_KEPT_CONFIG = ("Cmd", "Entrypoint", "Env", "User", "WorkingDir", "StopSignal")
_KEPT_HOST_CONFIG = ("ShmSize", "Ulimits", "GroupAdd", "Init", "UsernsMode")
_START_SECONDS = _STOP_SECONDS = 600
_STEADY_SECONDS = 30
_FOR_DUMPS = "/var/tmp"  # noqa: S108 - it is on a disk, and in no build context


def within(manifest: Manifest, path: str) -> list[str]:
    """Return the services with a dump whose mount lies in this path of the snapshot, or has that path."""
    dumps = ((service, dump) for service, dump in manifest.dumps.items() if dump.snapshot)
    return [service for service, dump in dumps if is_in(dump.folder, path) or is_in(path, dump.folder)]


@contextmanager
def loaded(
    repository: FileRepository,
    manifest: Manifest,
    service: str,
    renaming: Renaming,
    report: Callable[[str], None],
    *,
    purpose: str = "restore",
) -> Iterator[str]:
    """Yield a temporary volume with the files of a stopped server that has loaded the dump of this service.

    `renaming` leads to the server's settings and secrets on this machine.
    """
    docker, dump = Docker(), manifest.dumps[service]
    container, name = manifest.docker.of_service(service), f"{repository.cluster}-{purpose}-of-{service}"
    assert container, "a dump is taken only from a recorded container"
    with ExitStack() as stack:
        stack.enter_context(closing(docker.client))
        image = images.provide(docker, repository, manifest, service, report)
        stack.enter_context(temporary.named(docker.client, name))
        files = {mount.location for mount in manifest.mounts if mount.is_file}
        mounts = [*_mounts(docker, image, container, dump.target, files=files, renaming=renaming)]
        created = creation.create_container(docker, _request(name, image, container, mounts, repository.cluster_id))
        try:
            if user := container["Config"]["User"]:
                _give_volumes(
                    docker, image, created, user, [mount["Target"] for mount in mounts if "Source" not in mount]
                )
            server = Server(program=dump.kind, kind=dump.kind, container=created)
            _start(docker, server, container)
            _load(docker, server, repository, dump, report)
        except HaopError as error:
            raise HaopError(f"the dump of {service} cannot be loaded: {error.message}") from error
        with translate_errors(f"inspect {name}"):
            mounted = docker.client.inspect_container(created)["Mounts"]
        yield next(mount["Name"] for mount in mounted if mount["Destination"] == dump.target)


def saved_as_file(repository: FileRepository, manifest: Manifest, service: str, report: Callable[[str], None]) -> str:
    """Write the dump of a service into a new file that only this user can read, and return its path."""
    with tempfile.NamedTemporaryFile(prefix=f"{service}-", suffix=".sql", dir=_FOR_DUMPS, delete=False) as file:
        file.writelines(attachments.fetch(repository, manifest.dumps[service].snapshot, report))
    return file.name


def _give_volumes(docker: Docker, image: str, container: str, user: str, targets: Sequence[str]) -> None:
    """Give the new volumes to the user of a container that does not start as root, as its own mounts were."""
    host, argv = {"volumes_from": [container]}, ("chown", user, *targets)
    with (
        translate_errors("prepare its volume"),
        temporary.container(docker.client, image, argv, host, user="0") as helper,
    ):
        temporary.run(docker.client, helper)  # If that has failed, the server says why it cannot start.


def _start(docker: Docker, server: Server, recorded: Details) -> None:
    client = docker.client
    with translate_errors("start a server for it"):
        client.start(server.container)
    # Only the temporary server of the official images can be told from the final one.
    is_official = any(word.endswith("docker-entrypoint.sh") for word in recorded["Config"]["Entrypoint"] or ())
    server.await_start(docker, _START_SECONDS, steady_seconds=0 if is_official else _STEADY_SECONDS)
    with translate_errors("inspect its server"):
        if not client.inspect_container(server.container)["State"]["Running"]:
            last_line = client.logs(server.container, tail=1).decode(errors="replace").strip()
            raise HaopError(f"its server does not start: {last_line}")


def _load(
    docker: Docker, server: Server, repository: FileRepository, dump: Dump, report: Callable[[str], None]
) -> None:
    client, container = docker.client, server.container
    with closing(attachments.fetch(repository, dump.snapshot, report)) as content:
        for _ in server.stream(docker, "load", content):
            pass
    with translate_errors("stop its server"):
        client.stop(container, timeout=_STOP_SECONDS)
        if code := client.inspect_container(container)["State"]["ExitCode"]:
            raise HaopError(f"its server has ended with exit code {code}")


def _request(
    name: str, image: str, container: Details, mounts: list[dict[str, Any]], cluster_id: str
) -> dict[str, Any]:
    labels = {IDENTITY: cluster_id, INTERNAL: "true", **temporary.LABELS}
    config = {key: container["Config"].get(key) for key in _KEPT_CONFIG}
    host = {key: container["HostConfig"].get(key) for key in _KEPT_HOST_CONFIG}
    host |= {
        "NetworkMode": "none",
        "Mounts": mounts,
        "Tmpfs": {**(container["HostConfig"].get("Tmpfs") or {}), _INIT_SCRIPTS: ""},
        "SecurityOpt": ["label=disable"],
    }
    return {
        "Name": name,
        "Config": {**config, "Image": image, "Labels": labels, "Healthcheck": {"Test": ["NONE"]}},
        "HostConfig": {**host, "LogConfig": {"Type": "json-file"}},
        "Networks": {},
    }


def _mounts(
    docker: Docker, image: str, container: Details, data: str, *, files: Collection[str], renaming: Renaming
) -> Iterator[dict[str, Any]]:
    """Yield the server's settings and secrets as read-only mounts, and an empty volume in place of each other mount."""
    for mount in container["Mounts"]:
        target, recorded = mount["Destination"], mount.get("Name") or mount["Source"]
        if is_in(target, _INIT_SCRIPTS) or mount["Type"] not in {"bind", "volume"}:
            continue
        is_setting = not mount["RW"] or recorded in files or any(is_in(target, folder) for folder in _SETTINGS)
        if target == data or not is_setting:
            yield {"Type": "volume", "Target": target}
        elif _exists(docker, image, source := renaming.source(recorded), mount):
            yield {"Type": mount["Type"], "Source": source, "Target": target, "ReadOnly": True}


def _exists(docker: Docker, image: str, source: str, mount: Mapping[str, Any]) -> bool:
    return (
        volumes.exists(docker.client, source)
        if mount["Type"] == "volume"
        else file_workers.has_folder(docker, image, source)
    )
