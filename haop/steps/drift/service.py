"""Reads an adopted service again, and finds the edits that the nodes lack."""

import tempfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haop.addons.endpoint.config import PrimaryEndpoint
from haop.application import override_file, override_record, override_text, relocation, without_override
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.clients.docker.images import name_of
from haop.core.cluster import Cluster
from haop.core.operations import desired_configuration
from haop.core.state.records import replacement
from haop.errors import HaopError
from haop.model.config.spec import node_image
from haop.model.status import ClusterStatus
from haop.steps.drift import alter_system, image, reading
from haop.steps.drift.comparison import Comparison, Drift
from haop.steps.drift.image import ServiceImage
from haop.steps.drift.keys import DEFAULT_NETWORK, SETTING, VARIABLE, kind_of
from haop.steps.drift.reading import Reading
from haop.steps.drift.records import BASELINE, Baseline


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """An adopted service as it is, beside its last reading and the cluster's configuration."""

    comparison: Comparison
    image: ServiceImage | None  # None over hosts, whose nodes run an image that haop builds
    baseline: Baseline
    override: Override | None  # None: only the service's container could be read

    @property
    def drifts(self) -> list[Drift]:
        """The edits that the cluster's configuration lacks, except that of the image."""
        return [*self.comparison.drifts(self._without_image)]

    @property
    def carried(self) -> list[str]:
        """The keys that were edited, and that the cluster's configuration has since."""
        return sorted(
            {*self.baseline.awaiting, *filter(self.comparison.agrees, self.comparison.edited(self._without_image))}
        )

    @property
    def edited_image(self) -> ServiceImage | None:
        """The service's image if it has changed, and the nodes run another one."""
        is_edited = self.image and self.image.is_edited(self.baseline.service, self.comparison.major)
        return self.image if is_edited else None

    @property
    def advanced(self) -> Baseline:
        """The baseline with all that has reached the cluster's configuration."""
        new = self.comparison.advanced(self._without_image)
        of_image = {key: value for key, value in self.baseline.service.items() if key in image.KEYS}
        of_image |= self.image.values if self.image and not self.edited_image else {}
        return replace(new, service=new.service | of_image)

    @property
    def _without_image(self) -> Baseline:
        values = {key: value for key, value in self.baseline.service.items() if key not in image.KEYS}
        return replace(self.baseline, service=values)


def read(cluster: Cluster, status: ClusterStatus, *, is_new: bool = False) -> Service | None:
    """Read the service from the user's Compose files, or else from its container; None if neither can be read.

    The guard sees no file of the user. `is_new`: the adoption has just read the service.
    """
    project = cluster.project
    if not project.spec.application.service:
        return None
    baseline = None if is_new else BASELINE.read_if_intact(project)
    override = _readable_override(cluster)
    found = _from_files(cluster, override) if override else None
    if not found:
        override, found = None, _from_container(cluster) if baseline else None
    if not found:
        return None
    declared, of_cluster, service_image = found
    has_settings = any(kind_of(key) == SETTING for key in (*declared.values, *(baseline.service if baseline else ())))
    definitions = alter_system.definitions(cluster, status) if has_settings and declared.covers(SETTING) else {}
    if has_settings and not (baseline or definitions):  # two spellings of one value would count as an edit
        return None
    values = reading.of_cluster(project.spec, cluster.secrets.values) | of_cluster
    comparison = Comparison(service=declared, cluster=values, major=project.spec.postgres, definitions=definitions)
    baseline = baseline or _first_baseline(cluster, comparison, service_image, is_new=is_new)
    return Service(comparison=comparison, image=service_image, baseline=baseline, override=override)


def awaits_restart(cluster: Cluster, status: ClusterStatus, keys: list[str]) -> list[str]:
    """Return the keys that the cluster's configuration has, and that a running node gets only with its next start."""
    spec, runtime, waiting = cluster.project.spec, cluster.runtime, set()
    configured = reading.of_cluster(spec, cluster.secrets.values)
    for node in status.reachable:
        if found := runtime.containers(node.name).inspect(node.name):
            runs = reading.of_container(found, spec)
            waiting |= {key for key in filter(runs.covers, keys) if runs.values.get(key) != configured.get(key)}
    if variables := {key for key in keys if kind_of(key) == VARIABLE}:
        services = cluster.engine.services().values()
        waiting |= variables if any(map(runtime.needs_restart_for_secrets, services)) else set()
    if any(kind_of(key) == SETTING for key in keys):
        waiting |= {f"{SETTING} {each.name}" for node in cluster.engine.pending().settings.values() for each in node}
    return [key for key in keys if key in waiting]


def _readable_override(cluster: Cluster) -> Override | None:
    """Return the override if its files are where haop has recorded them; other findings report the rest."""
    project = cluster.project
    override = override_record.override_of(project) if project.uses_folder else None
    if not override or relocation.has_moved(override, project.root) or not override_file.is_written(override):
        return None
    return override


def _from_files(cluster: Cluster, override: Override) -> tuple[Reading, dict[str, str], ServiceImage | None] | None:
    """Return the service's keys, the keys that the override gives the cluster, and the service's image."""
    spec, name = cluster.project.spec, override.service
    try:
        with tempfile.TemporaryDirectory() as private:
            merged = without_override.configuration(override, Path(private), name)
    except HaopError, OSError:  # Compose reports its broken files, or a variable that this shell lacks
        return None
    of_image = {} if spec.hosts else image.variables(cluster, node_image(spec))
    config = merged["services"][name]
    declared = reading.of_service(merged, name, spec, override.project.folder, of_image)
    if spec.hosts:
        return declared, {}, None
    on_default = {DEFAULT_NETWORK: "joined"} if _is_on_default(cluster, override, merged) else {}
    named = config.get("image") or f"{override.project.name}-{name}"
    return declared, on_default, image.read(cluster, named, is_built="build" in config)


def _is_on_default(cluster: Cluster, override: Override, merged: Mapping[str, Any]) -> bool:
    """Return whether the service is on the default network of its project, with the override."""
    networks, text = merged["services"][override.service].get("networks", {}), override_file.read(override)
    if "default" in networks and networks != {"default": None}:
        return True
    with suppress(HaopError):  # the user's edit of the override
        if override_text.with_networks(text, on_default=True) == text:
            return True
    # Compose prints the same for `networks: [default]` as for a service that names no network.
    found = cluster.runtime.containers(PrimaryEndpoint.name).inspect(PrimaryEndpoint.name)
    return "default" in networks and (
        not found or merged["networks"]["default"]["name"] in found["NetworkSettings"]["Networks"]
    )


def _from_container(cluster: Cluster) -> tuple[Reading, dict[str, str], ServiceImage | None] | None:
    spec = cluster.project.spec
    if not spec.application.shares_machine:
        return None
    docker = cluster.runtime.containers(PrimaryEndpoint.name)
    if not (found := docker.inspect(PrimaryEndpoint.name)):
        return None
    of_image = image.variables(cluster, found["Image"])
    labels, name = found["Config"]["Labels"], name_of(found["Config"])
    is_built = name.startswith(f"{labels.get('com.docker.compose.project')}-")
    return reading.of_service_container(found, spec, of_image), {}, image.read(cluster, name, is_built=is_built)


def _first_baseline(
    cluster: Cluster, comparison: Comparison, service_image: ServiceImage | None, *, is_new: bool
) -> Baseline:
    """Return the baseline of a service that haop has not read since its adoption, its restore or its move."""
    trusted = frozenset[str]()
    if is_new:  # the adoption has asked the server, whose ALTER SYSTEM overrides its files
        trusted = frozenset({SETTING, VARIABLE, kind_of(DEFAULT_NETWORK)})
    elif cluster.project.spec.hosts:  # a move leaves the limits of the old machine behind
        trusted = frozenset(reading.LIMITS)
    baseline = comparison.first_baseline(trusted=trusted)
    if not cluster.project.is_applied:  # so that an edit of haop.toml which is not applied yet is a conflict
        applied = desired_configuration.applied_project(cluster.project.root)
        on_default = {key: value for key, value in baseline.cluster.items() if key == DEFAULT_NETWORK}
        baseline = replace(baseline, cluster=reading.of_cluster(applied.spec, applied.secrets().values) | on_default)
    if not is_new and replacement.pending(cluster.project):  # haop.toml is from another machine, and may be newer
        baseline = replace(
            baseline,
            cluster={
                key: it
                for key, it in baseline.cluster.items()
                if comparison.agrees(key) or key not in comparison.service.values
            },
        )
    if not service_image:
        return baseline
    record = AdoptionRecord.read(cluster.project.root)
    values = service_image.values if is_new else service_image.first_values(record.image if record else "")
    return replace(baseline, service=baseline.service | values)
