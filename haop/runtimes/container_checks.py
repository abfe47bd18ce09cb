"""The checks of the Compose runtime before it starts anything. Each refuses with the reason and a hint."""

import sys
from collections.abc import Mapping, Sequence
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Any

from haop.errors import HaopError, Refused
from haop.model.config.spec import ClusterSpec, node_image
from haop.postgres.log import complaints
from haop.project import CONFIG, Project
from haop.runtimes import container_version, processes
from haop.runtimes.base import Step
from haop.sidecars import registry

if TYPE_CHECKING:
    from haop.docker.containers import Containers


def published(spec: ClusterSpec) -> dict[str, int]:
    """The published port of every service that has one."""
    beside = {name: each.port for name, each in spec.sidecars.items() if each.port and not each.guest_of}
    return {node.name: node.port for node in spec.nodes} | beside


def check(project: Project, containers: "Containers", identity: str, settings: str) -> None:
    """Refuse an unusable Docker, resources of another cluster, ports in use, a wrong image, invalid settings.

    Raises:
        Refused: with the reason.
    """
    from haop.docker.compose import check_version  # noqa: PLC0415 - imports Docker's library, which is slow
    from haop.docker.orphans import former_name  # noqa: PLC0415 - the same
    from haop.docker.volumes import check_adopted  # noqa: PLC0415 - the same

    spec = project.spec
    _ = containers.client
    check_version()
    wanted = {f"{name}.{key}": path for name, each in spec.sidecars.items() for key, path in each.folders.items()}
    for key, folder in {"compose.init_scripts": spec.compose.init_scripts, **wanted}.items():
        if folder and not (project.root / folder).is_dir():
            hint = f"the path is relative to {CONFIG}"
            raise Refused(f"{key} in {CONFIG}: there is no folder {project.root / folder}", hint=hint)
    containers.check_all()
    if former := former_name(containers, identity, spec.name):
        raise Refused(
            f"the volumes of this cluster have its former name {former}; as {spec.name} it would start empty",
            hint=f'set name = "{former}" in {CONFIG}; for a new cluster, run haop init in another folder',
        )
    for name in (*(node.name for node in spec.nodes), "cluster", *registry.keeping_data()):
        containers.volume_exists(name)
    for name, volume in spec.adopted.items():
        check_adopted(containers.client, name, volume)
    container_version.check_image(spec, containers)
    container_version.check_running(spec, containers)
    for name, port in published(spec).items():
        _check_port(containers, name, port)
    if spec.parameters:
        check_settings(containers, node_image(spec), settings)


def hash_of(container: Mapping[str, Any]) -> str:
    """The hash of the configuration from which a container was created."""
    return str(container["Config"]["Labels"].get("com.docker.compose.config-hash"))


def check_data(
    spec: ClusterSpec, containers: "Containers", data: PurePosixPath, cluster: PurePosixPath, step: Step
) -> None:
    """Refuse volumes of stopped containers with data of another major version or another cluster.

    The first 8 bytes of the control file are the system identifier (pg_control.h). A node without that file is left to
    its script, which refuses to start it.

    Raises:
        Refused: names the volume.
    """
    for node in spec.nodes:
        found = containers.inspect(node.name)
        if not found or found["State"]["Running"]:
            continue
        container_version.place_data(spec, containers, node.name, data, step)
        ours = (containers.read(node.name, cluster / "system_identifier") or b"").decode(errors="replace").strip()
        control = containers.read(node.name, data / "global" / "pg_control") or b""
        system = int.from_bytes(control[:8], sys.byteorder) if len(control) >= 8 else 0
        if ours and system and str(system) != ours:
            volume = node.volume or f"{spec.name}_{node.name}"
            raise Refused(
                f"the volume {volume} belongs to another cluster (system identifier {system}, not {ours})",
                hint=f"save what you need from it, then: docker compose -p {spec.name} down; docker volume rm {volume}",
            )


def explained(error: HaopError, images: Sequence[str]) -> HaopError:
    """Turns an error of `docker compose` into one with a hint; `images` are the missing images."""
    text = error.message
    if not images:
        return error if "no space left" not in text.lower() else HaopError(f"No space left on device: {text}")
    reason, wanted = text.partition(": ")[2] or text, " or ".join(images)
    if any(word in text for word in ("manifest unknown", "pull access denied", "repository does not exist")):
        return Refused(f"no image {wanted}: {reason}", hint="correct the image in haop.toml, or log in: docker login")
    if any(word in text for word in ("No such image", "failed to resolve reference", "Client.Timeout", "dial tcp")):
        hint = f"check the connection to the registry: docker pull {images[0] if images else ''}"
        return Refused(f"cannot pull the image {wanted}: {reason}", hint=hint)
    if "no space left on device" in text.lower():
        return HaopError(f"No space left on device: {reason}", hint="see what uses the space: docker system df")
    if "incorrect label" in text:
        return Refused(
            f"the network exists and does not belong to this cluster: {reason}",
            hint="rename the cluster in haop.toml, or remove the network",
        )
    return error


def _check_port(containers: "Containers", name: str, port: int) -> None:
    """Refuse a port that another container publishes or a process listens on."""
    found = containers.inspect(name)
    bindings = (found["HostConfig"]["PortBindings"] or {}) if found and found["State"]["Running"] else {}
    if bound := [each["HostPort"] for ports in bindings.values() for each in ports or []]:
        if str(port) not in bound:
            raise Refused(
                f"{name} runs on port {', '.join(bound)}; haop.toml says {port}",
                hint=f"set the port back to {', '.join(bound)}, run haop down, then change it",
            )
        return
    holder: str | None = None
    for other in containers.client.containers():
        if any(published.get("PublicPort") == port for published in other["Ports"] or ()):
            holder = f"the container {other['Names'][0].lstrip('/')}"
    if holder := holder or processes.port_holder(port):
        raise Refused(
            f"port {port} of {name} is in use by {holder}", hint=f"stop it, or give {name} another port in haop.toml"
        )


def check_settings(containers: "Containers", image: str, settings: str) -> None:
    """Check the settings with PostgreSQL itself before they are written, if its image is on this machine.

    Raises:
        Refused: PostgreSQL rejects them.
    """
    path = PurePosixPath("/tmp/postgresql.conf")  # noqa: S108 - in a temporary container
    argv = ["postgres", "-C", "wal_level", "-c", f"config_file={path}", "-D", "/"]
    if problem := containers.try_out(image, argv, path, settings):
        reason = complaints(problem).replace(str(path), "stack/postgresql.conf")
        hint = "correct [postgres.parameters] in haop.toml"
        raise Refused(f"PostgreSQL rejects its settings: {reason}", hint=hint)
