"""The services of a Patroni cluster with their configuration files: etcd members, nodes, watchers and tunnels."""

import hashlib
import json
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

from haop import features
from haop.agent import maintenance
from haop.clients.etcd import https
from haop.clients.postgres.roles import READER
from haop.core.project import Secrets, certificates, rendering, template_values
from haop.core.runtimes.hosts.init_scripts import FAILURE
from haop.model import admission, authentication
from haop.model.config import hba
from haop.model.config.endpoint import EVERY_ADDRESS, LOOPBACK
from haop.model.config.hosts import (
    ALL_ADDRESSES,
    ETCD_VERSION,
    PACES,
    SOCKET,
    TUNNEL,
    TUNNEL_PORT_OFFSET,
    VOTER,
    WATCHDOG,
    WATCHER,
    HostSpec,
)
from haop.model.config.sections import image_layout, max_connections
from haop.model.config.spec import ClusterSpec, Durability, NodeSpec, node_image, slot_of
from haop.model.service import Endpoint, Kind, Service, Volume
from haop.model.versions import VERSIONS
from haop.system import package
from haop.system.files import shipped

_ETCD = "gcr.io/etcd-development/etcd"
ETCD_IMAGE = f"{_ETCD}:v{ETCD_VERSION}"
_INITIAL_SETTINGS = "haop-initial.conf"  # in the data directory: the settings that init scripts have made
_FILES = PurePosixPath("/etc/haop")
PROXY_IMAGE = "haproxy:3.2"
_HAPROXY = "99"  # the user haproxy of the official image
_SPARE_CONNECTIONS = 2000  # of a tunnel: handshakes, cancel requests, and those that the server will refuse
_POSTGRES = "999"  # the user postgres of the official image
# A container of an older image gets the new patroni.yml, too, and must still be promoted.
_PRE_PROMOTE = "sh -c '[ ! -x /opt/haop/pre_promote.py ] || exec /opt/haop/pre_promote.py'"
# No launcher: the container of an older image must keep its WAL, too.
_AGENT = f"env PYTHONPATH={_FILES / package.ARCHIVE} /opt/patroni/bin/python -m haop.agent"

# Patroni writes these itself, the same for every node, from its dynamic configuration.
_SHARED = {
    "max_connections": "100", "max_prepared_transactions": "0",
    "max_replication_slots": "22", "max_wal_senders": "22", "max_worker_processes": "8",
    "track_commit_timestamp": "off", "wal_keep_size": "256MB", "wal_level": "replica", "wal_log_hints": "on",
}  # fmt: skip


def services(
    spec: ClusterSpec, secrets: Secrets, tls: Path, source: Endpoint | None = None, *, new: bool = False
) -> Mapping[str, Service]:
    """Return the service definitions of the etcd members, then the nodes, the watchers and the tunnels.

    Args:
        spec: the cluster.
        secrets: the passwords of `.env`.
        tls: the folder of the cluster's certificate authority, which must exist.
        source: the primary of another cluster, of which this one starts as a standby cluster.
        new: whether a node may bootstrap a database. Otherwise a node without data waits for a primary to clone.
    """
    voters = {f"{VOTER}{name}": _voter(spec, spec.hosts.host(name), tls) for name in spec.hosts.voters}
    watchers = {f"{WATCHER}{name}": _watcher(spec, spec.hosts.host(name), secrets, tls) for name in spec.watched_hosts}
    return {
        **voters,
        **{node.name: _node(spec, node, secrets, tls, source, new=new) for node in spec.nodes},
        **watchers,
        **{f"{TUNNEL}{name}": _tunnel(spec, spec.hosts.host(name), tls) for name in spec.tunnel_hosts},
    }


def _voter(spec: ClusterSpec, host: HostSpec, tls: Path) -> Service:
    port, name = spec.hosts.etcd_port, f"{VOTER}{host.name}"
    files = {"etcd.yaml": json.dumps(_etcd(spec, host), indent=1), **_certificate(tls, name, host.address)}
    return Service(
        name=name,
        image=f"{_ETCD}:v{spec.hosts.etcd_version}",
        command=("/usr/local/bin/etcd", "--config-file", str(_FILES / "etcd.yaml")),
        secrets={PurePosixPath(path): text for path, text in files.items()},
        port=port,
        listens_on=port,
        volume=Volume(target="/data"),
        is_urgent=True,
        environment={"HAOP_CA_UNTIL": certificates.expiry_year(files["ca.crt"])},  # etcd never reloads its trust
    )


def _etcd(spec: ClusterSpec, host: HostSpec) -> dict[str, Any]:
    """Return the configuration file of a member (etcd's documentation, "Configuration options")."""
    port = spec.hosts.etcd_port
    transport_security = {
        "cert-file": str(_FILES / "node.crt"),
        "key-file": str(_FILES / "node.key"),
        "client-cert-auth": True,
        "trusted-ca-file": str(_FILES / "ca.crt"),
    }
    members = (f"{name}=https://{spec.hosts.host(name).address}:{port + 1}" for name in spec.hosts.voters)
    return {
        "name": host.name,
        "data-dir": "/data/etcd",
        "listen-client-urls": f"https://{host.listen_address}:{port}",
        "advertise-client-urls": f"https://{host.address}:{port}",
        "listen-peer-urls": f"https://{host.listen_address}:{port + 1}",
        "initial-advertise-peer-urls": f"https://{host.address}:{port + 1}",
        "initial-cluster": ",".join(members),
        "initial-cluster-state": "existing",  # only haop bootstraps a new cluster; a member without data does not start
        "client-transport-security": transport_security,
        "peer-transport-security": transport_security,
        "auto-compaction-mode": "periodic",
        "auto-compaction-retention": "1h",
        "log-level": "warn",
    }


def _node(
    spec: ClusterSpec, node: NodeSpec, secrets: Secrets, tls: Path, source: Endpoint | None, *, new: bool
) -> Service:
    host = spec.hosts.host(spec.host_of(node.name))
    rendered = rendering.stack_files(
        spec,
        {node.name: Endpoint(host.address, node.port)},
        admission.configured_networks(spec.hosts),
        secrets.own_roles,
    )
    settings = _patroni(spec, node, host, secrets, rendered["pg_hba.conf"])
    # A new cluster has no standby that could confirm its first commits. `haop up` turns the strict mode on later.
    settings["bootstrap"]["dcs"] |= standby_of(source) if source else {"synchronous_mode_strict": False}
    if spec.sync_strict and not source:
        # With a slot, pg_basebackup reports a flush position, and so could confirm commits. The node's own slot
        # keeps the WAL meanwhile; the primary of another cluster has none for it.
        settings["postgresql"]["basebackup"].append("no-slot")
    if not (new or source):
        del settings["bootstrap"]
    initial = f"{image_layout(spec.postgres).data}/{_INITIAL_SETTINGS}"
    files = {
        "patroni.yml": json.dumps(settings, indent=1),
        "postgresql.conf": f"include_if_exists '{initial}'\n{rendered['postgresql.conf']}",
        "superuser_password": secrets.admin_password,  # for a restore, and for init scripts
        **rendering.secret_settings_files(spec, secrets.values),
        **_new_cluster(spec, secrets),
        **_certificate(tls, node.name, host.address, _endpoint_names(spec)),
    }
    # A change of the init scripts makes the container outdated, as a change of a mount would.
    scripts = {"HAOP_INIT_SCRIPTS": spec.compose.init_scripts} if spec.compose.init_scripts else {}
    return Service(
        name=node.name,
        kind=Kind.NODE,
        **_image(spec),
        runs_haop=True,
        secrets={PurePosixPath(path): text for path, text in files.items()},
        port=node.port,
        listens_on=node.port,
        volume=Volume(target=image_layout(spec.postgres).mount),
        user=_POSTGRES,
        reaps=True,
        stop_signal="SIGTERM",
        stop_grace="2m",
        # Patroni reads its database only at the start: the variable makes `haop up` restart a node that has another.
        environment={"PGDATA": image_layout(spec.postgres).data, "HAOP_SESSIONS_IN": maintenance.DATABASE, **scripts},
        devices={spec.hosts.watchdog: WATCHDOG} if spec.hosts.watchdog else {},
    )


def _new_cluster(spec: ClusterSpec, secrets: Secrets) -> dict[str, str]:
    """Return the files that bootstrap a new cluster, with its roles and its database, before the init scripts run."""
    accounts = {
        "REPLICATION": (secrets.replication_user, secrets.replication_password),
        "REWIND": (secrets.rewind_user, secrets.rewind_password),
        "MONITOR": (secrets.monitor_user, secrets.monitor_password),
    }
    values: template_values.Initdb = {
        "files": _FILES,
        "programs": _programs(spec),
        "failure": FAILURE,
        "kept": _INITIAL_SETTINGS,
        "users": {purpose: shlex.quote(user) for purpose, (user, _) in accounts.items()},
    }
    return {
        **rendering.new_cluster_files(spec, dynamic(spec)["postgresql"]["parameters"], values),
        "owner_password": secrets.database_password,
        "passfile": "".join(
            f"{authentication.passfile_host_line('localhost', *account)}\n" for account in accounts.values()
        ),
    }


def _programs(spec: ClusterSpec) -> str:
    return f"/usr/lib/postgresql/{spec.postgres}/bin"


def _image(spec: ClusterSpec) -> dict[str, Any]:
    """Return the build inputs of the Patroni image, and a tag that changes with them."""
    files = {f"patroni/{name}": shipped("compose") / "patroni" / name for name in ("Dockerfile", "requirements.txt")}
    inputs = "".join(file.read_text(encoding="utf-8") for file in files.values()) + node_image(spec)
    return {
        "image": f"haop-patroni:{spec.postgres}-{hashlib.sha256(inputs.encode()).hexdigest()[:12]}",
        "build": "patroni",
        "arguments": {"BASE": node_image(spec)},
        "files": files,
    }


def _watcher(spec: ClusterSpec, host: HostSpec, secrets: Secrets, tls: Path) -> Service:
    hosts, name = spec.hosts, f"{WATCHER}{host.name}"
    settings = {
        "project": spec.name,
        "nodes": [node.name for node in spec.nodes if spec.host_of(node.name) == host.name],
        "etcd": [f"https://{hosts.host(voter).address}:{hosts.etcd_port}" for voter in hosts.voters],
        "key": f"/haop/{spec.name}/leader",
        **_fast_failover(spec, host),
        **_feature_settings(spec, host, secrets),
    }
    files = {"watch.json": json.dumps(settings, indent=1), **_certificate(tls, name, host.address)}
    return Service(
        name=name,
        **_image(spec),
        runs_haop=True,
        user="0",
        reaps=True,
        is_urgent=True,
        entrypoint=("/opt/patroni/bin/python", "/opt/haop/watch.py"),
        secrets={PurePosixPath(path): text for path, text in files.items()},
        port=0,
        listens_on=0,
        folders={host.socket: SOCKET},
        capabilities=("NET_ADMIN",) if "fast_failover" in settings else (),  # for its cut
    )


def _fast_failover(spec: ClusterSpec, host: HostSpec) -> dict[str, Any]:
    """Return the settings with which a watcher votes for the node of its host."""
    node = next((node for node in spec.nodes if spec.host_of(node.name) == host.name), None)
    if not (node and spec.hosts.fast_failover):
        return {}
    api, ttl = f"https://{host.address}:{https.port_of(node)}", PACES[spec.hosts.pace].ttl
    return {"fast_failover": {"node": node.name, "prefix": f"/haop/{spec.name}/", "api": api, "ttl": ttl}}


def _tunnel(spec: ClusterSpec, host: HostSpec, tls: Path) -> Service:
    """Return an HAProxy that ends the endpoints' mutual TLS. The nodes see its sessions as those of their own host."""
    name, nodes = f"{TUNNEL}{host.name}", [node for node in spec.nodes if node.host == host.name]
    own = _certificate(tls, name, host.address)
    settings = rendering.tunnel_config(
        {
            "nodes": nodes,
            "listen": host.listen_address,
            "local": LOOPBACK if host.listen_address == ALL_ADDRESSES else host.listen_address,
            "offset": TUNNEL_PORT_OFFSET,
            "connections": len(nodes) * (max_connections(spec.parameters) + _SPARE_CONNECTIONS),
            "files": str(_FILES),
        }
    )
    files = {"haproxy.cfg": settings, "ca.crt": own["ca.crt"], "tunnel.pem": own["node.crt"] + own["node.key"]}
    return Service(
        name=name,
        image=PROXY_IMAGE,
        user=_HAPROXY,
        reaps=True,
        is_urgent=True,
        port=0,
        listens_on=0,
        stop_signal="SIGTERM",
        command=("haproxy", "-W", "-db", "-f", str(_FILES / "haproxy.cfg")),
        secrets={PurePosixPath(path): text for path, text in files.items()},
        # Changed settings make the container outdated, so `up` asks before it disconnects sessions.
        environment={
            "HAOP_SETTINGS": hashlib.sha256(settings.encode()).hexdigest()[:12],
            "HAOP_CA_UNTIL": certificates.expiry_year(own["ca.crt"]),
        },
    )


def _patroni(spec: ClusterSpec, node: NodeSpec, host: HostSpec, secrets: Secrets, access: str) -> dict[str, Any]:
    """Return a node's patroni.yml (Patroni's documentation, "YAML Configuration Settings"); JSON is valid YAML."""
    own = {"certfile": str(_FILES / "node.crt"), "keyfile": str(_FILES / "node.key")}
    locale = [word.removeprefix("--").split("=") for word in rendering.initdb_locale_options(spec.postgres).split()]
    return {
        "scope": spec.name,
        "namespace": "/haop/",
        "name": node.name,
        "log": {
            "format": "%(asctime)s.%(msecs)03d UTC [%(process)d] %(levelname)s:  patroni: %(message)s",
            "dateformat": "%Y-%m-%d %H:%M:%S",
        },
        "restapi": {
            "listen": f"{host.listen_address}:{https.port_of(node)}",
            "connect_address": f"{host.address}:{https.port_of(node)}",
            "cafile": str(_FILES / "ca.crt"),
            "verify_client": "required",
            **own,
        },
        "ctl": {"cacert": str(_FILES / "ca.crt"), **own},
        "etcd3": {
            "hosts": [f"{spec.hosts.host(name).address}:{spec.hosts.etcd_port}" for name in spec.hosts.voters],
            "protocol": "https",
            "cacert": str(_FILES / "ca.crt"),
            "cert": own["certfile"],
            "key": own["keyfile"],
        },
        "bootstrap": {
            "dcs": dynamic(spec),
            "initdb": ["data-checksums", {"encoding": "UTF8"}, *({name: value} for name, value in locale)],
        },
        "postgresql": _server(spec, node, host, secrets, access),
        **({"haop": {"fast_failover": True}} if spec.hosts.fast_failover else {}),  # for haop/agent/start.py
    }


def _server(spec: ClusterSpec, node: NodeSpec, host: HostSpec, secrets: Secrets, access: str) -> dict[str, Any]:
    """Return the `postgresql` section of patroni.yml: the server's settings, authentication and pg_hba.conf."""
    verification = {"sslmode": "verify-full", "sslrootcert": str(_FILES / "ca.crt")}
    accounts = {
        "superuser": (secrets.admin_user, secrets.admin_password),
        "replication": (secrets.replication_user, secrets.replication_password),
        "rewind": (secrets.rewind_user, secrets.rewind_password),
    }
    return {
        "listen": f"{host.listen_address}:{node.port}",
        "connect_address": f"{host.address}:{node.port}",
        "database": maintenance.DATABASE,
        "data_dir": image_layout(spec.postgres).data,
        "bin_dir": _programs(spec),
        "bin_name": {"initdb": str(_FILES / "initdb.sh")},
        "custom_conf": str(_FILES / "postgresql.conf"),
        "pgpass": "/tmp/pgpass",  # noqa: S108 - in the container, which has one user
        **({"pre_promote": _PRE_PROMOTE} if spec.hosts.fast_failover else {}),
        "use_unix_socket": True,
        "use_unix_socket_repl": True,
        "create_replica_methods": ["haop", "basebackup"],
        "haop": {"command": f"{_AGENT}.clone", "keep_data": True},
        "callbacks": dict.fromkeys(("on_start", "on_role_change"), f"{_AGENT}.last_primary"),
        "basebackup": [{"checkpoint": "fast"}],
        "authentication": {
            name: {"username": user, "password": password, **verification}
            for name, (user, password) in accounts.items()
        },
        "parameters": {
            "unix_socket_directories": "/var/run/postgresql",
            "ssl": "on",
            "ssl_ca_file": str(_FILES / "ca.crt"),
            "ssl_cert_file": str(_FILES / "node.crt"),
            "ssl_key_file": str(_FILES / "node.key"),
        },
        "pg_hba": [
            "local all all scram-sha-256",
            "local replication all scram-sha-256",  # without it no standby knows its timeline
            *(line for line in access.splitlines() if line and not line.startswith("#")),
            *_endpoint_access(spec, secrets),
        ],
    }


def _endpoint_access(spec: ClusterSpec, secrets: Secrets) -> Iterator[str]:
    """Yield the lines of pg_hba.conf for endpoints. A session without TLS never leaves the host of its tunnel."""
    if not spec.require_tls:
        users = (secrets.admin_user, secrets.replication_user, secrets.rewind_user, secrets.monitor_user)
        own = (*(user for user in users if user != spec.owner), READER, authentication.POOLER, authentication.EXPORTER)
        yield "hostnossl all " + ",".join(f'"{user}"' for user in own) + " all reject"
        lines = hba.Rules(spec.hba, secrets.own_roles).lines("hostnossl", "samehost")
        yield from (" ".join(line) for line in lines if line[1] != "replication")
    if spec.application.hosts_endpoint:  # it asks each node for its role, from a network that only Docker knows
        databases = f"{maintenance.DATABASE},{maintenance.FALLBACK}"
        yield f'hostssl {databases} "{secrets.monitor_user}" all scram-sha-256 clientcert=verify-ca'


def _endpoint_names(spec: ClusterSpec) -> list[str]:
    """Return the endpoint's addresses. TLS terminates at the servers, so their certificates must name each of them."""
    if not spec.endpoint:
        return []
    hosts = spec.hosts.machines if spec.endpoint.listen == EVERY_ADDRESS else ()
    return [*spec.endpoint.names, *(host.address for host in hosts)]


def _certificate(tls: Path, name: str, address: str, names: Sequence[str] = ()) -> dict[str, str]:
    certificate, key = certificates.issue(tls, name, address, names)
    authority = (tls / "ca.crt").read_text(encoding="utf-8")
    return {"ca.crt": authority, "node.crt": certificate, "node.key": key}


def standby_of(source: Endpoint) -> dict[str, Any]:
    """Return the keys of Patroni's dynamic configuration that make it a standby cluster of `source`."""
    return {"standby_cluster": {"host": source.host, "port": source.port, "create_replica_methods": ["basebackup"]}}


def dynamic(spec: ClusterSpec) -> dict[str, Any]:
    """Return Patroni's dynamic configuration, which is stored in etcd and is the same for all nodes."""
    pace, names = PACES[spec.hosts.pace], [node.name for node in spec.nodes]
    archives = spec.sidecar_slots
    shared = {**_SHARED, "max_locks_per_transaction": str(VERSIONS[spec.postgres].max_locks_per_transaction)}
    return {
        "ttl": pace.ttl,
        "loop_wait": pace.loop_wait,
        "retry_timeout": pace.retry_timeout,
        "maximum_lag_on_failover": spec.hosts.maximum_lag_on_failover,
        # A partitioned leader then acknowledges nothing: no commit completes without a quorum.
        "synchronous_mode": "quorum" if spec.durability is Durability.SYNC else False,
        "synchronous_mode_strict": spec.sync_strict,
        "failsafe_mode": True,  # the primary stays primary while etcd is down, if it reaches every node
        "check_timeline": True,
        "primary_start_timeout": 30,
        "primary_stop_timeout": 30,
        # "slots" names all that are needed; Patroni would keep that of a removed node, and its WAL, for half an hour.
        "member_slots_ttl": 0,
        "slots": {name: {"type": "physical"} for name in (*map(slot_of, (*names, *spec.hosts.followers)), *archives)},
        "ignore_slots": [{"type": "logical"}],  # Patroni would drop them
        "postgresql": {
            "use_pg_rewind": True,
            "use_slots": True,
            "parameters": {name: spec.parameters.get(name, value) for name, value in shared.items()},
        },
    }


def _feature_settings(spec: ClusterSpec, host: HostSpec, secrets: Secrets) -> dict[str, Any]:
    """Return the settings that features add to those of a host's watcher."""
    added = (module.settings(spec, host, secrets) for module in features.feature_modules("watcher"))
    return {key: value for settings in added for key, value in settings.items()}
