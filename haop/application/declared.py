"""Reads the services and mounts of an application's Compose files, in a form that is valid on every machine.

A follower plans before it has these files. So paths stay relative to the folder or to the user's home, the
project's name is a placeholder, and each machine puts in its own values.
"""

import os
import re
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from haop.application import compose_project
from haop.application.compose_project import ComposeProject
from haop.application.path_origins import PathOrigins
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.errors import CommandFailed

PROJECT = "${COMPOSE_PROJECT_NAME}"
_PROJECT_MARK = "haop-any-project"


@dataclass(frozen=True, slots=True, kw_only=True)
class DeclaredMount:
    """A volume, bind mount, secret or config of a service, as the Compose files declare it."""

    service: str
    target: str
    source: str  # Docker's name of a volume, or a path that begins with ".", "~" or "/"; "": an anonymous volume
    key: str | None = None  # of a volume, in the Compose file
    volume: str | None = None  # Docker's name of it, also if its source is a folder
    is_external: bool = False
    storage: str | None = None  # the driver or the file system of a volume that is no plain folder
    is_file: bool = False  # a secret or a config

    @property
    def name(self) -> str:
        """The volume's key in the Compose file, or else the mount's source, or else "TARGET of SERVICE"."""
        return self.key or self.source or anonymous_name(self.target, self.service)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeclaredProject:
    """The services and mounts that the Compose files declare."""

    project: str  # `PROJECT` if Compose names it after its folder
    mounts: tuple[DeclaredMount, ...]
    services: Mapping[str, Mapping[str, Any]]  # the configurations of all but adopted databases
    database_image: str | None = None


@dataclass(frozen=True, slots=True)
class ComposeLocation:
    """The folder and the name of the application's Compose project on one machine."""

    folder: str
    project: str

    @classmethod
    def of(cls, project: ComposeProject) -> Self:
        return cls(project.folder, project.name)

    def named(self, text: str) -> str:
        """Return the text with the Compose project's name in place of its placeholder."""
        return text.replace(PROJECT, self.project)

    def locate(self, source: str) -> str:
        """Return the absolute path or the volume name that a mount's source has on this machine.

        >>> location = ComposeLocation("/srv/shop", "shop")
        >>> [location.locate(each) for each in (".", "../media", "/data", f"{PROJECT}_uploads")]
        ['/srv/shop', '/srv/media', '/data', 'shop_uploads']
        """
        source = self.named(source)
        if source.startswith("~"):
            return os.path.normpath(f"{Path.home()}/{source[1:]}")
        if source.startswith((".", "/")):
            return os.path.normpath(Path(self.folder, source))
        return source

    def real(self, source: str) -> str:
        """Return the path or the volume name of a mount's source on this machine, with symbolic links resolved."""
        location = self.locate(source)
        return os.path.realpath(location) if location.startswith("/") else location


def read(project: ComposeProject, *databases: str, variables: Mapping[str, str] | None = None) -> DeclaredProject:
    """Return the services and mounts of a Compose project, with all profiles. `databases` are services.

    Raises:
        CommandFailed: Compose cannot read the files.
    """
    with tempfile.TemporaryDirectory() as private:
        origins = PathOrigins(Path(private), project.folder)
        config = _configuration(project, origins, Path(private), variables or {})
    services = config["services"]
    others = {
        name: {**each, "image": _unmarked(each.get("image") or f"{config['name']}-{name}")}
        for name, each in services.items()
        if name not in databases and ADOPTED_SERVICE_OF not in each.get("labels", {})
    }
    return DeclaredProject(
        project=_unmarked(config["name"]),
        mounts=tuple(mount for name in services for mount in _mounts(config, name, origins)),
        services=others,
        database_image=compose_project.image_of(services.get(databases[0], {})) if databases else None,
    )


def anonymous_name(target: str, service: str) -> str:
    """Return the name by which haop knows a service's anonymous volume."""
    return f"{target} of {service}"


def storage_of(driver: str | None, options: Mapping[str, str]) -> str | None:
    """Return a volume's driver or file system type; None if the volume is a plain local folder."""
    if driver not in {None, "local"}:
        return driver
    return None if bound_folder(options) else options.get("type")


def bound_folder(options: Mapping[str, str]) -> str | None:
    """Return the host folder that a volume's driver options bind; None if they bind none."""
    return options.get("device") if re.search(r"(^|,)r?bind(,|$)", options.get("o", "")) else None


def _configuration(
    project: ComposeProject, origins: PathOrigins, private: Path, variables: Mapping[str, str]
) -> dict[str, Any]:
    """Return the merged configuration, read through the links of `origins`, with a mark for the default name."""
    default = private / "name.yaml"  # a name in the user's files or variables replaces it
    default.write_text(f"name: {_PROJECT_MARK}\n", encoding="utf-8")
    linked = replace(
        project,
        name="" if compose_project.has_default_name(project) else project.name,
        folder=origins.folder,
        files=[str(default), *map(origins.linked, project.files)],
    )
    try:
        return compose_project.configuration(
            linked, variables={**variables, "HOME": origins.home, "COMPOSE_PROFILES": "*"}
        )
    except CommandFailed:  # a profile that is never started may lack its env_file
        compose_project.configuration(project, variables=variables)  # its error has the real paths
        return compose_project.configuration(linked, variables={**variables, "HOME": origins.home})


def _mounts(config: Mapping[str, Any], name: str, origins: PathOrigins) -> Iterator[DeclaredMount]:
    service = config["services"][name]
    for each in service.get("volumes", ()):
        mount = DeclaredMount(service=name, target=origins.absolute(each["target"]), source="")
        if each["type"] == "bind":
            yield replace(mount, source=origins.portable(_unmarked(each["source"])))
        elif each["type"] == "volume" and each.get("source"):
            yield _volume_mount(mount, each["source"], config["volumes"][each["source"]], origins)
        elif each["type"] == "volume":
            yield mount
    for kind in ("secrets", "configs"):
        for each in service.get(kind, ()):
            if file := config[kind][each["source"]].get("file"):
                yield DeclaredMount(
                    service=name, target=each["source"], source=origins.portable(_unmarked(file)), is_file=True
                )


def _volume_mount(mount: DeclaredMount, key: str, volume: Mapping[str, Any], origins: PathOrigins) -> DeclaredMount:
    name, options = _unmarked(volume["name"]), volume.get("driver_opts", {})
    device = bound_folder(options)
    return replace(
        mount,
        source=origins.portable(_unmarked(device)) if device else name,
        key=key,
        volume=name,
        is_external=bool(volume.get("external")),
        storage=storage_of(volume.get("driver"), options),
    )


def _unmarked(text: str) -> str:
    return text.replace("$$", "$").replace(_PROJECT_MARK, PROJECT)
