"""Etcd has no majority."""

from haop.cluster import Cluster
from haop.drills.catalogue.etcd_member import EtcdMember


class EtcdMajority(EtcdMember):
    """Patroni cannot elect anybody now; the primary asks the other nodes instead, and stays."""

    name = "etcd-majority"
    does = "kills most members of etcd, and starts them after 10 s"
    rehearses = "an outage of etcd"
    expects = "the primary stays primary, because all nodes still see it (failsafe mode); clients notice nothing"

    def obstacle(self, cluster: Cluster) -> str | None:
        """It needs etcd."""
        return None if cluster.project.spec.places else "this cluster has no etcd"

    def killed(self, cluster: Cluster) -> tuple[str, ...]:
        """More than half of the members."""
        members = cluster.project.spec.voters
        return members[: len(members) // 2 + 1]


DRILL = EtcdMajority()
