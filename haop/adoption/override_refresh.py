"""Keeps haop's lines in a Compose file as their cluster needs them: their form, the image, and the settings."""

from dataclasses import replace

from haop.adoption import image, override
from haop.adoption.record import Override
from haop.application import override_text
from haop.cluster import Cluster
from haop.endpoint import running
from haop.operations import render
from haop.operations.apply import apply
from haop.project import Project, load
from haop.system.progress import Progress


def of(project: Project, lines: Override) -> Override:
    """The lines for this cluster: those of the file, with the user's edits, or else the recorded ones.

    Raises:
        HaopError: Compose cannot read the application's files.
    """
    text = override.written(lines) or lines.text
    needed = image.for_lines(project.spec, image.declared(project, lines))
    return replace(lines, text=override_text.for_cluster(text, project.spec, needed))


def provide_volume(cluster: Cluster, progress: Progress) -> None:
    """Fill the volume that the lines name, if it was removed, or if only an earlier release has run the cluster."""
    if running.has_service_files(cluster):
        return
    if cluster.project.spec.hosts:
        render.write_stack(cluster, progress, is_urgent=True)
    else:
        apply(cluster if cluster.project.is_applied else Cluster.of(load(cluster.project.root)), progress)
    running.provide_service(cluster, only_here=True)
