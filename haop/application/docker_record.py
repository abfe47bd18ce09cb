"""A stack's containers, networks and volumes as Docker shows them, and the requests that create them again. Pure."""

import hashlib
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from haop.application.mount_names import is_anonymous

Details = Mapping[str, Any]  # of `docker inspect`

_COMPOSE = "com.docker.compose"
# Docker assigns these fields itself, so a copy has other values. The same holds for a host name that is a short ID.
_ASSIGNED_TO_ENDPOINT = {
    *("NetworkID", "EndpointID", "DNSNames", "MacAddress", "Gateway", "IPAddress", "IPPrefixLen"),
    *("IPv6Gateway", "GlobalIPv6Address", "GlobalIPv6PrefixLen"),
}
_ASSIGNED = {"Id", "Created", "CreatedAt", "Containers", "Peers", "Services", "Status", "Mountpoint", "UsageData"}
_SETS = {"Env", "Labels", "ExposedPorts", "Volumes", "Tmpfs"}  # An entry of these counts also without a value.


@dataclass(frozen=True, slots=True, kw_only=True)
class DockerRecord:
    """The fields are a stored format. The containers' variables have the application's secrets."""

    containers: tuple[Details, ...] = field(default=(), repr=False)  # The oldest comes first.
    removed: tuple[Details, ...] = field(default=(), repr=False)  # The last container of a service that has none now.
    networks: Mapping[str, Details] = field(default_factory=dict)
    volumes: Mapping[str, Details] = field(default_factory=dict, repr=False)  # A share's options may have a password.

    @property
    def all_containers(self) -> tuple[Details, ...]:
        """The removed containers, and then the present ones."""
        return (*self.removed, *self.containers)

    def of_service(self, service: str) -> Details | None:
        """Return the newest container of a service."""
        return next((details for details in reversed(self.containers) if service_of(details) == service), None)

    def with_restart_policies(self, policies: Mapping[str, str]) -> DockerRecord:
        """Return the record with these policies, as a Compose file writes them, by the containers' IDs."""

        def changed(details: Details) -> Details:
            name, _, retries = policies[details["Id"]].partition(":")
            policy = {"Name": name, "MaximumRetryCount": int(retries or 0)}
            return {**details, "HostConfig": {**details["HostConfig"], "RestartPolicy": policy}}

        return replace(self, containers=tuple(changed(c) if c["Id"] in policies else c for c in self.containers))

    def with_removed(self, earlier: DockerRecord, services: Sequence[str]) -> DockerRecord:
        """Add what an earlier record has of services without a container, as after `docker compose down`."""
        removed = tuple(details for details in earlier.all_containers if service_of(details) in services)
        used = {name for details in removed for name in (*details["Networks"], *volume_names(details))}
        return DockerRecord(
            containers=self.containers,
            removed=removed,
            networks={name: network for name, network in earlier.networks.items() if name in used} | {**self.networks},
            volumes={name: volume for name, volume in earlier.volumes.items() if name in used} | {**self.volumes},
        )


def service_of(container: Details) -> str:
    """Return the service of a recorded container, or its name if Compose has not created it."""
    labels = container["Config"]["Labels"] or {}
    # An image that Compose has built passes on the label of its service, but not the other one.
    return str(labels[f"{_COMPOSE}.service"] if f"{_COMPOSE}.oneoff" in labels else container["Name"].lstrip("/"))


def volume_names(container: Details) -> list[str]:
    return [mount["Name"] for mount in container["Mounts"] if mount["Type"] == "volume"]


def container_request(container: Details, record: DockerRecord) -> dict[str, Any]:
    """Return all that creates a container again: its name, `Config`, `HostConfig`, and the settings of its networks.

    It names other containers and networks by their names, and keeps the anonymous volumes.
    """
    names = {details["Id"]: details["Name"].lstrip("/") for details in (*record.containers, *record.networks.values())}
    host = json.loads(
        re.sub(r"\b[0-9a-f]{64}\b", lambda id_: names.get(id_[0], id_[0]), json.dumps(container["HostConfig"]))
    )
    config, short_id = {**container["Config"]}, container["Id"][:12]
    if config["Hostname"] == short_id or host["NetworkMode"].startswith(("host", "container:")):
        config["Hostname"] = ""
    named = {bind.partition(":")[0] for bind in host.get("Binds") or ()}
    named |= {mount.get("Source") for mount in host.get("Mounts") or ()}
    for mount in sorted(container["Mounts"], key=lambda mount: mount["Destination"]):
        if is_anonymous(mount.get("Name") or "") and mount["Name"] not in named:
            others = [other for other in host.get("Mounts") or () if other["Target"] != mount["Destination"]]
            own = {"Type": "volume", "Source": mount["Name"], "Target": mount["Destination"]}
            host["Mounts"] = [*others, own if mount["RW"] else {**own, "ReadOnly": True}]
    networks = {}
    for name, endpoint in container["Networks"].items():
        networks[name] = {key: value for key, value in endpoint.items() if key not in _ASSIGNED_TO_ENDPOINT}
        # Before version 26, Docker adds the short ID at a start.
        networks[name]["Aliases"] = [alias for alias in endpoint.get("Aliases") or () if alias != short_id]
        if record.networks.get(name, {}).get("Driver") == "macvlan":  # The router of that network may know it.
            networks[name]["MacAddress"] = endpoint["MacAddress"]
    return {"Name": container["Name"].lstrip("/"), "Config": config, "HostConfig": host, "Networks": networks}


def digest(record: DockerRecord) -> str:
    """Return a digest of all that creates the containers again."""
    requests = [container_request(details, record) for details in record.containers]
    return hashlib.sha256(json.dumps(requests, sort_keys=True).encode()).hexdigest()


def settings_of(network_or_volume: Details) -> dict[str, Any]:
    """Return all that creates a network or a volume again."""
    return {key: value for key, value in network_or_volume.items() if key not in _ASSIGNED}


def differences(stored: DockerRecord, running: DockerRecord) -> Iterator[str]:
    """Yield each field in which what a restore creates differs from what runs, without its values."""
    by_name = {details["Name"]: details for details in stored.containers}
    for details in running.containers:
        if not (earlier := by_name.get(details["Name"])):
            yield f"the snapshot is from before the service {service_of(details)} was deployed"
        elif earlier["Image"] != details["Image"]:
            yield f"{service_of(details)} runs another image than the snapshot names"
        elif fields := [*_differing(container_request(earlier, stored), container_request(details, running))]:
            yield f"a lost machine would get {service_of(details)} with another {', '.join(fields)}"
    for kind, earlier_ones, present in (
        ("network", stored.networks, running.networks),
        ("volume", stored.volumes, running.volumes),
    ):
        for name in sorted(earlier_ones.keys() & present.keys()):  # The containers' differences name a new one.
            if fields := [*_differing(settings_of(earlier_ones[name]), settings_of(present[name]))]:
                yield f"a lost machine would get the {kind} {name} with another {', '.join(fields)}"


def _differing(first: Mapping[str, Any], second: Mapping[str, Any], prefix: str = "") -> Iterator[str]:
    """Yield the paths of the fields that differ. Docker writes an empty value in several ways."""
    for key in sorted(first.keys() | second.keys()):
        one, other = first.get(key), second.get(key)
        if key == "Env":
            one, other = (dict(entry.partition("=")[::2] for entry in entries or ()) for entries in (one, other))
        if key in _SETS:
            names = sorted(
                name for name in {**(one or {}), **(other or {})} if (one or {}).get(name) != (other or {}).get(name)
            )
            yield from (f"{prefix}{key}.{name}" for name in names)
        elif isinstance(one, dict) and isinstance(other, dict):
            yield from _differing(one, other, f"{prefix}{key}.")
        elif (one or None) != (other or None):
            yield prefix + key
