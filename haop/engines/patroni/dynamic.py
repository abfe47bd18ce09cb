"""What haop.toml asks of Patroni's dynamic configuration."""

from typing import Any

from haop.model.config.hosts import PACES
from haop.model.config.spec import ClusterSpec, Durability, slot_of
from haop.model.service import Endpoint

# Patroni writes these itself, the same for every node, from its dynamic configuration.
_SHARED = {
    "max_connections": "100", "max_locks_per_transaction": "64", "max_prepared_transactions": "0",
    "max_replication_slots": "22", "max_wal_senders": "22", "max_worker_processes": "8",
    "track_commit_timestamp": "off", "wal_keep_size": "256MB", "wal_log_hints": "on",
}  # fmt: skip


def standby_of(source: Endpoint) -> dict[str, Any]:
    """The part of Patroni's dynamic configuration that makes it replicate another cluster ("Standby cluster")."""
    return {"standby_cluster": {"host": source.host, "port": source.port, "create_replica_methods": ["basebackup"]}}


def dynamic(spec: ClusterSpec) -> dict[str, Any]:
    """Patroni's dynamic configuration, which lies in etcd and is the same for all nodes."""
    assert spec.places
    pace, names = PACES[spec.places.pace], [node.name for node in spec.nodes]
    archives = [slot for sidecar in spec.sidecars.values() for slot in sidecar.slots]
    return {
        "ttl": pace.ttl,
        "loop_wait": pace.loop_wait,
        "retry_timeout": pace.retry_timeout,
        "maximum_lag_on_failover": 2**20,
        # A leader that is cut off acknowledges nothing then: without a majority no commit is complete.
        "synchronous_mode": "quorum" if spec.durability is Durability.SYNC else False,
        "synchronous_mode_strict": spec.sync_strict,
        "failsafe_mode": True,  # the primary stays while etcd is away, if every node agrees
        "check_timeline": True,
        "primary_start_timeout": 30,
        "primary_stop_timeout": 30,
        # "slots" names all that are needed; Patroni would keep that of a removed node, and its WAL, for half an hour.
        "member_slots_ttl": 0,
        "slots": {name: {"type": "physical"} for name in (*map(slot_of, (*names, *spec.places.followers)), *archives)},
        "postgresql": {
            "use_pg_rewind": True,
            "use_slots": True,
            "parameters": {name: spec.parameters.get(name, value) for name, value in _SHARED.items()},
        },
    }
