"""Orphans: containers and volumes of the stack that `haop.toml` no longer names."""

from contextlib import suppress

from docker.errors import NotFound

from haop.clients.docker import placeholder_containers
from haop.clients.docker.containers import IDENTITY, Containers
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors
from haop.clients.docker.volumes import INTERNAL

_PROJECT, _SERVICE = "com.docker.compose.project", "com.docker.compose.service"
_VOLUME = "com.docker.compose.volume"


def find(containers: Containers, project: str) -> set[str]:
    """Return the services of a project that have a container or a volume of this cluster."""
    containers.check_all()
    mine = f"{_PROJECT}={project}"
    with translate_errors("list containers and volumes"):
        listed = containers.client.containers(all=True, filters={"label": [mine, "com.docker.compose.oneoff=False"]})
        volumes = containers.client.volumes(filters={"label": mine})["Volumes"] or []
    names = {volume["Labels"][_VOLUME] for volume in volumes}
    # A failover waits for this, so only the volumes that the list leaves in doubt get a request of their own.
    ours = {volume["Name"] for volume in volumes if volume["Labels"].get(IDENTITY) == containers.identity}
    certain = {name for name in names - containers.adopted.keys() if f"{containers.project}_{name}" in ours}
    found = {c["Labels"][_SERVICE] for c in listed} | certain | set(filter(containers.volume_exists, names - certain))
    return found - {c["Labels"][_SERVICE] for c in listed if INTERNAL in c["Labels"]}


def internal(containers: Containers) -> set[str]:
    """Return the services that haop has added to the stack by itself."""
    labels = [f"{_PROJECT}={containers.project}", INTERNAL, "com.docker.compose.oneoff=False"]
    with translate_errors("list containers"):
        return {c["Labels"][_SERVICE] for c in containers.client.containers(all=True, filters={"label": labels})}


def projects_with(docker: Docker, volume: str) -> set[str]:
    """Return the projects of all clusters that have a volume of this name."""
    with translate_errors("list volumes"):
        found = docker.client.volumes(filters={"label": [f"{_VOLUME}={volume}", IDENTITY]})["Volumes"] or []
    return {each["Labels"][_PROJECT] for each in found}


def volumes(containers: Containers) -> frozenset[tuple[str, str]]:
    """Return the volumes of this cluster, each with the time of its creation."""
    with translate_errors("list volumes"):
        found = containers.client.volumes(filters={"label": f"{IDENTITY}={containers.identity}"})["Volumes"] or []
    return frozenset((volume["Name"], volume["CreatedAt"]) for volume in found)


def former_name(containers: Containers, identity: str, project: str) -> str | None:
    """Return the former project name of this cluster's volumes, if its name in `haop.toml` was changed; else None."""
    with translate_errors("list volumes"):
        volumes = containers.client.volumes(filters={"label": f"{IDENTITY}={identity}"})["Volumes"] or []
    return next((name for v in volumes if (name := v["Labels"].get(_PROJECT, project)) != project), None)


def remove(containers: Containers, project: str, name: str) -> None:
    """Remove the container, then the volume; safe to repeat after a failure."""
    has_volume = containers.volume_exists(name)  # refuses another cluster's volume
    with translate_errors(f"remove {name}"):
        if found := containers.inspect(name):
            containers.client.remove_container(found["Id"], force=True)
        if has_volume:
            placeholder_containers.release_data(containers)
            placeholder_containers.release_volume(containers, f"{project}_{name}")
            with suppress(NotFound):
                containers.client.remove_volume(f"{project}_{name}")
