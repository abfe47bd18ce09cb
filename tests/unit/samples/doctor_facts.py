"""The facts that `haop doctor` gathers, and changes of them."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from haop.addons.web.config import Redis, Web
from haop.core.operations.status import Assessment
from haop.core.project import Secrets
from haop.diagnostics.doctor.facts import Facts, GitFacts, ProjectFacts, StackFacts
from haop.model.config.hosts import NO_HOSTS, HostSpec, HostsSpec
from haop.model.config.sections import ComposeSpec
from haop.model.config.spec import Durability, NodeSpec
from haop.model.diagnosis import (
    ContainerFacts,
    EtcdMemberFacts,
    HbaRule,
    HostFacts,
    MachineFacts,
    MountFacts,
    ServerFacts,
)
from haop.model.finding import Finding, Severity
from haop.model.health import Health
from haop.model.service import DiskFacts
from tests.observed import cluster, haop_toml, primary, slot, standby

GB, MB = 2**30, 2**20
WEB = Web(image="web@sha256:00")

SECRETS = Secrets(
    replication_user="replicator",
    rewind_user="rewinder",
    monitor_user="monitor",
    postgres_password="a" * 20,
    database_password="b" * 20,
    replication_password="c" * 20,
    rewind_password="d" * 20,
    monitor_password="e" * 20,
    values={"REDIS_PASSWORD": "f" * 20},
    cluster_id="1",
)
SETTINGS = {
    "max_connections": "100",
    "max_worker_processes": "8",
    "max_wal_senders": "8",
    "max_prepared_transactions": "0",
    "max_locks_per_transaction": "64",
    "max_slot_wal_keep_size": str(4 * GB),
    "wal_keep_size": str(256 * MB),
    "max_wal_size": str(GB),
    "shared_buffers": str(128 * MB),
    "fsync": "on",
    "full_page_writes": "on",
    "synchronous_commit": "on",
    "wal_level": "replica",
    "hot_standby_feedback": "on",
    "listen_addresses": "127.0.0.1",
    "password_encryption": "scram-sha-256",
}
PATRONI = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5, "failsafe_mode": True, "synchronous_mode": "quorum"}
PLACES = HostsSpec.of(tuple(HostSpec(name, f"ssh://{name}", name) for name in ("h1", "h2", "h3")))


def verifier(password: str) -> str:
    """A SCRAM verifier as PostgreSQL would compute it (RFC 5802), with a fixed salt."""
    import hashlib
    import hmac
    from base64 import b64encode

    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), b"salt" * 4, 16)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    served = hmac.digest(salted, b"Server Key", "sha256")
    text = [b64encode(part).decode() for part in (b"salt" * 4, stored, served)]
    return f"SCRAM-SHA-256$16:{text[0]}${text[1]}:{text[2]}"


VERIFIERS = {
    "postgres": verifier("a" * 20),
    "shop": verifier("b" * 20),
    "replicator": verifier("c" * 20),
    "rewinder": verifier("d" * 20),
    "monitor": verifier("e" * 20),
}


def rule(line: int, databases: str, address: str = "samenet", method: str = "scram-sha-256") -> HbaRule:
    return HbaRule(line=line, kind="host", databases=(databases,), address=address, method=method, error=None, text="")


def healthy_facts(runtime: str) -> Facts:
    """The facts of a healthy pair: db1 is the primary."""
    spec = haop_toml(
        runtime=runtime,
        hosts=PLACES if runtime == "hosts" else NO_HOSTS,
        compose=ComposeSpec(image="postgres:18.1"),
        sidecars={"redis": Redis(image="redis:7.2"), "web": WEB} if runtime == "compose" else {},
    )
    if runtime == "hosts":
        spec = replace(spec, durability=Durability.SYNC, nodes=(*spec.nodes, NodeSpec("db3", 5434)))
    server = ServerFacts(
        in_recovery=False,
        settings=SETTINGS,
        verifiers=VERIFIERS,
        rules=(rule(1, "all"), rule(2, "replication"), replace(rule(3, "replication"), kind="local", address="")),
        databases={"shop": "shop", "postgres": "postgres"},
        slots=(slot("db2"),),
    )
    voter = EtcdMemberFacts(version="3.6.14", fsync_seconds=0.002)
    outlook = HostFacts(round_trips={"db2:5432": 0.001}, closed={}, packages={"libc6": "2.36"})
    container = ContainerFacts(
        running=True,
        restart="unless-stopped",
        fence="",
        stop_signal="SIGINT",
        stop_seconds=120,
        health=("CMD", "sh", "/etc/haop/health.sh"),
        published=("127.0.0.1:5432",),
        leaking=(),
        outdated=False,
        memory_bytes=0,
        mounts=(MountFacts(kind="volume", source="shop_db1", target="/var/lib/postgresql"),),
        common_share=False,
    )
    place = DiskFacts(filesystem="/dev/vda", free_bytes=50 * GB, size_bytes=100 * GB, mode=0o700, owned=True)
    status = cluster(primary("db1"), standby("db2"))
    services = [*spec.sidecars, "db1", "db2"] if runtime == "compose" else []
    return Facts(
        spec=spec,
        project=ProjectFacts(env_mode=0o600, exposed=(), leaks=(), stack=StackFacts(), git=GitFacts(), refusal=None),
        secrets=SECRETS,
        machine=MachineFacts(system="linux", memory_bytes=16 * GB, engine=28),
        assessment=Assessment(status, (), Health.HEALTHY, {}),
        servers={"db1": server, "db2": replace(server, in_recovery=True, slots=())},
        disks={"db1": place, "db2": place},
        containers=dict.fromkeys(services, container),
        stale_primaries={},
        node_probes=dict.fromkeys(("db1", "db2"), outlook) if runtime == "hosts" else {},
        etcd_members=dict.fromkeys(("h1", "h2", "h3"), voter) if runtime == "hosts" else {},
        patroni=PATRONI if runtime == "hosts" else {},
    )


Change = Callable[[Facts], Facts]


def spec(**values: Any) -> Change:
    return lambda facts: replace(facts, spec=replace(facts.spec, **values))


def container(name: str, **values: Any) -> Change:
    def change(facts: Facts) -> Facts:
        seen = facts.containers[name]
        assert isinstance(seen, ContainerFacts)
        return replace(facts, containers={**facts.containers, name: replace(seen, **values)})

    return change


def status_finding(code: str, name: str = "db2") -> Change:
    """Add a finding of `haop status`."""

    def change(facts: Facts) -> Facts:
        finding = Finding(code=code, severity=Severity.ERROR, message="so it is", node=name, hint="haop up")
        assert isinstance(facts.assessment, Assessment)
        return replace(facts, assessment=replace(facts.assessment, findings=(finding,)))

    return change
