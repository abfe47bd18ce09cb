"""Finds the cluster of an adopted service whose folder has lost haop's files, as after `git clean`."""

from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from haop.application.adoption_record import AdoptionRecord
from haop.core.operations.init import name_from
from haop.core.project import CONFIG, ENV, applied
from haop.core.runtimes.compose import applied_volume
from haop.core.state.records.configuration import ADOPTION
from haop.errors import Refused
from haop.model.named_folder import folder_in
from haop.steps.adoption.container import connect_client
from haop.system.tolerance import tolerated

_RECORD = ADOPTION.in_project


@dataclass(frozen=True, slots=True, kw_only=True)
class LostFolder:
    """A lost project folder, with the files that the cluster's applied configuration can restore."""

    root: Path
    cluster: str
    record: AdoptionRecord
    files: applied.Files = field(repr=False)


def find_lost_folder(service: str, folder: Path) -> LostFolder | None:
    """Return the files of an adopted service's lost project folder, read from their copy in a Docker volume.

    Returns None if nothing is lost, or the service is not adopted.
    """
    if any(_is_complete(config.parent) for config in folder.glob(f"*/{CONFIG}")):
        return None
    for cluster in _candidate_clusters(service, folder):
        with tolerated(f"the cluster {cluster} was not examined"):
            files = applied_volume.read(cluster)
            record = AdoptionRecord.parse(files.get(_RECORD, b"").decode())
            if not (record and record.done and (override := record.override)):
                continue
            if override.service == service and Path(override.project.folder).resolve() == folder.resolve():
                root = folder / (folder_in(override.text) or cluster)
                return LostFolder(root=root.resolve(), cluster=cluster, record=record, files=files)
    return None


def _is_complete(root: Path) -> bool:
    return (root / ENV).exists() and (root / _RECORD).exists()


def _candidate_clusters(service: str, folder: Path) -> list[str]:
    """Return the names of the clusters that may have adopted the service, the likeliest first.

    Reading a cluster takes a container, so a first adoption gets no candidates.
    """
    if not (clusters := applied_volume.clusters()):
        return []
    name = folder.resolve().name
    with connect_client() as docker, suppress(Refused):  # no container, or none whose server answers
        old = docker.find(service, folder)
        if old.project and Path(old.project.folder).resolve() == folder.resolve():
            name = old.project.name
            # After an adoption by dump, the old server can still run on its volume.
            if old.running and old.version and not (old.managed_by_haop or old.needs_dump):
                docker.query_catalogue(old)
                return []
    prefix = name_from(Path(name))
    return sorted(clusters, key=lambda cluster: not cluster.startswith(prefix))
