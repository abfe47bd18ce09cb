"""Works out the override that a cluster needs: its form, the image, and the settings."""

from dataclasses import replace

from haop.addons.endpoint import running
from haop.application import database_image, override_file, override_text, relocation
from haop.application.override import Override
from haop.core.cluster import Cluster
from haop.core.operations import render
from haop.core.operations.apply import apply
from haop.core.project import Project, load
from haop.system.progress import Progress


def updated_override(project: Project, override: Override) -> Override:
    """Return the override as this cluster needs it, based on the file's text, or else on the recorded one.

    Raises:
        HaopError: Compose cannot read the application's files.
    """
    text = override_file.read(override) or override.text
    needed = database_image.image_for_override(project.spec, database_image.declared_image(project, override))
    return replace(override, text=override_text.for_cluster(text, project.spec, needed))


def fill_endpoint_volume(cluster: Cluster, progress: Progress) -> None:
    """Put HAProxy, its scripts and secrets into the volume that the adopted service mounts, unless they are there.

    They are missing if the volume was removed, or if only an earlier release ran the cluster.
    """
    if running.has_service_files(cluster):
        return
    if cluster.project.spec.hosts:
        render.write_stack(cluster, progress, is_urgent=True)
    else:
        apply(cluster if cluster.project.is_applied else Cluster.of(load(cluster.project.root)), progress)
    running.provide_service(cluster, only_here=True)


def pointing_at(project: Project, override: Override) -> Override:
    """Return the override with the text that leads to this project's cluster, and that names the project folder."""
    return relocation.with_project_folder(updated_override(project, override), project.root)
