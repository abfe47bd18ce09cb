"""Drills that break networks and connections."""

import resource
import time
from typing import ClassVar

from haop.cluster import Cluster
from haop.drills import queries
from haop.drills.catalogue.base import Drill
from haop.drills.ledger import Source
from haop.drills.stage import Stage

_STANDBY_CUT_SECONDS = 3.0

_CLIENTS_CUT_SECONDS = 2.0

_SLOW_SECONDS = 5.0

_TIMES, _PAUSE_SECONDS = 15, 0.3

_STORM_SECONDS = 3.0
_OTHER_FILES = 100


class Partition(Drill):
    """It goes on running, out of reach, and is connected again later."""

    name = "partition"
    does = "disconnects the primary from clients and standbys; it keeps running"
    rehearses = "a network failure"
    expects = "a standby takes over; the old primary accepts no write when it is back (split-brain)"
    fails_over = True
    hangs = True
    clients: ClassVar[bool] = True  # whether they are cut off, too

    def obstacle(self, cluster: Cluster) -> str | None:
        """Processes of one machine have no network between them."""
        if machines := cluster.runtime.machines:
            return machines.obstacle
        if cluster.deployment.in_containers:
            return None
        return f"the {cluster.project.spec.runtime} runtime cannot cut the network of a node"

    def inject(self, stage: Stage) -> None:
        """Cut it."""
        stage.cluster.runtime.cut(stage.target, clients=self.clients)

    def undo(self, stage: Stage) -> None:
        """Connect it: a primary that was not fenced would accept writes now."""
        stage.cluster.runtime.reconnect(stage.target)
        stage.hold(0.5)


class PartitionStandby(Partition):
    """The primary stays in everybody's reach."""

    name = "partition-standby"
    does = "disconnects a standby from clients and from the primary for 3 s; it keeps running"
    rehearses = "a network failure of the machine that nobody writes to"
    expects = "the primary stays primary; with durability sync and no other standby writes wait for a moment"
    fails_over = False
    hangs = False
    variant = True
    on_standby = True

    def react(self, stage: Stage) -> None:
        """Let clients go on without it."""
        stage.hold(_STANDBY_CUT_SECONDS)


class PartitionPeers(Partition):
    """The worst cut: the old primary would go on acknowledging writes that nobody else has."""

    name = "partition-peers"
    does = "disconnects the primary's host from the other hosts, at most for 60 s; clients still reach it"
    rehearses = "a broken link between two data centres"
    expects = "a standby takes over; with durability sync the old primary acknowledges no write that would be lost"
    variant = True
    clients = False

    def obstacle(self, cluster: Cluster) -> str | None:
        """On one machine the guard sees the primary as the clients do, and nobody takes over."""
        if machines := cluster.runtime.machines:
            return machines.obstacle
        return "all nodes are on one machine"


class PartitionOneWay(PartitionPeers):
    """Who only counts what arrives takes the primary for a healthy one."""

    name = "partition-one-way"
    does = "lets nothing from the other hosts arrive at the primary's, at most for 60 s; what it sends arrives"
    rehearses = "a broken firewall rule or switch, which drops packets in one direction"

    def inject(self, stage: Stage) -> None:
        """Cut one direction."""
        stage.machines.drop_inbound(stage.target)


class PartitionClients(Drill):
    """No failover helps: the primary is well."""

    name = "partition-clients"
    does = "lets no packet pass between the test clients and the primary, for 2 s"
    rehearses = "a wrong firewall rule, a broken link to the application's machine"
    expects = "writes fail until the network is back; no standby is promoted, and nothing is lost"
    variant = True
    keeps_standbys = True
    through_network = True
    witnesses = (Source.NETWORK,)

    def inject(self, stage: Stage) -> None:
        """From now on."""
        stage.network.silent = stage.target

    def proof(self, stage: Stage) -> str | None:
        """Whether a packet had to wait."""
        return "is out of the clients' reach" if stage.network.held_back else None

    def react(self, stage: Stage) -> None:
        """Nobody reacts."""
        stage.hold(_CLIENTS_CUT_SECONDS)

    def undo(self, stage: Stage) -> None:
        """Let everything pass that waits."""
        stage.network.silent = ""


class SlowNetwork(Drill):
    """Latency and lost packets, for the drill's clients alone."""

    name = "slow-network"
    does = "delays every packet of the test clients by 25 ms, and loses one of 50, for 5 s"
    rehearses = "clients in another data centre, an overloaded switch"
    expects = "every write takes longer; no standby is promoted, and nothing is lost"
    keeps_standbys = True
    through_network = True
    witnesses = (Source.NETWORK,)

    def inject(self, stage: Stage) -> None:
        """From now on."""
        stage.network.delay_seconds, stage.network.drop_every = 0.025, 50

    def proof(self, stage: Stage) -> str | None:
        """How many packets were late."""
        return f"has {late} packets delayed" if (late := stage.network.held_back) else None

    def react(self, stage: Stage) -> None:
        """Nobody reacts."""
        stage.hold(_SLOW_SECONDS)

    def undo(self, stage: Stage) -> None:
        """Be quick again."""
        stage.network.delay_seconds, stage.network.drop_every = 0.0, 0


class FlappingReplication(Drill):
    """The primary ends its WAL senders, and the standbys connect again."""

    name = "flapping-replication"
    does = "breaks the connections of all standbys to the primary every 0.3 s, for 5 s"
    rehearses = "a bad cable, a firewall that drops long connections"
    expects = "no standby is promoted, and all catch up; with durability sync some writes wait for that"
    witnesses = (Source.SERVER,)

    def inject(self, stage: Stage) -> None:
        """The first time is not different."""

    def proof(self, stage: Stage) -> str | None:
        """How many there were to break."""
        return f"had {ended} WAL senders ended" if (ended := self._end_senders(stage)) else None

    def react(self, stage: Stage) -> None:
        """Again and again."""
        for _ in range(_TIMES):
            stage.hold(_PAUSE_SECONDS)
            self._end_senders(stage)

    def _end_senders(self, stage: Stage) -> int:
        return queries.end_senders(stage.cluster.runtime.endpoint(stage.target), stage.cluster.accounts.admin)


class ConnectionStorm(Drill):
    """Idle sessions of the application's role, until the server refuses another one."""

    name = "connection-storm"
    does = "takes all free connections of the primary for 3 s"
    rehearses = "an application that leaks connections, too many workers after a deployment"
    expects = "new connections are refused meanwhile; no standby is promoted, because that would not help"
    keeps_standbys = True
    reconnects = True
    witnesses = (Source.SERVER,)

    def obstacle(self, cluster: Cluster) -> str | None:
        """Each connection is an open file of this process."""
        needed = int(cluster.project.spec.parameters.get("max_connections", 100)) + _OTHER_FILES
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        enough = most >= needed or most == resource.RLIM_INFINITY
        return None if enough else f"haop may open only {most} files (ulimit -n), and needs {needed}"

    def inject(self, stage: Stage) -> None:
        """Open idle sessions until the server refuses one."""
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        self._take(stage)
        stage.strike()

    def proof(self, stage: Stage) -> str | None:
        """What the server says: haop's own connection is a reserved one."""
        self._take(stage)  # what clients have closed meanwhile
        endpoint = stage.cluster.runtime.endpoint(stage.target)
        free = queries.free_connections(endpoint, stage.cluster.accounts.admin)
        return None if free is None or free > 0 else "has no free connection"

    def react(self, stage: Stage) -> None:
        """Take also those that clients close meanwhile."""
        end = time.monotonic() + _STORM_SECONDS
        while time.monotonic() < end:
            self._take(stage)
            stage.hold(0.02)

    def _take(self, stage: Stage) -> None:
        endpoint = stage.cluster.runtime.endpoint(stage.target)
        queries.take_connections(endpoint, stage.cluster.accounts.application, stage.until_undone)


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
