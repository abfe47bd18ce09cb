"""Finds the passwords that the application's containers have."""

import re
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from typing import Any

from haop.application import compose_project, containers, logins
from haop.application.data_mounts import SERVICE
from haop.application.docker_record import Details
from haop.application.logins import Credentials
from haop.clients.docker.daemon import Docker
from haop.core.cluster import Cluster
from haop.core.project import ENV
from haop.errors import HaopError
from haop.model.config.container import NODE
from haop.model.settings import SUPERUSER
from haop.restore import compose_service

_NAMES_A_SECRET = re.compile(r"(?i)pass|pwd|secret")


@dataclass(frozen=True, slots=True)
class Password:
    """A value that may be a password, and where it is."""

    service: str
    value: str = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Clients:
    """What the containers say about the application's logins, the most certain first."""

    credentials: Sequence[Credentials] = ()
    values: Sequence[Password] = ()  # of any variable; those of the database's own service come last
    initial: Sequence[Password] = ()  # the image's for a new database, and that of `.env`: both are often outdated
    containers: Mapping[str, Details] = field(default_factory=dict, repr=False)  # without the database's
    current: Collection[str] = ()  # the application's services, without those that may have stopped long ago


def find(cluster: Cluster) -> Clients:
    """Return the logins in the application's containers; in its Compose files, if it has no container.

    Raises:
        HaopError: Docker does not answer.
    """
    spec, service = cluster.project.spec, compose_service.of(cluster.project)
    if not (service or spec.container):
        return Clients()
    server: Details | None = cluster.runtime.containers(NODE).inspect(NODE) if spec.container else None
    labels = (server["Config"]["Labels"] or {}) if server else {}
    project = service.project if service else labels.get("com.docker.compose.project")
    database = service.name if service else labels.get(SERVICE, "the database's container")
    docker = Docker()
    with closing(docker.client):
        found = containers.of_project(docker, project) if project else {}
        if server := server or found.get(database):
            found = {**containers.naming(docker, server), **found, database: server}
    config: dict[str, Any] = {"services": {database: {}}}
    if service and service.files and found.keys() <= {database}:
        with suppress(HaopError, OSError):  # the files may be on another machine; the outcome says what is unknown
            config = compose_project.configuration(service.files)
    services = {name: containers.as_service(details) for name, details in found.items()}
    config["services"] = {database: {}, **config["services"], **services}
    others = {name: details for name, details in found.items() if name != database}
    clients = of_config(config, database, others, {SUPERUSER, "postgresql", spec.owner, spec.database, database})
    if spec.container:
        return clients
    in_env = Password(f"haop's {ENV}", cluster.secrets.database_password)
    return replace(clients, initial=(*clients.initial, in_env))


def of_config(config: Mapping[str, Any], database: str, found: Mapping[str, Details], words: set[str]) -> Clients:
    """Return the logins in a Compose configuration. One of `words` is a password only if its variable says so."""
    running = {name for name, details in found.items() if details["State"]["Running"]}
    credentials = [login for login in logins.credentials(config, database) if any(login.passwords)]
    # A container that has stopped long ago may have a former password. A younger one was stopped for the restore.
    youngest = max((found[login.service]["Created"] for login in credentials if login.service in running), default="")
    younger = {name for name, details in found.items() if details["Created"] > youngest}
    current = running | younger if found else config["services"].keys() - {database}
    in_use = {role for login in credentials if login.service in running for role in login.roles}
    credentials = [login for login in credentials if login.service in current or in_use.isdisjoint(login.roles)]
    values, initial = list[Password](), list[Password]()
    for service in sorted(config["services"], key=lambda name: (name == database, name not in running)):
        variables = logins.variables_of(config, service)
        of_image = {variables.get(name) for name in logins.INITDB_VARIABLES} if service == database else set()
        for name, value in variables.items():
            if value and (value not in words or _NAMES_A_SECRET.search(name)):
                is_initial = value in of_image and name != "PGPASSWORD"
                candidates = dict.fromkeys(logins.password_candidates([value]))
                (initial if is_initial else values).extend(Password(service, candidate) for candidate in candidates)
    return Clients(credentials=credentials, values=values, initial=initial, containers=found, current=current)
