"""Drills that break networks and connections."""

import resource
import time
from typing import ClassVar

from haop.core.cluster import Cluster
from haop.drills import queries
from haop.drills.ledger import Source
from haop.drills.scenarios.base import Drill
from haop.drills.stage import Stage

_STANDBY_CUT_SECONDS = 3.0

_CLIENTS_CUT_SECONDS = 2.0

_SLOW_SECONDS = 5.0

_FLAPS, _PAUSE_SECONDS = 15, 0.3

_STORM_SECONDS = 3.0
_OTHER_FILES = 100


class Partition(Drill):
    """Cuts the running primary off from the network, and reconnects it later."""

    name = "partition"
    loses_host = True
    does = "disconnects the primary from clients and standbys; it keeps running"
    rehearses = "a network failure"
    expects = "a standby takes over; the old primary accepts no write when it is back (split-brain)"
    fails_over = True
    hangs = True
    clients: ClassVar[bool] = True  # whether clients are cut off too

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        """Return why a node's network cannot be cut, or None.

        Processes of one machine have no network between them.
        """
        if machines := cluster.runtime.machines:
            return machines.obstacle
        if cluster.deployment.in_containers:
            return None
        return f"the {cluster.project.spec.runtime} runtime cannot cut the network of a node"

    def inject(self, stage: Stage) -> None:
        stage.cluster.runtime.cut(stage.target, clients=self.clients)

    def undo(self, stage: Stage) -> None:
        """Reconnect the node, and wait: an unfenced primary would accept writes at this point."""
        stage.cluster.runtime.reconnect(stage.target)
        stage.hold(0.5)


class PartitionStandby(Partition):
    """Isolates a standby; the primary stays reachable."""

    name = "partition-standby"
    does = "disconnects a standby from clients and from the primary for 3 s; it keeps running"
    rehearses = "a network failure of a standby's machine"
    expects = "the primary stays primary; with durability sync and no other standby writes wait for a moment"
    fails_over = False
    hangs = False
    variant = True
    on_standby = True

    def react(self, stage: Stage) -> None:
        stage.hold(_STANDBY_CUT_SECONDS)


class PartitionPeers(Partition):
    """Cuts the primary off from the other hosts, but not from its clients.

    The most dangerous partition: the old primary could keep acknowledging writes that no standby has.
    """

    name = "partition-peers"
    does = "disconnects the primary's host from the other hosts, at most for 60 s; clients still reach it"
    rehearses = "a broken link between two data centres"
    expects = "a standby takes over; with durability sync the old primary acknowledges no write that would be lost"
    variant = True
    clients = False

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        """Return why the primary cannot be cut off from the other hosts, or None.

        On one machine the guard reaches the primary as the clients do, so no failover would happen.
        """
        if machines := cluster.runtime.machines:
            return machines.obstacle
        return "all nodes are on one machine"


class PartitionOneWay(PartitionPeers):
    """Drops inbound packets only; the primary still looks alive to its peers."""

    name = "partition-one-way"
    does = "lets nothing from the other hosts arrive at the primary's, at most for 60 s; what it sends arrives"
    rehearses = "a broken firewall rule or switch, which drops packets in one direction"

    def inject(self, stage: Stage) -> None:
        stage.machines.drop_inbound(stage.target)


class PartitionClients(Drill):
    """Cuts only the clients off. The primary is healthy, so a failover would not help."""

    name = "partition-clients"
    does = "lets no packet pass between the test clients and the primary, for 2 s"
    rehearses = "a wrong firewall rule, a broken link to the application's machine"
    expects = "writes fail until the network is back; no standby is promoted, and nothing is lost"
    variant = True
    keeps_standbys = True
    through_network = True
    witnesses = (Source.NETWORK,)

    def inject(self, stage: Stage) -> None:
        stage.network.silent = stage.target

    def evidence(self, stage: Stage) -> str | None:
        return "is out of the clients' reach" if stage.network.delayed_packets else None

    def react(self, stage: Stage) -> None:
        stage.hold(_CLIENTS_CUT_SECONDS)

    def undo(self, stage: Stage) -> None:
        stage.network.silent = ""


class SlowNetwork(Drill):
    """Latency and packet loss, for the drill's clients only."""

    name = "slow-network"
    does = "delays every packet of the test clients by 25 ms, and loses one of 50, for 5 s"
    rehearses = "clients in another data centre, an overloaded switch"
    expects = "every write takes longer; no standby is promoted, and nothing is lost"
    keeps_standbys = True
    through_network = True
    witnesses = (Source.NETWORK,)

    def inject(self, stage: Stage) -> None:
        stage.network.delay_seconds, stage.network.drop_every = 0.025, 50

    def evidence(self, stage: Stage) -> str | None:
        return f"has {delayed} packets delayed" if (delayed := stage.network.delayed_packets) else None

    def react(self, stage: Stage) -> None:
        stage.hold(_SLOW_SECONDS)

    def undo(self, stage: Stage) -> None:
        stage.network.delay_seconds, stage.network.drop_every = 0.0, 0


class FlappingReplication(Drill):
    """Terminates the WAL senders repeatedly; the standbys reconnect each time."""

    name = "flapping-replication"
    does = "breaks the connections of all standbys to the primary every 0.3 s, for 5 s"
    rehearses = "a bad cable, a firewall that drops long connections"
    expects = "no standby is promoted, and all catch up; with durability sync some writes wait for that"
    witnesses = (Source.SERVER,)

    def inject(self, stage: Stage) -> None:
        """Nothing to do: `evidence` and `react` terminate the WAL senders."""

    def evidence(self, stage: Stage) -> str | None:
        return f"had {ended} WAL senders ended" if (ended := self._terminate_senders(stage)) else None

    def react(self, stage: Stage) -> None:
        for _ in range(_FLAPS):
            stage.hold(_PAUSE_SECONDS)
            self._terminate_senders(stage)

    def _terminate_senders(self, stage: Stage) -> int:
        return queries.terminate_wal_senders(stage.cluster.runtime.endpoint(stage.target), stage.cluster.accounts.admin)


class ConnectionStorm(Drill):
    """Idle sessions of the application's role, until the server refuses another one."""

    name = "connection-storm"
    does = "takes all free connections of the primary for 3 s"
    rehearses = "an application that leaks connections, too many workers after a deployment"
    expects = "new connections are refused meanwhile; no standby is promoted, because that would not help"
    keeps_standbys = True
    reconnects = True
    witnesses = (Source.SERVER,)

    def unsupported_reason(self, cluster: Cluster) -> str | None:
        """Return a reason if the limit of open files is too low: each connection is an open file of this process."""
        needed = int(cluster.project.spec.parameters.get("max_connections", 100)) + _OTHER_FILES
        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        enough = hard_limit >= needed or hard_limit == resource.RLIM_INFINITY
        return None if enough else f"haop may open only {hard_limit} files (ulimit -n), and needs {needed}"

    def inject(self, stage: Stage) -> None:
        """Open idle sessions until the server refuses one."""
        hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
        self._exhaust(stage)
        stage.mark_fault_start()

    def evidence(self, stage: Stage) -> str | None:
        """Ask the server for its free slots, through a reserved superuser connection."""
        self._exhaust(stage)  # slots that clients have freed meanwhile
        endpoint = stage.cluster.runtime.endpoint(stage.target)
        free = queries.free_connections(endpoint, stage.cluster.accounts.admin)
        return None if free is None or free > 0 else "has no free connection"

    def react(self, stage: Stage) -> None:
        """Keep taking the slots that clients free."""
        end = time.monotonic() + _STORM_SECONDS
        while time.monotonic() < end:
            self._exhaust(stage)
            stage.hold(0.02)

    def _exhaust(self, stage: Stage) -> None:
        endpoint = stage.cluster.runtime.endpoint(stage.target)
        queries.exhaust_connections(endpoint, stage.cluster.accounts.application, stage.fault_resources)


DRILLS = (
    Partition(),
    PartitionStandby(),
    PartitionPeers(),
    PartitionOneWay(),
    PartitionClients(),
    SlowNetwork(),
    FlappingReplication(),
    ConnectionStorm(),
)
