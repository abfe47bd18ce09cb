"""Dumps the databases of a stack before its snapshot, and runs the owner's commands for the others."""

import time
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from pathlib import PurePosixPath

from haop.application.declared import anonymous_name
from haop.application.docker_record import Details, service_of
from haop.backup.files.attachments import Attachments
from haop.backup.files.dumps import servers
from haop.backup.files.dumps.servers import OTHER, Server
from haop.backup.files.manifest import REDIS, Dump, Manifest, Mount
from haop.backup.files.protocol import SnapshotsLost
from haop.backup.files.records import Dumped
from haop.clients.docker import listing, streams
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.model.text import one_line, shortened

_NEW_SECONDS, _START_SECONDS = 300, 90  # A deployment makes a snapshot due while its database may still be starting.
_COMMAND_SECONDS = 900


def take(
    docker: Docker,
    manifest: Manifest,
    services: Collection[str],
    commands: Mapping[str, str],
    attachments: Attachments,
    *,
    shared: Dumped,
) -> Dumped:
    """Dump the databases of these running services, unless `shared` has settled them.

    `commands` has the owner's own command for a service. A failed dump is settled too, because it may have held a lock.
    """
    kept = shared.of({*services} & {*shared.settled})
    dumps, problems, settled = {**kept.dumps}, {**kept.problems}, [*kept.settled]
    for service in services:
        if service in settled or not (container := manifest.docker.of_service(service)):
            continue
        is_new = time.time() - listing.started_at(docker.client, container["Id"]) < _NEW_SECONDS
        try:
            if service in commands:
                attachments.report(f"run the command of {service}")
                _run_command(docker, container, commands[service])
            elif _has_data(container, manifest):
                for server in servers.in_container(docker, container):
                    attachments.report(f"dump {service}")
                    if is_new and server.kind != OTHER:
                        server.await_start(docker, _START_SECONDS)
                    if dump := _dump(docker, server, container, manifest, attachments):
                        dumps[service] = dump
        except SnapshotsLost:
            raise
        except HaopError as error:
            problems[service] = f"the database of {service} was read while in use: {shortened(one_line(error.message))}"
        if service in dumps or not is_new:  # The server of a new container may be yet to start.
            settled.append(service)
    return Dumped(dumps, problems, tuple(settled))


def _run_command(docker: Docker, container: Details, command: str) -> None:
    try:
        for _ in streams.of_program(
            docker.client, container["Id"], ("sh", "-c", command), {}, seconds=_COMMAND_SECONDS
        ):
            pass
    except HaopError as error:
        raise HaopError(f"its command under [backup.before_snapshot] has failed: {error.message}") from error


def _dump(
    docker: Docker, server: Server, container: Details, manifest: Manifest, attachments: Attachments
) -> Dump | None:
    """Return the dump of a server; None if its files need none, or the snapshot has no mount with them."""
    service = service_of(container)
    if server.kind == OTHER:
        raise HaopError(f"haop cannot dump its {server.program}; give it a command under [backup.before_snapshot]")
    if not (paths := [*map(PurePosixPath, server.run(docker, "prepare").splitlines())]):
        return None
    around = (mount for mount in container["Mounts"] if paths[0].is_relative_to(mount["Destination"]))
    mounted = max(around, key=lambda mount: len(mount["Destination"]), default=None)
    if not (mounted and (mount := next(_saved_mounts(container, [mounted], manifest), None))):
        return None
    target = mounted["Destination"]
    options = {own["Target"]: own.get("VolumeOptions") or {} for own in container["HostConfig"].get("Mounts") or ()}
    subpath = options.get(target, {}).get("Subpath", "")
    live = tuple(str(subpath / path.relative_to(target)) for path in paths)
    dump = Dump(kind=server.kind, at=time.time(), top=mount.path, target=target, subpath=subpath, live=live)
    if server.kind == REDIS:
        return replace(dump, rdb_file=live[0], live=live[1:])
    begun = list[float]()  # The job that stores the dump may first wait for another one.

    def content() -> Iterator[bytes]:
        begun.append(time.time())
        yield from server.stream(docker, "dump")

    snapshot, size = attachments.store(f"dump of {service}", content())
    return replace(dump, at=begun[0], snapshot=snapshot, bytes=size)


def _has_data(container: Details, manifest: Manifest) -> bool:
    writable = [mount for mount in container["Mounts"] if mount["RW"]]
    return any(not mount.is_file for mount in _saved_mounts(container, writable, manifest))


def _saved_mounts(container: Details, mounted: Collection[Details], manifest: Manifest) -> Iterator[Mount]:
    """Yield the snapshot's mounts that are among these of a container."""
    targets = {anonymous_name(mount["Destination"], service_of(container)) for mount in mounted}
    sources = {mount.get("Name") or mount["Source"] for mount in mounted}
    return (mount for mount in manifest.mounts if mount.location in sources or not targets.isdisjoint(mount.targets))
