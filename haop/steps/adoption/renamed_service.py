"""Follows a rename of the adopted service in the application's Compose files."""

import logging
import tempfile
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from haop.addons.endpoint.config import PrimaryEndpoint
from haop.application import (
    compose_project,
    database_image,
    override_file,
    override_text,
    start_command,
    without_override,
)
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.clients.docker import listing
from haop.clients.docker.containers import ADOPTED_SERVICE_OF
from haop.clients.docker.engine import translate_errors
from haop.core.cluster import Cluster
from haop.core.operations.apply import save_edits
from haop.core.project import CONFIG, Edit, Project, claims, toml_text
from haop.errors import CommandFailed
from haop.system.progress import Progress

_LOG = logging.getLogger(__name__)


def apply_rename(cluster: Cluster, progress: Progress) -> Cluster:
    """Give the override, `haop.toml` and the record the service's new name, and return the updated cluster.

    The container of the old name is replaced. Idempotent.
    """
    project, record = cluster.project, AdoptionRecord.read(cluster.project.root)
    if not (record and record.done and (old := record.override) and (name := new_name(project, record))):
        return cluster
    with progress.step(f"follow the service from {old.service} to {name}"):
        text = override_text.with_service(override_file.read(old), name)
        override_file.write(new := replace(old, service=name, text=text), verify=override_file.verified_service)
        edit = partial(toml_text.with_key, table="endpoint", key="service", value=name)
        cluster = save_edits(cluster.edited(Edit(CONFIG, edit)))
        with claims.claim(project, project.spec.application.sidecars):
            _replace_container(cluster, old.service, new)
        replace(record, override=new).save(project.root)  # last: only the record knows the old name
    _LOG.warning("clients of the host %s have no database until you run: %s", old.service, start_command.command(new))
    return cluster


def new_name(project: Project, record: AdoptionRecord) -> str | None:
    """Return the one service that has the adopted volume as its data, if the user's files lack the recorded one."""
    override = record.override
    if not (override and override_file.is_written(override)):
        return None
    with suppress(CommandFailed):
        database_image.declared_image(project, override)  # its cache spares most commands a run of Compose
        return None
    with suppress(CommandFailed), tempfile.TemporaryDirectory() as private:  # Compose reports its broken files
        merged = without_override.configuration(override, Path(private))
        names = [
            name
            for name in merged["services"]
            for mount in compose_project.mounts(merged, name)
            if (mount.get("source"), mount["target"]) == (record.taken.volume, record.taken.mount)
            and not mount.get("read_only")
        ]
        return names[0] if len(names) == 1 and override.service not in merged["services"] else None
    return None


def _replace_container(cluster: Cluster, old_name: str, override: Override) -> None:
    """Remove the container of the old name, without the signal that would stop the nodes. Start its successor."""
    containers = cluster.runtime.containers(PrimaryEndpoint.name)
    found = listing.of_service(containers.client, override.project.name, old_name)
    if not (found and ADOPTED_SERVICE_OF in found["Labels"]):
        return
    with translate_errors(f"remove the container of {old_name}"):
        containers.client.remove_container(found["Id"], force=True)
    renew = compose_project.start if found["State"] == "running" else compose_project.create
    renew(override.project, override.service)
    containers.exists(PrimaryEndpoint.name)  # finds the new container
