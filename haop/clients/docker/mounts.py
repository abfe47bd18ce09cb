"""The mounts of a container, from a result of `docker inspect`, and the ways around one that Docker cannot make.

If the source of a mounted file is deleted, Docker creates a folder in its place, and cannot mount that on a file.
"""

import re
from collections.abc import Mapping
from contextlib import AbstractContextManager
from pathlib import PurePosixPath
from typing import Any

import docker

from haop.clients.docker import temporary

_LEFT_OUT = "io.haop.mounts-left-out"  # a label: SOURCE:TARGET on each line


def holding(container: Mapping[str, Any], path: PurePosixPath) -> Mapping[str, Any] | None:
    """Return the mount that has this path; None if the path is in the container's own files."""
    inside = [each for each in container["Mounts"] if path.is_relative_to(each["Destination"])]
    return max(inside, key=lambda each: len(each["Destination"]), default=None)


def binds(container: Mapping[str, Any]) -> dict[str, str]:
    """Return the source of each bind mount, by its target."""
    return {each["Destination"]: each["Source"] for each in container["Mounts"] if each["Type"] == "bind"}


def named_in(error: str, sources: Mapping[str, str]) -> dict[str, str]:
    """Return the bind mounts that an error of Docker names. Docker has no codes for a failed start."""
    whole_path = r"(?<![\w./-])(/host_mnt)?{}(?![\w./-])"  # Docker Desktop adds that prefix
    return {at: source for at, source in sources.items() if re.search(whole_path.format(re.escape(source)), error)}


def alone(client: docker.APIClient, image: str, mount: Mapping[str, Any]) -> AbstractContextManager[str]:
    """Return a context with a container that has only this mount, and is never started."""
    only = {"Type": mount["Type"], "Source": mount.get("Name") or mount["Source"], "Target": mount["Destination"]}
    only |= {"ReadOnly": not mount["RW"]} | ({"VolumeOptions": {"NoCopy": True}} if mount.get("Name") else {})
    return temporary.container(client, image, temporary.NO_PROGRAM, {"mounts": [only]})


def without(definition: Mapping[str, Any], sources: Mapping[str, str]) -> dict[str, Any]:
    """Return a container's definition without these bind mounts. For Compose, such a container is outdated."""
    config, host = definition["config"], definition["host_config"]
    lines = [*left_out(config), *(f"{source}:{at}" for at, source in sources.items())]
    labels = {**config["Labels"], _LEFT_OUT: "\n".join(lines), "com.docker.compose.config-hash": ""}
    volumes: dict[str, object] = {at: {} for at in config.get("Volumes") or () if at not in sources}
    kept = {
        "Binds": [each for each in host.get("Binds") or () if each.split(":")[1] not in sources],
        "Mounts": [each for each in host.get("Mounts") or () if each["Target"] not in sources],
    }
    return {**definition, "config": {**config, "Labels": labels, "Volumes": volumes}, "host_config": {**host, **kept}}


def left_out(config: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the mounts that `without` has removed from the container with this configuration, as SOURCE:TARGET."""
    return tuple(config["Labels"].get(_LEFT_OUT, "").splitlines())
