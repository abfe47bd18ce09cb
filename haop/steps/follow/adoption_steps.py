"""The upkeep of an adopted cluster that a follower does, too. No other module of this package imports the adoption."""

from collections.abc import Iterator, Mapping, Sequence

from haop.application import relocation
from haop.application.adoption_record import AdoptionRecord
from haop.core.cluster import Cluster
from haop.model.finding import Finding
from haop.model.status import ClusterStatus
from haop.steps.adoption import findings, passwords, renamed
from haop.system.progress import Progress


def apply_rename(cluster: Cluster, progress: Progress) -> Cluster:
    """Adapt the follower to a renamed folder of the application, and return the cluster with the new paths."""
    project = cluster.project
    if not ((adoption := AdoptionRecord.read(project.root)) and adoption.override):
        return cluster
    if relocation.has_moved(adoption.override, project.root):
        for name in project.whole.spec.application.sidecars:  # a promotion would start it in the former project
            cluster.runtime.containers(name).remove(name)
    return renamed.apply_rename(cluster, adoption, progress)


def service_findings(cluster: Cluster, status: ClusterStatus) -> Iterator[Finding]:
    """Return the findings about the adopted service that apply to a follower."""
    return (each for each in findings.service_findings(cluster, status) if each.code != "clients-outdated")


def record_passwords(cluster: Cluster, verifiers: Mapping[str, str], earlier: Mapping[str, Sequence[str]]) -> None:
    """Record which passwords the application has in the promoted data; see `passwords.rebuild_records`."""
    passwords.rebuild_records(cluster, verifiers, earlier)


def set_new_passwords(cluster: Cluster) -> None:
    """Set the passwords that the operator has changed in `.env`, if the application has them, too."""
    passwords.set_changed_passwords(cluster)
