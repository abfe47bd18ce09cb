"""The drills that each deployment can run, and those that it refuses."""

from haop.drills.scenarios import drills

_EVERYWHERE = (
    "connection-storm", "flapping-replication", "kill", "null", "out-of-memory", "partition-clients", "pause",
    "power-cut", "rolling-restart", "slow-network", "standby", "started-by-hand", "stop", "switchover",
)  # fmt: skip
# By runtime; "hosts" is Patroni on one host. These clusters have no backups: `restore` gets its own cluster.
ON_ONE_MACHINE = {
    "local": (*_EVERYWHERE, "endpoint-killed", "guard-killed"),
    "compose": (*_EVERYWHERE, "endpoint-killed", "guard-killed", "crash", "partition", "partition-standby"),
    "hosts": (*_EVERYWHERE, "crash", "etcd-majority"),
}
# Drills that need several hosts, or behave differently there.
ON_THREE_HOSTS = ("host-down", "etcd-member", "etcd-majority", "partition-peers", "partition-one-way")

_NOT_SET_UP = {
    "endpoint-killed": "this machine has no endpoint",
    "guard-killed": "no guard is running, or it is paused",
    "restore": "this cluster has no backups",
}
_NO_HOSTS = {
    "etcd-majority": "this cluster has no etcd",
    "etcd-member": "this cluster has no etcd",
    "host-down": "all nodes are on one machine: power-cut is the drill for that",
    "partition-one-way": "all nodes are on one machine",
    "partition-peers": "all nodes are on one machine",
}
# The drills that a cluster without guard, endpoint and backups refuses, with the reason.
REFUSED = {
    "local": {
        **_NOT_SET_UP,
        **_NO_HOSTS,
        "crash": "the local runtime has no restart policy",
        **dict.fromkeys(("partition", "partition-standby"), "the local runtime cannot cut the network of a node"),
    },
    "compose": {**_NOT_SET_UP, **_NO_HOSTS},
    "hosts": {
        **_NOT_SET_UP,
        "etcd-member": "etcd has one member; etcd-majority is the drill for that",
        **dict.fromkeys(
            ("host-down", "partition", "partition-one-way", "partition-peers", "partition-standby"),
            "all nodes are on one host",
        ),
    },
    "three hosts": _NOT_SET_UP,
}


def obstacles(cluster):
    """The drills that this cluster refuses, with the reason."""
    return {name: reason for name, drill in drills().items() if (reason := drill.unsupported_reason(cluster))}
