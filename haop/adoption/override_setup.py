"""Renders the first override of a service, and installs an override in its Compose file."""

import os
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from haop.adoption.facts import OldContainer, OldServer
from haop.application import compose_project, override_file, override_text
from haop.application.adoption_record import AdoptedVolume
from haop.application.markers import END
from haop.application.override import Override
from haop.endpoint import adopted_service
from haop.errors import HaopError
from haop.model.config.spec import ClusterSpec
from haop.project import rendering
from haop.system import state_file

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
    """Return the Compose override that turns the database's service into a proxy to the cluster; no file is written.

    Args:
        old: the container of a Compose service.
        server: the server in that container.
        config: the merged Compose configuration of that service.
        folder: the folder of the new haop project.
        spec: the new cluster.
        image: the image for the service; None: its own.
    """
    data_volume, project = AdoptedVolume.of(old.mounts, server.data, server.major), old.project
    assert data_volume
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
            "mount": data_volume.mount,
            "variables": variables,
            "on_default": config.get("networks") == {"default": None},  # implicit; naming a network drops it
        }
    )
    text = override_text.for_cluster(text, spec, image)
    return Override(project=project, service=old.service, file="", copy=None, text=text)


def install(override: Override, volume: str, *, former: Override | None = None) -> None:
    """Add the override to its file, in place of the `former` one, and verify the merged configuration. Idempotent.

    Raises:
        HaopError: the service would not be the endpoint, or would mount the volume; the files are unchanged.
    """
    if not (former and override_file.is_written(former)):
        if not override_file.is_written(override):
            override_file.write(override, verify=partial(_verify, volume=volume))
    elif former.file == override.file:
        override_file.write(override, verify=override_file.verified_service)
    else:
        file = Path(former.file).resolve()
        content, mode = file.read_bytes(), file.stat().st_mode & 0o777
        override_file.remove(former)  # first, because Compose rejects an override that it reads twice
        try:
            install(override, volume)
        except BaseException:
            state_file.replace(file, content, mode=mode)
            raise


def _verify(override: Override, volume: str) -> None:
    if compose_project.mounts_of_volume(override_file.verified_service(override, "update Docker Compose"), volume):
        raise HaopError(
            f"{override.service} mounts {volume} twice", hint="remove its second mount from your Compose file"
        )
