"""The `haop.toml` and `.env` of the new cluster: those of the old one, except for the keys that are listed here."""

import ipaddress
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

from haop.addons.pooler.config import Pooler
from haop.application import gitignore
from haop.backup.config import Archive, Offsite
from haop.core.accounts import Accounts
from haop.core.operations import sizing
from haop.core.operations.init import InitOptions, check_config, specification
from haop.core.project import CONFIG, ENV, Project, config_file, env_file, rendering, toml_text
from haop.core.runtimes.hosts.ssh import is_this_machine
from haop.errors import Refused
from haop.model.authentication import ADMIN_KEY
from haop.model.config import reading, secret_settings
from haop.model.config.drills import Objectives
from haop.model.config.endpoint import EVERY_ADDRESS, LOOPBACK, PORT, ProxySpec
from haop.model.config.sections import HEARTBEAT, NOTIFY_URLS
from haop.model.config.spec import ClusterSpec

_STAYS = "it keeps running in the old project, and uses the new cluster"
_OF_THE_MACHINE = "only the nodes of one machine can have it"
_SIZED = "chosen for the old machine"
# The tables and keys that are not carried over, each with its reason unless that is obvious.
_EXCLUDED = {
    "cluster.name": "",
    "cluster.runtime": "",
    "cluster.engine": "",
    "cluster.durability": "",
    "cluster.sync_strict": "",
    "database.require_tls": "over several hosts only the clients of an endpoint can do without TLS",
    "guard": "Patroni fails over instead; for metrics, use [monitoring]",
    "local": "the nodes run in containers",
    "endpoint": "",
    "follow": "",
    "redis": _STAYS,
    "web": _STAYS,
    "postgres.sizing": _SIZED,
    "compose.cpus": _SIZED,
    "compose.memory": _SIZED,
    "compose.init_scripts": "they run only in a new database",
    **{f"compose.{key}": _OF_THE_MACHINE for key in ("volumes", "networks", "extra_hosts", "dns", "dns_search")},
    "backup.zero_loss": "under Patroni commits cannot wait for the archive",
    "backup.host": "",
    "backup.second_host": "",
    "notify.host": "",
    "monitoring.host": "",
    "etcd.hosts": "",
    "etcd.port": "",
    "patroni.allow": "",
    "patroni.followers": "",
    "patroni.watchdog": "a device of the old hosts",
}
_RECOVERY = ("write_recovery", "read_recovery")
_REASONS = {
    **_EXCLUDED,
    **dict.fromkeys(("cluster.durability", "cluster.sync_strict"), "--durability chooses it"),
    **{f"objectives.{key}": "a failover between hosts takes longer" for key in _RECOVERY},
    "endpoint.stop_with_stack": "the nodes are on several machines",
    "backup.repository": "each cluster needs a folder of its own",
}
_OPTIONAL = {"port", "fast_failover"}  # if they do not fit the new hosts, their table is carried over without them
_FIRST_PORT, _PORT_STEP = 5432, 4  # of the nodes; a host may have several
_LOWEST_PORT = 1024  # in a host's network, only root listens on lower ones


def reasons(old: ClusterSpec) -> dict[str, str]:
    """Return why the keys and tables of the new `haop.toml` differ from those of this cluster."""
    is_off = (table for table, reason in _REASONS.items() if reason == _STAYS and table not in old.sidecars)
    return {**_REASONS, **dict.fromkeys(is_off, "it is turned off")}


def project_files(old: Project, folder: Path, options: InitOptions) -> tuple[dict[str, str], dict[str, str]]:
    """Return the texts of the new project's files by name, and why tables of the old `haop.toml` are invalid there.

    Raises:
        Refused: the hosts cannot run the nodes.
    """
    spec = _specification(old.spec, folder, options)
    rendered, invalid = rendering.project_files(spec, sizing.measure(spec, folder)), {}
    text = rendered[CONFIG]
    check_config(text)
    for table, values in _carried_tables(old, spec).items():
        for keys in (values, {key: value for key, value in values.items() if key not in _OPTIONAL}):
            try:
                check_config(changed := toml_text.with_table(text, table, keys))
            except Refused as error:
                invalid[table] = error.message
            else:
                text = changed
                break
    if Archive.name in invalid:
        text = toml_text.without_table(text, Offsite.name)
    if old.spec.application.service:
        rendered = {**rendered, gitignore.NAME: gitignore.text(spec)}
    return {**rendered, CONFIG: text, ENV: _env_text(old, rendered[ENV])}, invalid


def _specification(old: ClusterSpec, folder: Path, options: InitOptions) -> ClusterSpec:
    """Return the new cluster's spec for the template of `haop init`. Its node numbers continue the old cluster's."""
    names = tuple(node.name for node in old.nodes)
    durability = options.durability or ("sync_strict" if old.sync_strict else None)  # no default weakens it
    options = replace(options, postgres=old.postgres, engine="patroni", durability=durability)
    endpoint = _endpoint(old.endpoint) if old.endpoint else None
    if endpoint and not endpoint.service and old.deployment.has_service_network:
        endpoint = replace(endpoint, network=old.name, aliases=(*names, *old.sidecars.keys() & {Pooler.name}))
    if endpoint and not options.first_port:  # the nodes are in the networks of the hosts, as the endpoint's ports are
        free_ports = (
            port
            for port in count(_FIRST_PORT, _PORT_STEP)
            if not any(0 <= each - port < _PORT_STEP for each in endpoint.ports)
        )
        options = replace(options, first_port=next(free_ports) if len(options.hosts) > 1 else None)
    new = specification(folder, options, "hosts")
    return replace(
        new,
        database=old.database,
        owner=old.owner,
        databases=old.databases,
        roles=old.roles,
        nodes=tuple(replace(node, name=f"db{len(names) + i}") for i, node in enumerate(new.nodes, 1)),
        parameters=old.parameters,
        hosts=replace(new.hosts, followers=names, allow=_client_networks(old)),
        endpoint=endpoint,
        require_tls=old.require_tls or not endpoint,
    )


def _endpoint(old: ProxySpec) -> ProxySpec:
    if old.service:
        return replace(old, replica_port=0, stop_with_stack=False)
    port = old.port if old.port >= _LOWEST_PORT else PORT
    return replace(
        old,
        port=port,
        replica_port=old.replica_port if old.replica_port >= _LOWEST_PORT else port + 1,
        listen=LOOPBACK if old.listen == LOOPBACK else EVERY_ADDRESS,
    )


def _client_networks(spec: ClusterSpec) -> tuple[str, ...]:
    """Return the client networks that the cluster allows, without a network that covers every address."""
    named = (*(spec.hosts.allow or ()), *(spec.endpoint.allow if spec.endpoint else ()))
    return tuple(dict.fromkeys(network for network in named if ipaddress.ip_network(network).prefixlen))


def _carried_tables(old: Project, new: ClusterSpec) -> dict[str, dict[str, Any]]:
    """Return the tables of `haop.toml` that the new cluster inherits; `_specification` has PostgreSQL's parameters."""
    tables = {
        table: {key: value for key, value in values.items() if f"{table}.{key}" not in _EXCLUDED}
        for table, values in config_file.tables(old).items()
        if table.partition(".")[0] not in {"postgres", *_EXCLUDED}
    }
    if old.spec.environment == "production" and not new.application.is_adopted:  # It would lose that default.
        tables["cluster"]["environment"] = old.spec.environment
    if not old.spec.hosts:  # no failover between hosts meets the defaults of one machine
        for key in _RECOVERY:
            if getattr(old.spec.objectives, f"{key}_seconds") == getattr(Objectives(), f"{key}_seconds"):
                tables.get("objectives", {}).pop(key, None)
    for sidecar in old.spec.sidecars.values():
        if isinstance(sidecar, Archive):
            tables[Archive.name] |= _repository_keys(sidecar, new, lacks_offsite=Offsite.name not in old.spec.sidecars)
        elif sidecar.port < _LOWEST_PORT:
            tables.get(sidecar.name, {}).pop("port", None)
    return tables


def _repository_keys(archive: Archive, new: ClusterSpec, *, lacks_offsite: bool) -> dict[str, str]:
    """Return the new cluster's `[backup]` keys for the repository's path and hosts.

    The path stays unless it would be the same folder: after `--back --accept-loss` both clusters use one timeline
    number.
    """
    hosts = dict(zip(("host", "second_host"), new.hosts.machines[: 2 if lacks_offsite else 1], strict=False))
    beside = f"{archive.repository.rstrip('/')}-{new.name}"
    repository = beside if any(map(is_this_machine, hosts.values())) else archive.repository
    return {"repository": repository, **{key: host.name for key, host in hosts.items()}}


def _env_text(old: Project, new: str) -> str:
    """Return the new `.env` with the old values of haop's keys.

    An application's secrets are left out, because each host gets the file.
    """
    source = reading.normalise_text(old.text(ENV))
    known = env_file.values(source).keys() - {"CLUSTER_ID"}
    offsite = Offsite.keys if Offsite.name in old.spec.sidecars else ()
    keys = (*env_file.values(new), ADMIN_KEY, *offsite, NOTIFY_URLS, HEARTBEAT)
    keys += tuple(secret_settings.keys(old.spec.parameters).values())
    text = env_file.with_values_of(new, source, [key for key in keys if key in known])
    # Over hosts haop does not look into the application's variables.
    held, spec = Accounts(old, old.secrets()).held_passwords, old.spec
    changed = {spec.password_key(role): held[role] for role in held.keys() & {spec.owner, *spec.roles}}
    changed |= {"POSTGRES_PASSWORD": held["postgres"]} if "postgres" in held else {}
    return env_file.with_values(text, changed)
