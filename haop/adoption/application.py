"""The application's Compose project: runs `docker compose` with its files, as its containers were started."""

import json
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.adoption.record import ComposeProject, Override
from haop.docker.compose import reason_without_values
from haop.errors import CommandFailed
from haop.system import state_file
from haop.system.programs import run

_SECONDS = 600.0  # an image may have to be pulled or built
_KEEP_IMAGES = ("--pull=missing",)  # in place of a pull_policy that pulls or builds at each start
# A second container of the service cannot have these.
_UNIQUE = ("ports", "container_name", "mac_address", "depends_on", "links", "post_start", "pre_stop")


def configuration(
    project: ComposeProject, *services: str, variables: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """The merged configuration of all Compose files, or that of some services.

    Raises:
        CommandFailed: Compose cannot read the files, or they have no such service.
    """
    found: dict[str, Any] = json.loads(_compose(project, "config", "--format", "json", *services, variables=variables))
    return found


def service(project: ComposeProject, name: str) -> dict[str, Any]:
    """The configuration of a service; its mounts have Docker's names of the volumes."""
    merged = configuration(project, name)
    return {**merged["services"][name], "volumes": mounts(merged, name)}


def mounts(merged: Mapping[str, Any], name: str) -> list[dict[str, Any]]:
    """Those of a service in a `configuration`, with Docker's names of the volumes."""
    names = {key: volume["name"] for key, volume in merged.get("volumes", {}).items()}
    own = merged["services"][name].get("volumes", ())
    return [{**mount, "source": names[mount["source"]]} if mount.get("source") in names else mount for mount in own]


def default_name(project: ComposeProject) -> str:
    """The name that Compose gives the project without `--project-name`."""
    return str(configuration(replace(project, name=""))["name"])


def build(project: ComposeProject, name: str) -> None:
    """Build the image of a service; its container stays."""
    _compose(project, "build", name)


def service_names(project: ComposeProject) -> list[str]:
    """Those of all profiles."""
    return sorted(_compose(project, "--profile", "*", "config", "--services").split())


def create(project: ComposeProject, *names: str, keeps_images: bool = False) -> None:
    """Replace the containers of these services, if their configuration has changed; do not start them."""
    _compose(project, "up", "--no-start", "--no-deps", *_KEEP_IMAGES * keeps_images, *names)


def start(project: ComposeProject, *names: str, keeps_images: bool = False) -> None:
    """Start only these services, in their order; Compose recreates a container if its configuration has changed."""
    _compose(project, "up", "--detach", "--no-deps", *_KEEP_IMAGES * keeps_images, *names)


def run_beside(override: Override, container: str, private: Path, variables: Mapping[str, str] | None = None) -> None:
    """Start a container of the service as it is with the override, under another name, while the old one runs."""
    lines, merged = private / "rehearsal.yaml", private / "secrets" / "rehearsal.json"
    with temporary(lines, override.text):
        found = configuration(_with_files(override, [*existing_files(override.project), str(lines)]), override.service)
    own = {key: value for key, value in found["services"][override.service].items() if key not in _UNIQUE}
    own["environment"] = {**own["environment"], **(variables or {})}
    found["services"] = {override.service: {**own, "networks": [*own["networks"]]}}  # without addresses and aliases
    with temporary(merged, json.dumps(found)):
        _compose(_with_files(override, [str(merged)]), "run", "--detach", "--name", container, override.service)


def existing_files(project: ComposeProject) -> list[str]:
    return [file for file in project.files if Path(file).exists()]


def _with_files(override: Override, files: Sequence[str]) -> ComposeProject:
    return replace(override.project, files=files)


@contextmanager
def temporary(path: Path, text: str) -> Iterator[None]:
    """A file that may have the application's secrets."""
    state_file.replace(path, text, mode=0o600, durable=False)
    try:
        yield
    finally:
        path.unlink(missing_ok=True)


def _compose(project: ComposeProject, *arguments: str, variables: Mapping[str, str] | None = None) -> str:
    options = [*(["--project-name", project.name] if project.name else []), "--project-directory", project.folder]
    options += [reference for file in project.env_files for reference in ("--env-file", file)]
    options += [reference for file in existing_files(project) or project.files for reference in ("--file", file)]
    argv = ("docker", "compose", *options, *arguments)
    environment = {**os.environ, "PWD": project.folder, **(variables or {})}  # a file may mount ${PWD}/data
    try:
        return run(argv, environment=environment, cwd=Path(project.folder), timeout=_SECONDS).stdout
    except CommandFailed as error:
        if reason := reason_without_values(error.output):
            raise CommandFailed(reason, hint=f"see the value, in {project.folder}: docker compose config") from None
        raise
