"""The application's Compose project: runs `docker compose` with its files, as its containers were started."""

import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from haop.application import references
from haop.clients.docker.compose import reason_without_values, with_usable_builder
from haop.errors import CommandFailed
from haop.system import state_file
from haop.system.files import file_type
from haop.system.programs import run

_SECONDS = 600.0  # an image may have to be pulled or built
_KEEP_IMAGES = ("--pull=missing",)  # in place of a pull_policy that pulls or builds at each start
DEFAULT_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeProject:
    """The application's Compose project, as its container was started."""

    name: str
    folder: str
    files: Sequence[str]
    env_files: Sequence[str] = ()

    @classmethod
    def around(cls, container: str) -> Self:
        """Return what stands for the project of a container of `docker run`; see `listing.of_stack`."""
        return cls(name=f"/{container}", folder="", files=())

    @property
    def variable_files(self) -> Sequence[str]:
        """The files from which Compose takes variables. The last one wins."""
        return self.env_files or [f"{self.folder}/.env"]


def configuration(
    project: ComposeProject, *services: str, variables: Mapping[str, str] | None = None
) -> dict[str, Any]:
    """Return the merged configuration of all Compose files, for all services or the named ones.

    Raises:
        CommandFailed: Compose cannot read the files, or they have no such service.
    """
    found: dict[str, Any] = json.loads(
        run_compose(project, "config", "--format", "json", *services, variables=variables)
    )
    return found


def service_config(project: ComposeProject, name: str) -> dict[str, Any]:
    """Return the configuration of a service; its mounts have Docker's names of the volumes."""
    merged = configuration(project, name)
    return {**merged["services"][name], "volumes": mounts(merged, name)}


def mounts(merged: Mapping[str, Any], name: str) -> list[dict[str, Any]]:
    """Return the mounts of a service in a merged configuration, with Docker's names of the volumes."""
    names = {key: volume["name"] for key, volume in merged.get("volumes", {}).items()}
    declared = merged["services"][name].get("volumes", ())
    return [
        {**mount, "source": names[mount["source"]]} if mount.get("source") in names else mount for mount in declared
    ]


def default_name(project: ComposeProject) -> str:
    """Return the name that Compose gives the project without `--project-name`."""
    return str(configuration(replace(project, name=""))["name"])


def build(project: ComposeProject, name: str) -> None:
    """Build the image of a service; its container stays."""
    run_compose(project, "build", name)


def service_names(project: ComposeProject) -> list[str]:
    """Return the names of the services of all profiles."""
    return sorted(run_compose(project, "--profile", "*", "config", "--services").split())


def create(project: ComposeProject, *names: str, keeps_images: bool = False) -> None:
    """Create these services' containers, or replace them if their configuration has changed; do not start them.

    With `keeps_images`, Compose pulls only missing images, whatever `pull_policy` says.
    """
    run_compose(project, "up", "--no-start", "--no-deps", *_KEEP_IMAGES * keeps_images, *names)


def start(project: ComposeProject, *names: str, keeps_images: bool = False, keeps_containers: bool = False) -> None:
    """Start only these services, in their order. Unless `keeps_containers`, a changed configuration gets a new one."""
    options = (*(_KEEP_IMAGES if keeps_images else ()), *(["--no-recreate"] if keeps_containers else ()))
    run_compose(project, "up", "--detach", "--no-deps", *options, *names)


def existing_files(project: ComposeProject) -> list[str]:
    """Return the project's Compose files that exist on disk."""
    return [file for file in project.files if file_type(Path(file))]


@contextmanager
def private_file(path: Path, text: str) -> Iterator[None]:
    """Provide a file that only this user can read during the block, for a text with the application's secrets."""
    state_file.make_folder(path.parent, mode=0o700)
    state_file.replace(path, text, mode=0o600, durable=False)
    try:
        yield
    finally:
        path.unlink(missing_ok=True)


def run_compose(project: ComposeProject, *arguments: str, variables: Mapping[str, str] | None = None) -> str:
    """Run `docker compose` for the project, and return its output. Raises `CommandFailed`, and refuses a huge file."""
    references.require_within_limits(existing_files(project), project.variable_files)
    options = [*(["--project-name", project.name] if project.name else []), "--project-directory", project.folder]
    options += [reference for file in project.env_files for reference in ("--env-file", file)]
    options += [reference for file in existing_files(project) or project.files for reference in ("--file", file)]
    argv = ("docker", "compose", *options, *arguments)
    environment = {**os.environ, "PWD": project.folder, **(variables or {})}  # a file may mount ${PWD}/data
    try:
        return with_usable_builder(
            lambda builder: run(
                argv, environment={**environment, **builder}, cwd=Path(project.folder), timeout=_SECONDS
            )
        ).stdout
    except CommandFailed as error:
        if reason := reason_without_values(error.output):
            raise CommandFailed(reason, hint=f"see the value, in {project.folder}: docker compose config") from None
        raise


def has_default_name(project: ComposeProject) -> bool:
    """Return whether Compose has named the project after its folder."""
    return project.name == name_for_folder(project.folder)


def name_for_folder(folder: str) -> str:
    """Return the name that Compose gives a project in the folder; empty if it cannot make one."""
    return re.sub(r"[^a-z0-9_-]", "", Path(folder).name.lower()).lstrip("_-")


def image_of(config: Mapping[str, Any]) -> str | None:
    """Return the image in a service's configuration; None if it is built."""
    return None if "build" in config else config.get("image")


def default_file(folder: Path) -> Path | None:
    """Return the file that a plain `docker compose` reads in the folder."""
    return next((folder / name for name in DEFAULT_NAMES if (folder / name).exists()), None)


def override_files(folder: Path) -> list[Path]:
    """Return the folder's override files, which a plain `docker compose` may read after the default file."""
    paths = ((folder / name).with_suffix(f".override{Path(name).suffix}") for name in DEFAULT_NAMES)
    return [*filter(os.path.lexists, paths)]


def mounts_of_volume(config: Mapping[str, Any], volume: str) -> list[Mapping[str, Any]]:
    """Return the mounts in a service's configuration that have this volume as their source."""
    return [mount for mount in config.get("volumes", ()) if mount.get("source") == volume]
