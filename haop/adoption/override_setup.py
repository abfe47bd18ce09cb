"""Renders the first override of a service, and installs an override in its Compose file."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from haop.adoption.facts import OldContainer, OldServer
from haop.application import compose_project, override_file, override_text
from haop.application.adoption_record import AdoptedVolume
from haop.application.markers import END
from haop.application.override import Override
from haop.application.override_file import _replace
from haop.endpoint import adopted_service
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.project import rendering

_INNER_PORT = 5432


def render(
    old: OldContainer,
    server: OldServer,
    config: Mapping[str, Any],
    folder: Path,
    spec: ClusterSpec,
    *,
    image: str | None,
) -> Override:
    """Render the lines; they have no file yet.

    Args:
        old: the container of a Compose service.
        server: the server in that container.
        config: the merged Compose configuration of that service.
        folder: the folder of the new haop project.
        spec: the new cluster.
        image: the image for the service; None: its own.
    """
    taken, project = AdoptedVolume.of(old.mounts, server.data, server.major), old.project
    assert taken
    assert project
    assert old.service
    variables = {"HAOP_PORT": str(server.port)} if server.port != _INNER_PORT else {}
    if old.user == "postgres" and "PGUSER" not in old.environment:  # the role that psql had without -U
        variables["PGUSER"] = "postgres"
    keys = dict(adopted_service.KEYS)
    if old.has_health_check and not config.get("healthcheck", {}).get("test"):
        # The image's check may look for the server's process or files, and other services may wait for it.
        keys["healthcheck"] = {"test": ["CMD", "pg_isready", "--host=127.0.0.1", f"--port={server.port}"]}
    relative = os.path.relpath(folder, Path(project.folder).resolve())
    text = rendering.override(
        {
            "heading": override_text.heading(relative, old.service),
            "end": END,
            "service": old.service,
            "cluster": spec.name,
            "keys": keys,
            "entries": override_text.entries(spec),
            "project": project.name,
            "folder": relative,
            "mount": taken.mount,
            "variables": variables,
            "on_default": config.get("networks") == {"default": None},  # implicit; naming a network drops it
        }
    )
    text = override_text.for_cluster(text, spec, image)
    return Override(project=project, service=old.service, file="", copy=None, text=text)


def install(override: Override, volume: str) -> None:
    """Add the override to its file, and verify the merged configuration. Idempotent.

    Raises:
        HaopError: the service would not be the endpoint, or would mount the volume; the file is unchanged.
    """
    if override_file.is_written(override):
        return
    override_file.append(override)
    try:
        _verify(override, volume)
    except BaseException:
        override_file.remove(override)
        raise


def move(old: Override, new: Override, volume: str) -> None:
    """As `write`, and take the lines out of their former file. First that: Compose rejects them if it reads both."""
    if override_file.is_written(old) and old.file == new.file:
        override_file.update(new)
        return
    if not override_file.is_written(old):
        install(new, volume)
        return
    file = Path(old.file).resolve()
    before = file.read_bytes()
    override_file.remove(old)
    try:
        install(new, volume)
    except BaseException:
        _replace(file, before)
        raise


def _verify(override: Override, volume: str) -> None:
    if compose_project.mounts_of_volume(override_file.verified_service(override, "update Docker Compose"), volume):
        raise HaopError(
            f"{override.service} mounts {volume} twice", hint="remove its second mount from your Compose file"
        )
