"""The commits that only a demoted cluster has: they are kept, counted, and reported on both machines."""

from dataclasses import replace

from haop.clients.postgres import control
from haop.core.cluster import Cluster
from haop.core.project import Project, losses
from haop.core.runtimes.jobs import values
from haop.core.state.records import pairing
from haop.core.state.records.failover import Loss
from haop.core.state.records.operations import SALVAGE
from haop.core.state.records.pairing import Divergence, Pairing, Position, Stage
from haop.model.lsn import Lsn
from haop.model.server import Role
from haop.steps.follow import jobs


def peer_primary(project: Project) -> Position | None:
    """Return the WAL position in the other machine's last stored report; None unless it reported one as the source."""
    peer_state = (contact := pairing.read_contact(project.records)) and contact.theirs
    return peer_state.position if peer_state and peer_state.stage is Stage.SOURCE else None


def has_data(cluster: Cluster) -> bool:
    """Return whether the first node has a data directory.

    A new follower may have its adopted folder, but no container to look into it.
    """
    project = cluster.project
    was_applied = project.records == project.state_directory
    return was_applied and cluster.engine.role_on_disk(project.spec.nodes[0].name) is not None


def is_other_database(cluster: Cluster, system: str) -> bool:
    """Return whether the first node has data with another system identifier."""
    name, data = cluster.project.spec.nodes[0].name, cluster.runtime.data
    assert data
    content = data.read(name, control.PATH) if has_data(cluster) else None
    return content is not None and control.parse(content).system != system


def save_wal(cluster: Cluster, paired: Pairing, primary: Position) -> Divergence:
    """Save this demoted cluster's WAL after the fork of the new primary's timeline, and record the lost commits.

    The caller must have fenced the nodes.
    """
    project, engine = cluster.project, cluster.engine
    roles = {node.name: role for node in project.spec.nodes if (role := engine.role_on_disk(node.name))}
    nodes = [name for name, role in roles.items() if role is Role.PRIMARY] or [*roles]
    divergences = (each for name in nodes if (each := _find_divergence(cluster, name, primary)))
    if is_other_database(cluster, primary.system):  # its timelines say nothing about these data
        found = Divergence(commits=0, node=project.spec.nodes[0].name, is_partial=True)
    else:
        found = max(divergences, key=lambda each: (each.timeline, each.end), default=Divergence(commits=0))
    cluster.replication.save_discarded_wal()
    span = "-".join(str(Lsn(each)).replace("/", "_") for each in (found.begin, found.end))
    for folder in SALVAGE.path(project).glob(f"{found.node}-{found.timeline}-{span}-*"):
        found = replace(found, kept=f"{SALVAGE.in_project}/{folder.name}")
    if found.is_loss:
        losses.add(project, _loss(found, found.node, paired.peer, found.kept))
    pairing.update(project.records, lambda each: replace(each, divergence=found))
    return found


def record_peer_divergence(project: Project, paired: Pairing) -> Divergence | None:
    """Record on the promoted machine which commits the promotion lost, as the demoted machine has reported them.

    This replaces the record that an unknown number of commits may be lost. Returns that divergence; None until it is
    reported.
    """
    peer_state = (contact := pairing.read_contact(project.records)) and contact.theirs
    if not (peer_state and peer_state.term == paired.term and (found := peer_state.divergence)):
        return None
    losses.withdraw_unmeasured(project, paired.peer)
    if found.is_loss:
        losses.add(project, _loss(found, paired.peer, "this machine", f"{found.kept} on {paired.peer}"))
    pairing.update(project.records, lambda each: replace(each, awaits_divergence=False))
    return found


def _find_divergence(cluster: Cluster, node: str, primary: Position) -> Divergence | None:
    environment = {"HAOP_NODE": node, "HAOP_TIMELINE": str(primary.timeline), "HAOP_HISTORY": primary.history}
    with jobs.started(cluster, node, "diverged.sh", "diverged", environment) as job:
        for line in values(job.until(), "diverged"):
            timeline, begin, end, commits, extent = line.split()
            first, last = Lsn.parse(begin).position, Lsn.parse(end).position
            found = Divergence(commits=int(commits), node=node, timeline=int(timeline), begin=first, end=last)
            return replace(found, is_partial=extent == "part")
    return None


def _loss(found: Divergence, node: str, promoted: str, kept: str) -> Loss:
    why = f"{found.summary} had not reached {promoted} when that was promoted"
    end = found.end or None
    return Loss(node=node, timeline=found.timeline, begin=found.begin, end=end, why=why, kept=kept if end else None)
