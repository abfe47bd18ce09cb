"""Describes the application's containers, running or not, in the terms of a Compose configuration."""

import hashlib
import json
from pathlib import PurePosixPath
from typing import Any

from haop.application import logins
from haop.application.docker_record import Details, service_of
from haop.clients.docker import listing
from haop.clients.docker.containers import IDENTITY
from haop.clients.docker.daemon import Docker
from haop.clients.docker.engine import translate_errors

_COMPOSE = "com.docker.compose"
_SECRETS = PurePosixPath("/run/secrets")


def of_project(docker: Docker, project: str) -> dict[str, Details]:
    """Return a container of each service of a Compose project: the newest that runs, or else the newest."""
    return {service_of(details): details for details in all_of_project(docker, project)}


def all_of_project(docker: Docker, project: str) -> list[Details]:
    """Return the containers of a Compose project, the oldest first, and those that run last."""
    listed = listing.services_of(docker.client, project)
    listed.sort(key=lambda entry: (entry["State"] == "running", entry["Created"]))
    return [details for _, details in listing.inspected(docker.client, listed)]


def naming(docker: Docker, database: Details) -> dict[str, Details]:
    """Return, by their names, the containers of other projects whose variables name the database's container.

    The name of its service does not count: another project may have a service of that name, too.
    """
    project, name = database["Config"]["Labels"].get(f"{_COMPOSE}.project", ""), database["Name"].lstrip("/")
    if not (networks := [*database["NetworkSettings"]["Networks"]]):
        return {}
    with translate_errors("list containers"):
        listed = docker.client.containers(all=True, filters={"network": networks})
    others = (
        entry
        for entry in listed
        if entry["Id"] != database["Id"]
        and entry["Labels"].get(f"{_COMPOSE}.project") != project
        and IDENTITY not in entry["Labels"]
    )
    return {
        details["Name"].lstrip("/"): details
        for _, details in listing.inspected(docker.client, others)
        if logins.names_host(environment(details).values(), {name})
    }


def as_service(details: Details) -> dict[str, Any]:
    """Return those keys of a container's service that `logins` reads."""
    config, mounts = details["Config"], details["Mounts"]
    targets = (PurePosixPath(mount["Destination"]) for mount in mounts)
    secrets = {f"{target.name}_FILE": str(target) for target in targets if target.parent == _SECRETS}
    needed = (config["Labels"] or {}).get(f"{_COMPOSE}.depends_on", "").split(",")
    networks = details["NetworkSettings"]["Networks"]
    return {
        "container_name": details["Name"].lstrip("/"),
        "hostname": config["Hostname"],
        "environment": {name: value.replace("$", "$$") for name, value in (secrets | environment(details)).items()},
        "volumes": [
            {"type": mount["Type"], "source": mount.get("Source"), "target": mount["Destination"]} for mount in mounts
        ],
        "depends_on": [entry.partition(":")[0] for entry in needed],
        "networks": {name: {"aliases": network.get("Aliases") or ()} for name, network in networks.items()},
    }


def settings_digest(details: Details) -> str:
    """Return a digest of what a container runs, and on which files.

    Compose's own hash changes with its version, and with a rotated password, neither of which is a deployment.
    """
    config = details["Config"]
    mounts = sorted(
        (mount["Destination"], mount["Source"] if mount["Type"] == "bind" else "") for mount in details["Mounts"]
    )
    content = [
        sorted((name, logins.without_password(name, value)) for name, value in environment(details).items()),
        mounts,
        *(config.get(key) or None for key in ("Cmd", "Entrypoint", "User", "WorkingDir")),
    ]
    return hashlib.sha256(json.dumps(content).encode()).hexdigest()


def environment(details: Details) -> dict[str, str]:
    """Return the variables of an inspected container."""
    return dict(entry.partition("=")[::2] for entry in details["Config"].get("Env") or ())
