"""Carries the old container's settings over to the nodes: mounts, networks, DNS, variables and limits. Pure."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import PurePosixPath
from typing import Any

from haop.application.adoption_record import AdoptedVolume, Mount
from haop.model.config.sections import CONTAINER_SETTINGS, SERVER_ENV, ComposeSpec
from haop.steps.adoption import service_keys
from haop.steps.adoption.facts import ContainerSettings, OldContainer, OldServer, Remark
from haop.steps.adoption.service_keys import KeyHandling

# Mounts that are read only when a database is initialised, whose settings are carried over, or that serve the clients.
_UNUSED = ("/docker-entrypoint-initdb.d", "/run/secrets", "/etc/postgresql", "/var/run/postgresql", "/run/postgresql")
_NODE_MOUNT_POINTS = ("/var/lib/postgresql", "/var/lib/haop", "/etc/haop", "/run/haop", "/dev/shm")  # noqa: S108 - a mount point
_DEFAULT_SHM_BYTES = 2**28
# Values that python-dotenv and Compose both read from .env, between single quotes.
VALID_IN_ENV = re.compile(r"[^\x00-\x1f]*[^\\\x00-\x1f]")


def of_container(found: Mapping[str, Any]) -> ContainerSettings:
    """Return the limits, mounts and DNS settings in a result of `docker inspect`."""
    host = found["HostConfig"]
    return ContainerSettings(
        mounts=tuple(
            Mount(
                m.get("Name") or m["Source"],
                m["Destination"],
                anonymous=bool(re.fullmatch("[0-9a-f]{64}", m.get("Name", ""))),
                read_only=not m["RW"],
                is_private="Z" in m.get("Mode", "").split(","),
            )
            for m in found["Mounts"]
            if m["Type"] in {"volume", "bind"}
        ),
        memory=host["Memory"] or 0,
        cpus=(host["NanoCpus"] or 0) / 1e9,
        shm_size=host["ShmSize"] or 0,
        extra_hosts=tuple(host["ExtraHosts"] or ()),
        dns=tuple(host["Dns"] or ()),
        dns_search=tuple(host["DnsSearch"] or ()),
    )


def carry_over(
    compose: ComposeSpec, old: ContainerSettings, data_volume: AdoptedVolume, *, connects_out: bool
) -> ComposeSpec:
    """Return the table `[compose]` with the old container's limits, mounts, networks and DNS settings."""
    return replace(
        compose,
        memory=f"{old.memory >> 20}m" if old.memory else None,
        cpus=old.cpus or None,
        shm_size=f"{max(old.shm_size, _DEFAULT_SHM_BYTES) >> 20}m",
        volumes=tuple(
            _volume_entry(mount) for mount in _other_mounts(old, data_volume) if _is_carried(mount, data_volume)
        ),
        # A node on the application's network keeps `docker compose down` from removing it.
        networks=tuple(old.networks) if connects_out else (),
        extra_hosts=old.extra_hosts,
        dns=old.dns,
        dns_search=old.dns_search,
    )


def env_entries(old: ContainerSettings) -> dict[str, str]:
    """Return the `.env` entries that pass the old container's variables to the servers. They may be secret."""
    found = service_keys.server_variables(old.own_environment).items()
    return {SERVER_ENV + name: value for name, value in found if _is_storable(name, value)}


def mounts_left(old: ContainerSettings, data_volume: AdoptedVolume) -> list[Mount]:
    """Return the mounts that the server may need, and that the nodes cannot get."""
    return [mount for mount in _other_mounts(old, data_volume) if not _is_carried(mount, data_volume)]


def variables_left(old: ContainerSettings) -> dict[str, str]:
    """Return the variables that the server may need, and that `.env` cannot hold."""
    own = service_keys.server_variables(old.own_environment)
    return {name: value for name, value in own.items() if value and not _is_storable(name, value)}


def remarks(
    old: OldContainer, server: OldServer, compose: ComposeSpec, data_volume: AdoptedVolume, config: Mapping[str, Any]
) -> Iterator[Remark]:
    """Yield remarks on which container settings the nodes get, and which they do not.

    `config` is the Compose service, if it is adopted in place.
    """
    left, lost = [mount.at for mount in mounts_left(old, data_volume)], variables_left(old)
    limits = [f"memory {compose.memory}" if old.memory else "", f"cpus {old.cpus:g}" if old.cpus else ""]
    limits += [f"shm_size {compose.shm_size}" if old.shm_size > _DEFAULT_SHM_BYTES else ""]
    carried = [f"{key} {', '.join(getattr(compose, key))}" for key in CONTAINER_SETTINGS if getattr(compose, key)]
    named = service_keys.keys_with_handling(config, KeyHandling.NAMED)
    other_ports = sorted(old.published.keys() - {server.port})
    if any(limits):
        yield Remark(code="limits", message=f"each node gets its limits: {', '.join(filter(None, limits))}")
    if carried:
        yield Remark(
            code="surroundings",
            message=f"each node gets its {'; '.join(carried)}",
            hint="see [compose] in haop.toml",
        )
    if env_entries(old):
        yield Remark(
            code="variables",
            message="each server gets its variables "
            f"{', '.join(key.removeprefix(SERVER_ENV) for key in env_entries(old))}",
            hint=f"they are the keys {SERVER_ENV}* of haop's .env",
        )
    if lost:
        yield Remark(code="variables-left", message=f"the servers do not get these variables: {', '.join(lost)}")
    if left:
        yield Remark(
            code="mounts",
            message=f"the nodes do not get these mounts: {', '.join(left)}",
            hint="check whether archive_command or another setting needs them",
        )
    if private := [m.at for m in _other_mounts(old, data_volume) if m.is_private and _is_carried(m, data_volume)]:
        yield Remark(
            code="private-mounts",
            message=f"with SELinux the nodes cannot use these mounts, which have the option Z: {', '.join(private)}",
            hint="if PostgreSQL needs them, first write z instead, and create the container again",
        )
    if named:
        yield Remark(
            code="service-keys",
            message=f"the nodes do not get these keys of the service: {', '.join(named)}",
        )
    if old.neighbours and old.networks and not compose.networks:
        yield Remark(
            code="own-network",
            message="the nodes have a network of their own: a server cannot connect to your other services",
            hint=f"before you use postgres_fdw or dblink, set under [compose] in haop.toml: "
            f"networks = {_networks_as_toml(old)}",
        )
    if old.networks and all(old.networks.values()):
        yield Remark(
            code="not-internal",
            message="its networks are internal, but the nodes can connect to other machines, "
            "and have ports on 127.0.0.1",
        )
    if other_ports:
        yield Remark(
            code="other-ports",
            message=f"nothing listens on its other ports afterwards: {', '.join(map(str, other_ports))}",
        )


def _networks_as_toml(old: OldContainer) -> str:
    return str(list(old.networks)).replace("'", '"')


def _other_mounts(old: ContainerSettings, data_volume: AdoptedVolume) -> list[Mount]:
    data = str(PurePosixPath(data_volume.mount, data_volume.before))
    return [
        mount
        for mount in old.mounts
        if mount.at != data_volume.mount
        and not (mount.anonymous and mount.at.startswith(_NODE_MOUNT_POINTS))  # the image declares it
        and not _is_below(mount.at, *_UNUSED)
        and not (mount.at.endswith(".conf") and _is_below(mount.at, data))
    ]


def _is_carried(mount: Mount, data_volume: AdoptedVolume) -> bool:
    is_taken = _is_below(mount.source, data_volume.volume) or _is_below(mount.at, *_NODE_MOUNT_POINTS)
    is_valid = re.fullmatch(CONTAINER_SETTINGS["volumes"][0], _volume_entry(mount))
    return bool(is_valid) and not (is_taken or mount.anonymous or mount.source.endswith("docker.sock"))


def _volume_entry(mount: Mount) -> str:
    return f"{mount.source}:{mount.at}{':ro' if mount.read_only else ''}"


def _is_below(path: str, *folders: str) -> bool:
    return any(PurePosixPath(path).is_relative_to(folder) for folder in folders)


def _is_storable(name: str, value: str) -> bool:
    return name.isascii() and name.isidentifier() and bool(VALID_IN_ENV.fullmatch(value))
