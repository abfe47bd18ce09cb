"""Renders the first override of a service, and installs an override in its Compose file."""

import os
import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple

from haop.addons.endpoint import adopted_service
from haop.application import compose_project, database_image, override_file, override_text
from haop.application.adoption_record import AdoptedVolume
from haop.application.compose_project import ComposeProject
from haop.application.markers import END
from haop.application.override import Override
from haop.core.project import rendering
from haop.errors import HaopError
from haop.model.config.sections import image_layout
from haop.model.config.spec import ClusterSpec
from haop.steps.adoption.facts import OldContainer, OldServer
from haop.system import state_file

_INNER_PORT = 5432
_PORT_OPTION = re.compile(r"(?:^| )(?:-p ?|(?:--|-c)?port=)(\d+)")


class _ServiceFacts(NamedTuple):
    name: str
    mount: str  # of the data
    port: int
    lacks_user: bool  # it runs as postgres, without PGUSER
    has_health_check: bool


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
    lacks_user = old.user == "postgres" and "PGUSER" not in old.environment
    facts = _ServiceFacts(old.service, data_volume.mount, server.port, lacks_user, old.has_health_check)
    return _render(project, facts, config, folder, spec, image=image)


def render_from_files(project: ComposeProject, folder: Path, spec: ClusterSpec) -> Override:
    """Return the override for a service that has no container, as after a lost machine; no file is written.

    Raises:
        CommandFailed: Compose cannot read the files, or they lack the service.
    """
    name = str(spec.application.service)
    config, services = compose_project.service_config(project, name), compose_project.configuration(project)["services"]
    variables, layout = config.get("environment", {}), image_layout(spec.postgres)
    data = PurePosixPath(variables.get("PGDATA") or layout.data)
    mounts = [each["target"] for each in config["volumes"] if data.is_relative_to(each["target"])]
    port = _PORT_OPTION.search(f"{' '.join(config.get('command') or ())} port={variables.get('PGPORT')}")
    conditions = (each.get("depends_on", {}).get(name, {}).get("condition") for each in services.values())
    facts = _ServiceFacts(
        name=name,
        mount=max(mounts, key=len, default=layout.mount),
        port=int(port[1]) if port else _INNER_PORT,
        lacks_user=config.get("user") == "postgres" and "PGUSER" not in variables,
        has_health_check="service_healthy" in conditions,
    )
    image = database_image.image_for_override(spec, compose_project.image_of(config))
    return _render(project, facts, config, folder, spec, image=image)


def _render(
    project: ComposeProject,
    service: _ServiceFacts,
    config: Mapping[str, Any],
    folder: Path,
    spec: ClusterSpec,
    *,
    image: str | None,
) -> Override:
    variables = {"HAOP_PORT": str(service.port)} if service.port != _INNER_PORT else {}
    if service.lacks_user:  # the role that psql had without -U
        variables["PGUSER"] = "postgres"
    keys = dict(adopted_service.KEYS)
    if service.has_health_check and not config.get("healthcheck", {}).get("test"):
        # The image's check may look for the server's process or files, and other services may wait for it.
        keys["healthcheck"] = {"test": ["CMD", "pg_isready", "--host=127.0.0.1", f"--port={service.port}"]}
    relative = os.path.relpath(folder, Path(project.folder).resolve())
    text = rendering.override(
        {
            "heading": override_text.heading(relative, service.name),
            "end": END,
            "service": service.name,
            "cluster": spec.name,
            "keys": keys,
            "entries": override_text.entries(spec),
            "project": project.name,
            "folder": relative,
            "mount": service.mount,
            "variables": variables,
            "on_default": config.get("networks") == {"default": None},  # implicit; naming a network drops it
        }
    )
    text = override_text.for_cluster(text, spec, image)
    return Override(project=project, service=service.name, file="", copy=None, text=text)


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
