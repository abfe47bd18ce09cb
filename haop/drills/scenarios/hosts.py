"""Drills for a cluster over several hosts: a machine or members of etcd fail."""

from haop.core.cluster import Cluster
from haop.drills.ledger import Source
from haop.drills.scenarios.base import Drill
from haop.drills.stage import Stage
from haop.model.service import State

_OUTAGE_SECONDS = 10.0


class HostDown(Drill):
    """Takes a host down as a power failure does.

    The network is cut before the kill, so that peers receive no FIN or RST.
    """

    name = "host-down"
    does = "kills everything on the primary's host, its member of etcd too, and cuts its network, at most for 60 s"
    rehearses = "a power cut or a crash of one of several machines"
    expects = "a standby on another host takes over, with all acknowledged writes"
    fails_over = True
    hangs = True
    loses_host = True

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        """Requires hosts that can fail independently."""
        if machines := cluster.runtime.machines:
            return machines.obstacle
        return "all nodes are on one machine: power-cut is the drill for that"

    def inject(self, stage: Stage) -> None:
        stage.machines.power_off(stage.target)

    def undo(self, stage: Stage) -> None:
        stage.machines.clear_faults()


class EtcdMember(Drill):
    """Kills one etcd member; the remaining members keep the quorum."""

    name = "etcd-member"
    does = "kills one member of etcd, and starts it after 10 s"
    rehearses = "a crash or an update of etcd"
    expects = "clients notice nothing"
    variant = True
    keeps_standbys = True
    witnesses = (Source.RUNTIME,)

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        """Requires more than one etcd member."""
        if not (members := cluster.project.spec.voters):
            return "this cluster has no etcd"
        return "etcd has one member; etcd-majority is the drill for that" if len(members) == 1 else None

    def members_to_kill(self, cluster: Cluster) -> tuple[str, ...]:
        """The etcd members to kill."""
        return cluster.project.spec.voters[:1]

    def inject(self, stage: Stage) -> None:
        stage.machines.interrupt(self.members_to_kill(stage.cluster))

    def evidence(self, stage: Stage) -> str | None:
        names = self.members_to_kill(stage.cluster)
        stopped = all(stage.cluster.runtime.state(name).state is State.STOPPED for name in names)
        return f"goes on without {' and '.join(names)}" if stopped else None

    def react(self, stage: Stage) -> None:
        stage.hold(_OUTAGE_SECONDS)

    def undo(self, stage: Stage) -> None:
        stage.machines.clear_faults()


class EtcdMajority(EtcdMember):
    """Kills a majority of etcd's members.

    Without a quorum Patroni cannot hold an election; failsafe mode keeps the primary while it reaches all nodes.
    """

    name = "etcd-majority"
    does = "kills most members of etcd, and starts them after 10 s"
    rehearses = "an outage of etcd"
    expects = "the primary stays primary, because all nodes still see it (failsafe mode); clients notice nothing"

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        return None if cluster.project.spec.hosts else "this cluster has no etcd"

    def members_to_kill(self, cluster: Cluster) -> tuple[str, ...]:
        """More than half of the members."""
        members = cluster.project.spec.voters
        return members[: len(members) // 2 + 1]


DRILLS = (HostDown(), EtcdMember(), EtcdMajority())
