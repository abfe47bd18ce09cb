"""The one function that changes which configuration a cluster runs.

A `Project` has the texts of `haop.toml` and `.env`, so a command does not load them again. haop changes them in memory
with `Cluster.edited`. `apply` makes the same edits in the folder's files, and returns the new cluster.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from haop.core.cluster import Cluster
from haop.core.cluster.feature import features
from haop.core.operations import render
from haop.core.project import applied, config_file, data_version, known_folders
from haop.errors import ConnectionFailed
from haop.model.service import Service
from haop.system.progress import Progress
from haop.system.tolerance import tolerated


class Applied(NamedTuple):
    cluster: Cluster
    outdated: Sequence[str]  # the running services that need a restart for it


def apply(
    cluster: Cluster, progress: Progress, services: Mapping[str, Service] | None = None, *, is_staged: bool = False
) -> Applied:
    """Install the configuration in `cluster` as the one to run, and create these services for it; by default all.

    It never reads `haop.toml` or `.env`: a cluster that was opened with its applied configuration gets that again,
    with only haop's own edits. Nothing is started or restarted, but for haop's own services after an update.
    `is_staged`: this command has applied the same configuration before, so only missing Docker resources are created.

    Raises:
        Refused: the configuration is the folder's, and a file of `stack/` was edited by hand.
    """
    project = cluster.project
    is_update = not applied.is_of_this_haop(project)
    if not is_staged:
        render.write_stack(cluster, progress)
    everything = cluster.services()  # it issues the certificates that are staged
    if services is None:
        services = everything
    if not is_staged:
        config_file.save_edits(project)
        applied.stage(project, cluster.runtime.applied_files)
    if cluster.deployment.has_service_network and services.keys() != everything.keys():
        cluster.runtime.provide(everything)  # their secrets are applied together, and the folder's may be stale
    outdated = cluster.runtime.create(services, progress.step)
    known_folders.remember(project)
    cluster = replace(cluster, project=applied.as_applied(project))
    if is_update:
        for feature in features(cluster.deployment):
            feature.after_new_code(cluster, progress)
    return Applied(cluster, outdated)


def record_applied(cluster: Cluster) -> None:
    """Record that a primary runs with the applied configuration, and share that configuration with other operators."""
    with tolerated("the applied configuration was not recorded", ConnectionFailed, OSError):
        data_version.write(cluster.project)
        cluster.runtime.share_configuration()


def save_edits(cluster: Cluster) -> Cluster:
    """Write haop's pending edits into `haop.toml` and `.env`, and return the cluster without pending edits.

    This is for a change that has happened even if nothing is applied.
    """
    config_file.save_edits(cluster.project)
    return replace(cluster, project=replace(cluster.project, edits=()))
