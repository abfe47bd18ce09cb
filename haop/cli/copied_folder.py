"""Keeps a command in a copy of the project's folder from deleting or replacing the original's data and backups."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from shlex import quote
from typing import Any

from haop.backup.config import Archive
from haop.cli.dialogue import Terminal
from haop.cli.policy import Policy
from haop.core.cluster import Cluster
from haop.core.project import Project, load, peek, project_folder
from haop.core.state.record import Damaged
from haop.core.state.records import replacement
from haop.errors import BadConfiguration, Refused

# The first words of the audit trail's actions that apply the configuration.
_APPLYING_ACTIONS = {"up", "restart", "upgrade"}


def require_project_folder(cluster: Cluster, policy: Policy, parameters: Mapping[str, Any]) -> Path | None:
    """Refuse a destructive command in a copied folder.

    Returns the cluster's project folder, if the command needs to know it.

    Raises:
        Refused: the command would destroy something of a cluster whose project folder is elsewhere.
    """
    project, destroys = cluster.project, policy.destroys_with(parameters)
    if not (destroys or _starts_nodes(policy) or "erases origins" in policy.traits):
        return None
    try:
        original_folder = project_folder.find(project, _origins(cluster))
    except Damaged:
        if destroys or parameters.get("prune"):
            raise
        return None  # it must not prevent a start or a failover
    if (
        original_folder
        and original_folder != project.root
        and (destroys or _start_destroys(cluster, original_folder, policy, parameters))
    ):
        raise Refused(
            f"this folder is a copy of {original_folder}: "
            "the command would delete or replace that cluster's data or backups",
            hint=f"for a cluster with data of its own: cd {quote(str(original_folder))}, then: haop copy FOLDER. "
            "Only if this folder is the original's next release, and may delete its data: haop join --take-over",
        )
    return original_folder


def warn_of_copied_folder(project: Project, command: str) -> None:
    """Warn that a command in a copied folder acts on the original cluster: the operator may take it for staging."""
    with suppress(BadConfiguration, Damaged, OSError):
        if (
            (original_folder := project_folder.find(project))
            and original_folder != project.root
            and _shares_nodes_or_ports(original_folder, project)
        ):
            Terminal().warn(
                f"this folder is a copy of {original_folder}, so haop {command} uses that cluster and its data",
                f"for a cluster with data of its own: cd {quote(str(original_folder))}, then: haop copy FOLDER. "
                "If this folder is the original's next release: haop join --take-over",
            )


def _shares_nodes_or_ports(original_folder: Path, project: Project) -> bool:
    """Return whether the project has the original's nodes or ports; a copied folder may share only the backups."""
    if project_folder.has_same_nodes(project, original_folder):
        return True
    original = peek(original_folder)
    return bool(original and {node.port for node in original.spec.nodes} & {node.port for node in project.spec.nodes})


def _starts_nodes(policy: Policy) -> bool:
    return policy.in_copied_folder in {"checks nodes", "checks configuration"}


def _start_destroys(cluster: Cluster, original_folder: Path, policy: Policy, parameters: Mapping[str, Any]) -> bool:
    """Return whether the command would run a second cluster on the original's files, drop a node, or expire backups."""
    project = cluster.project
    if _starts_nodes(policy) and not (project.spec.hosts or project_folder.has_same_nodes(project, original_folder)):
        return True
    if parameters.get("prune") and cluster.runtime.orphans():
        return True
    if policy.in_copied_folder != "checks configuration":
        return False
    return (
        _harms_hosts(project, original_folder)
        if project.spec.hosts
        else _shortens_retention(project, peek(original_folder))
    )


def _harms_hosts(project: Project, original_folder: Path) -> bool:
    """Return whether applying a copied folder would harm the original cluster over hosts.

    A copied folder has its own records, which become outdated. Other hosts in it would move the original there, and a
    shorter retention would expire backups.
    """
    from haop.core.project import shared_configuration

    copied, original = peek(project.root), peek(original_folder)
    if not (copied and original):
        return False
    if replacement.pending(project) not in (None, replacement.pending(original)):
        return True
    running = load(project.root) if shared_configuration.read(project) else max(original, copied, key=_applied_at)
    return not _node_addresses(running) <= _node_addresses(project) or _shortens_retention(project, running)


def _applied_at(project: Project) -> float:
    """Return the Unix time at which the project's configuration was last applied; 0 if never.

    The time comes from the events, because a plain `cp` renews the times of files.
    """
    done = (event for event in project.newest_events() if event.outcome == "done")
    return next((event.at.timestamp() for event in done if event.action.partition(" ")[0] in _APPLYING_ACTIONS), 0)


def _node_addresses(project: Project) -> set[tuple[str, str, int]]:
    spec = project.spec
    return {(node.name, spec.hosts.host(spec.host_of(node.name)).address, node.port) for node in spec.nodes}


def _shortens_retention(project: Project, running: Project | None) -> bool:
    before, after = (each and each.spec.sidecars.get(Archive.name) for each in (running, project))
    if not (isinstance(before, Archive) and isinstance(after, Archive)) or after.keep_seconds is None:
        return False
    return (
        before.keep_seconds is None
        or after.keep_seconds < before.keep_seconds
        or after.minimum < before.minimum
        or after.keep_weekly < before.keep_weekly
        or after.keep_monthly < before.keep_monthly
    )


def _origins(cluster: Cluster) -> Iterator[Path]:
    yield from cluster.runtime.origins()
    if cluster.project.spec.application.service:
        from haop.application.adoption_record import AdoptionRecord

        if (adoption := AdoptionRecord.read(cluster.project.root)) and adoption.override:
            yield Path(adoption.override.project.folder, cluster.project.root.name)
