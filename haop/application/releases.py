"""Tells from which folder a Compose project runs, if each of its releases is deployed into a new one."""

from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from haop.clients.docker.engine import connect, translate_errors
from haop.errors import HaopError

_COMPOSE = "com.docker.compose"


def runs_from(project: str, folder: Path) -> bool:
    """Return whether the Compose project with this name was last deployed from the folder; False if that is unknown."""
    labels = [f"{_COMPOSE}.project={project}", f"{_COMPOSE}.oneoff=False"]
    # Without an answer the folder stays a copy, and the refusal names the way to take over.
    with suppress(HaopError, OSError), closing(connect()) as client, translate_errors("list containers"):
        deployed = last_deployed(client.containers(all=True, filters={"label": labels}))
        return deployed is not None and deployed.samefile(folder)
    return False


def last_deployed(containers: Sequence[Mapping[str, Any]]) -> Path | None:
    """Return the folder of the newest container that runs, or else of the newest one. Docker lists the newest first.

    The older ones say nothing: Compose keeps each container whose configuration a release has not changed.
    """
    running_first = sorted(containers, key=lambda container: container["State"] != "running")
    folders = (container["Labels"].get(f"{_COMPOSE}.project.working_dir") for container in running_first)
    return next((Path(folder) for folder in folders if folder), None)
