"""Finds the clusters of this machine that belong to a folder without haop's files, as after `git clean`."""

import os
import re
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path

from haop.core.project import identity
from haop.core.project.names import ENV
from haop.core.state import directory
from haop.errors import HaopError
from haop.model.config import reading

_NAME_KEY = re.compile(r"""(?m)^name:\s*["']?([\w-]+)["']?\s*(#.*)?$""")
_NAME_VARIABLE = "COMPOSE_PROJECT_NAME"
_DOCKER_SECONDS = 5  # every command outside a project waits for that answer, also `haop list`


@dataclass(frozen=True, slots=True)
class KnownCluster:
    """A cluster, and the place of its project folder."""

    name: str
    root: Path
    is_protected: bool  # a container, and no cluster of haop's nodes


def clusters_of(folder: Path) -> list[KnownCluster]:
    """Return the clusters whose project folder was `folder`, or lay in it.

    If there is none, return the projects that protect a service of the Compose project in `folder`: a new release.
    """
    recorded, protected = list[KnownCluster](), list[tuple[str, KnownCluster]]()
    for state_directory in identity.state_directories():
        root, name = identity.project_folder_of(state_directory), directory.cluster_name(state_directory)
        if not (root and name):
            continue
        container = identity.read_protected_container(state_directory)
        if folder in {root, root.parent}:
            recorded.append(KnownCluster(name, root, is_protected=bool(container)))
        elif project := container.get("project"):
            protected.append((project, KnownCluster(name, folder / root.name, is_protected=True)))
    if recorded or not (protected and any(folder.glob("*compose*.y*ml"))):
        return recorded
    names = _running_projects(folder) or {_declared_project(folder)}
    return [cluster for project, cluster in protected if project in names]


def _running_projects(folder: Path) -> set[str]:
    """Return the names of the Compose projects that have created containers from the folder."""
    from haop.clients.docker import engine  # noqa: PLC0415 - Docker's library is slow to import

    with (
        suppress(HaopError),  # `haop join` reports Docker's failure
        closing(engine.connect(seconds=_DOCKER_SECONDS)) as client,
        engine.translate_errors("list the containers"),
    ):
        labels = (each["Labels"] or {} for each in client.containers(all=True))
        return {
            each["com.docker.compose.project"]
            for each in labels
            if Path(os.path.realpath(each.get("com.docker.compose.project.working_dir", "/"))) == folder
        }
    return set()


def _declared_project(folder: Path) -> str:
    """Return the name that a plain `docker compose` would give the folder's project."""
    from haop.core.project import env_file  # noqa: PLC0415 - its library is slow to import

    names = [os.environ.get(_NAME_VARIABLE)]
    with suppress(OSError, ValueError):
        names.append(env_file.values(reading.read_text(folder / ENV)).get(_NAME_VARIABLE))
    for file in sorted(folder.glob("*compose*.y*ml"), key=lambda each: len(each.name)):
        with suppress(OSError, ValueError):
            names += [found[1]] if (found := _NAME_KEY.search(reading.read_text(file))) else []
    return next(filter(None, names), re.sub(r"[^a-z0-9_-]", "", folder.name.lower()))
