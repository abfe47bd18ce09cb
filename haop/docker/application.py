"""Runs `docker compose` for the project of an adopted application, as its user would: with this shell's variables."""

import json
import os
from pathlib import Path
from typing import Any

from haop.model.adoption import ComposeProject
from haop.system.programs import run

_START_SECONDS = 600.0  # an image may have to be pulled or built


def service(project: ComposeProject, name: str) -> dict[str, Any]:
    """What all files of the project together say about a service.

    Raises:
        CommandFailed: Compose cannot read them, or they have no such service.
    """
    found: dict[str, Any] = json.loads(_compose(project, "config", "--format", "json", name))["services"][name]
    return found


def start(project: ComposeProject, name: str) -> None:
    """Create the container of one service anew if its files have changed, and start it."""
    _compose(project, "up", "--detach", "--no-deps", name)


def _compose(project: ComposeProject, *arguments: str) -> str:
    options = ["--project-name", project.name, "--project-directory", project.folder]
    options += [word for file in project.env_files for word in ("--env-file", file)]
    options += [word for file in project.files for word in ("--file", file)]
    argv = ("docker", "compose", *options, *arguments)
    return run(argv, environment=os.environ, cwd=Path(project.folder), timeout=_START_SECONDS).stdout
