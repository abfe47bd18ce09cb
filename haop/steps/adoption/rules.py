"""How an existing database becomes a cluster: roles, passwords and settings. Pure."""

import secrets
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Network
from typing import Any

from haop.application.adoption_record import Account, AdoptedVolume
from haop.model.authentication import ADMIN_KEY
from haop.model.config import secret_settings
from haop.model.config.databases import SQL_NAME
from haop.model.config.endpoint import EVERY_ADDRESS, LOOPBACK, ProxySpec
from haop.model.config.sections import OWN_PARAMETERS, ComposeSpec, max_connections
from haop.model.config.spec import ClusterSpec, NodeSpec
from haop.model.hint import Hint, sql_for_each
from haop.steps.adoption import client_rules, container_settings
from haop.steps.adoption.facts import MOVED_NOTE, AdoptionPlan, OldContainer, OldDatabase, OldServer, Remark

# Not carried over: haop's own settings, unsafe ones, and paths of the old container's logs.
_DROPPED = OWN_PARAMETERS | {"password_encryption", "dynamic_shared_memory_type", "log_directory", "log_filename"}
_SENDERS = {"max_wal_senders", "max_replication_slots"}
_HAOP_ROLES = {"REPLICATION_USER": "replicator", "REWIND_USER": "rewinder", "MONITOR_USER": "monitor"}
_KEYS = ("POSTGRES_PASSWORD", "DATABASE_PASSWORD")

_UNSAFE = {
    "fsync": "a power failure can destroy the data",
    "full_page_writes": "pg_rewind does not work",
    "synchronous_commit": "acknowledged commits can be lost",
}
# PostgreSQL's defaults, where a new cluster has others that neither replication nor haop needs.
PLAIN_DEFAULTS = {
    "client_connection_check_interval": "0",
    "log_lock_waits": "off",
    "log_min_duration_statement": "-1",
    "log_parameter_max_length": "-1",
    "log_temp_files": "-1",
    "tcp_keepalives_count": "0",
    "tcp_keepalives_idle": "0",
    "tcp_keepalives_interval": "0",
}
# On one node at once: the guard's two probes, its metrics, its findings and its slot sync; two endpoints, the
# health check, the backup service, the link of a follower, the exporter, and a command.
OWN_CONNECTIONS = 12
_LOGS_LOCK_WAITS_SINCE = 19
_HIDDEN = "(not shown)"


@dataclass(frozen=True, slots=True, kw_only=True)
class DumpChoices:
    """The cluster that a dump is restored into."""

    postgres: int
    image: str | None  # None: the official one
    volume: str  # of db1
    rejected: Sequence[str]  # the settings that this version does not accept


@dataclass(frozen=True, slots=True, kw_only=True)
class Choices:
    """The operator's choices, with defaults filled in."""

    name: str
    ports: tuple[int, ...]  # one for each node
    in_place: bool = False
    service: Mapping[str, Any] = field(default_factory=dict, repr=False)  # its Compose configuration, if in place
    stop_with_stack: bool = False
    image: str | None = None  # a new tag for the old image
    dump: DumpChoices | None = None


def build_plan(
    old: OldContainer, server: OldServer, choices: Choices, database: OldDatabase, known: Mapping[str, str]
) -> AdoptionPlan:
    """Plan the adoption of a database for which `problems.py` found nothing.

    Args:
        old: the existing container.
        server: the server in that container.
        choices: the operator's choices.
        database: the application's database.
        known: the passwords that haop has found, by role.
    """
    data_volume = AdoptedVolume.of(old.mounts, server.data, server.major)
    assert data_volume
    known = _valid_in_env(known)
    owner = _application_role(old, server, database, known)
    if dump := choices.dump:
        accepted = {name: value for name, value in server.settings.items() if name not in dump.rejected}
        server = replace(server, settings=accepted, checksums=True)
    parameters, dropped = carried_settings(server, nodes=len(choices.ports))
    parameters, secret_values = secret_settings.split(as_in_plain_container(parameters, server.major))
    compose = ComposeSpec(
        image=dump.image if dump else choices.image or old.image, platform=choices.service.get("platform")
    )
    first, *more = choices.ports
    volume = dump.volume if dump else data_volume.volume
    nodes = (NodeSpec("db1", first, volume), *(NodeSpec(f"db{i}", port) for i, port in enumerate(more, start=2)))
    spec = ClusterSpec(
        name=choices.name,
        postgres=dump.postgres if dump else server.major,
        nodes=nodes,
        runtime="compose",
        database=database.name,
        owner=owner,
        hba=client_rules.entries(old, server),
        parameters=parameters,
        compose=container_settings.carry_over(compose, old, data_volume, connects_out=server.connects_out),
        endpoint=_endpoint(old, server, choices) if choices.in_place else ProxySpec(port=0, replica_port=0),
    )
    roles = dict(zip(_KEYS, ("postgres", owner), strict=True))
    accounts = {
        role: Account(name=role, made=not server.role(role), password_key=key)
        for key, role in roles.items()
        if (role == "postgres" or server.role(role)) and not (role in known and _is_scram(server, role))
    }
    environment = _haop_roles(server, owner) | {key: known[role] for key, role in roles.items() if role in known}
    # The owner may change the password of postgres, and the owner's rules must apply to that role, too.
    if (choices.in_place or spec.hba) and server.role("postgres"):
        environment[ADMIN_KEY] = secrets.token_urlsafe(24)
    return AdoptionPlan(
        container=old,
        taken=data_volume,
        spec=spec,
        database_bytes=server.database_bytes,
        environment=environment | container_settings.env_entries(old) | secret_values,
        accounts=tuple(accounts.values()),
        remarks=(
            *_access_remarks(server, spec, database, known),
            *(_service_remarks(old, server, spec) if choices.in_place else _address_remarks(old, server, spec)),
            *container_settings.remarks(old, server, spec.compose, data_volume, choices.service),
            *(() if choices.in_place else _volume_remarks(old, data_volume)),
            *_archive_remarks(spec),
            *_reader_remarks(old, spec),
            *(_dump_remarks(old, server, dump, data_volume) if dump else ()),
            *_data_remarks(server, spec, dropped),
        ),
    )


def roles_with_new_password(
    old: OldContainer, server: OldServer, database: OldDatabase, known: Mapping[str, str]
) -> list[str]:
    """Return the roles whose existing password would be replaced."""
    known = _valid_in_env(known)
    needed = dict.fromkeys((_application_role(old, server, database, known), "postgres"))
    return [name for name in needed if name not in known and (role := server.role(name)) and role.verifier]


def hba_problems(
    old: OldContainer, server: OldServer, database: OldDatabase, known: Mapping[str, str], *, in_place: bool
) -> list[Remark]:
    """Return why a cluster cannot keep the restrictions of the server's `pg_hba.conf`."""
    role = _application_role(old, server, database, _valid_in_env(known))
    return [*client_rules.problems(old, server, role, database.name, in_place=in_place)]


def _valid_in_env(known: Mapping[str, str]) -> dict[str, str]:
    return {role: password for role, password in known.items() if container_settings.VALID_IN_ENV.fullmatch(password)}


def _endpoint(old: OldContainer, server: OldServer, choices: Choices) -> ProxySpec:
    """Return an endpoint on the old port that admits the same remote addresses as the old server."""
    address, port = old.published.get(server.port, ("", 0))
    allow = []
    if old.is_public:
        for source in server.sources:
            with suppress(ValueError):  # a host name, samenet, IPv6
                network = IPv4Network("0.0.0.0/0" if source == "all" else source, strict=False)
                if not network.is_loopback:
                    allow.append(str(network))
    is_own = allow and address not in {"", EVERY_ADDRESS} and ":" not in address
    return ProxySpec(
        port=port,
        replica_port=0,
        listen=address if is_own else LOOPBACK,
        allow=tuple(sorted(set(allow))),
        service=old.service,
        stop_with_stack=choices.stop_with_stack,
    )


def carried_settings(server: OldServer, nodes: int) -> tuple[dict[str, str], list[str]]:
    """Return the old server's settings for `[postgres.parameters]`, and the names of the settings that are dropped."""
    kept, dropped = split_settings(server.settings, nodes)
    return kept | ({} if server.checksums else {"wal_log_hints": "on"}), dropped


def split_settings(settings: Mapping[str, str], nodes: int) -> tuple[dict[str, str], list[str]]:
    """Return the settings that `[postgres.parameters]` can have, and the names of those that haop sets itself."""
    kept, dropped = {}, []
    for name, value in settings.items():
        key = name.lower()
        is_too_low = key in _SENDERS and value.isdigit() and int(value) < 2 * nodes + 4
        if key == "wal_level" and value.lower() == "logical":
            kept[key] = "logical"
        elif key in _DROPPED or is_too_low or "\n" in value:
            if key not in {"listen_addresses", "log_timezone", "dynamic_shared_memory_type"}:
                dropped.append(key)
        else:
            kept[key] = value
    return kept, dropped


def as_in_plain_container(settings: Mapping[str, str], major: int) -> dict[str, str]:
    """Return the `[postgres.parameters]` with these settings, and otherwise with PostgreSQL's defaults."""
    defaults = PLAIN_DEFAULTS | ({"log_lock_waits": "on"} if major >= _LOGS_LOCK_WAITS_SINCE else {})
    parameters = {**settings, **{name: value for name, value in defaults.items() if name not in settings}}
    return parameters | {"max_connections": str(max_connections(parameters) + OWN_CONNECTIONS)}


def shown_settings(spec: ClusterSpec) -> dict[str, str]:
    """Return the cluster's PostgreSQL settings for display, hiding the values that seem to be secret."""
    return {
        name: _HIDDEN if secret_settings.is_secret(name, value) else value for name, value in spec.parameters.items()
    }


def _application_role(old: OldContainer, server: OldServer, database: OldDatabase, known: Collection[str]) -> str:
    """Return the application's role: the database's owner, else the image's superuser. A known password wins."""
    usable = [
        role.name
        for role in map(server.role, (database.owner, old.login))
        if role and role.login and SQL_NAME.fullmatch(role.name) and (role.superuser or role.name == database.owner)
    ]
    new = database.name if not server.role(database.name) else f"{database.name[:50]}_application"
    return next(iter([*(name for name in usable if name in known), *usable]), new)


def _is_scram(server: OldServer, name: str) -> bool:
    role = server.role(name)
    return bool(role and role.login and role.verifier and role.verifier.startswith("SCRAM"))


def _haop_roles(server: OldServer, owner: str) -> dict[str, str]:
    """Return alternative names for haop's own roles whose default name is taken."""
    taken = {owner, *(role.name for role in server.roles)}
    names = {}
    for key, default in _HAOP_ROLES.items():
        if default in taken:
            others = (f"haop{number or ''}_{default}" for number in (0, *range(2, 1000)))
            names[key] = next(name for name in others if name not in taken)
    return names


def _access_remarks(
    server: OldServer, spec: ClusterSpec, database: OldDatabase, known: Collection[str]
) -> Iterator[Remark]:
    """Yield remarks on roles and passwords; `known` are the roles whose passwords haop has."""
    owner, postgres = server.role(spec.owner), server.role("postgres")
    md5 = [role.name for role in server.roles if role.name in known and (role.verifier or "").startswith("md5")]
    if spec.owner in known:
        yield Remark(
            code="password-kept",
            message=f"applications that log in as {spec.owner} keep its password, which haop writes to .env",
        )
    if md5:
        yield Remark(
            code="md5-converted",
            message=f"the MD5 passwords of {', '.join(md5)} stay the same, and are stored as SCRAM",
            hint="a driver from before 2018 may not know SCRAM",
        )
    if owner and spec.owner != database.owner:
        yield Remark(
            code="other-owner",
            message=f"haop psql and haop dsn use {spec.owner}; {database.owner}, which owns {database.name}, "
            "stays as it is",
            hint=f"if they are to use {database.owner}, name its password with --passfile",
        )
    if not owner:
        yield Remark(
            code="new-owner",
            message=f"haop creates the role {spec.owner}, which owns nothing: {database.owner} still owns the database",
            hint=f"applications keep logging in as {database.owner}; before they use {spec.owner}, "
            "GRANT it what they need",
        )
    if owner and spec.owner not in known:
        yield Remark(
            code="new-password",
            message=f"{spec.owner} gets a new password: the current one is unknown, or cannot be written to .env",
            hint="set DATABASE_PASSWORD of .env in the applications",
        )
    if owner and owner.superuser:
        yield Remark(
            code="superuser-owner",
            message=f"{spec.owner} is a superuser and remains one",
            hint="use a role with fewer rights for the application",
        )
    if not postgres:
        yield Remark(code="postgres-made", message="haop creates a superuser postgres for itself")
    if postgres and "postgres" not in known and spec.owner != "postgres":
        yield Remark(
            code="postgres-password",
            message="the superuser postgres gets a new password: POSTGRES_PASSWORD in .env",
        )
    if spec.hba:
        yield Remark(
            code="hba",
            message=f"the nodes keep the restrictions of its pg_hba.conf: {'; '.join(spec.hba)}",
            hint="they are the key hba under [database] in haop.toml",
        )
    if server.tls:
        yield Remark(
            code="tls",
            message="its certificate is replaced by one of the cluster's own certificate authority",
            hint="in clients that verify it, set sslrootcert to the file .haop/tls/ca.crt of haop's folder",
        )


def _address_remarks(old: OldContainer, server: OldServer, spec: ClusterSpec) -> Iterator[Remark]:
    """Yield remarks on the changed address."""
    address, published = old.published.get(server.port, ("", 0))
    port, backup_containers = spec.nodes[0].port, ", ".join(old.backup_containers)
    if published and address not in {"127.0.0.1", "::1"}:
        yield Remark(
            code="port",
            message=f"port {published}, now published on {address or 'every address'}, "
            "will be published on 127.0.0.1 only",
            hint="for clients on other machines, set port, listen and allow under [endpoint] in haop.toml",
        )
    if published and published != port:
        yield Remark(code="port-changed", message=f"clients must use port {port} instead of {published}")
    if old.neighbours:
        yield Remark(
            code="network",
            message=f"{', '.join(old.neighbours)} can no longer reach it as {old.service or old.name}:{server.port}",
            hint=f"connect them to network {spec.name}, where db:5432 leads to the primary",
        )
    if old.backup_containers:
        yield Remark(
            code="dumps",
            message=f"{backup_containers} seems to back it up, and can no longer reach it as {old.service or old.name}",
            hint="connect it to the new address and check its next dump; or use haop's own backups: "
            "[backup] in haop.toml",
        )


def _service_remarks(old: OldContainer, server: OldServer, spec: ClusterSpec) -> Iterator[Remark]:
    """Yield remarks on the address and the Compose project in an in-place adoption."""
    assert spec.endpoint
    others = [role.name for role in server.roles if role.login and role.name not in {spec.owner, "postgres"}]
    if old.is_public:
        yield Remark(
            code="port-public",
            message="its port stays published to other machines, past the host's firewall; it admits "
            + (", ".join(spec.endpoint.allow) or "only its own networks"),
            hint="if they do not need it, write 127.0.0.1: before the port in your Compose file",
        )
    if others:
        yield Remark(
            code="exec-password",
            message=f"in `docker compose exec {old.service}`, "
            f"a URL or connection string needs the password of {', '.join(others)}",
            hint="with the option -U, psql, pg_dump and the like do not",
        )
    if spec.application.stops_nodes:
        yield Remark(
            code="stops-with-stack",
            message=f"the nodes stop and start with {old.service}: after docker compose stop or down, "
            "its volume can be copied",
        )
    else:
        yield Remark(
            code="hot-copy",
            message="docker compose stop and down leave the nodes running: a copy of the volume is hot, "
            "and may be corrupt",
            hint="run haop down before you copy it",
        )
    yield Remark(
        code="data-stay",
        message="docker compose down --volumes deletes no data of the database, even if it prints Removed",
        hint=Hint("to start with an empty database: haop adopt --afresh", "adopt"),
    )
    yield Remark(
        code="secrets-folder",
        message=f"the folder {spec.name} gets passwords and keys",
        hint="keep it out of images (.dockerignore), and out of containers that mount this folder",
    )
    yield Remark(
        code="service-settings",
        message=f"haop.toml decides how PostgreSQL runs; haop status names later edits of {old.service}, such as "
        "of its command or its limits",
        hint=Hint("to carry such edits over: haop up --carry-edits", "up"),
    )


def _archive_remarks(spec: ClusterSpec) -> Iterator[Remark]:
    if spec.parameters.get("archive_mode", "off") != "off":
        yield Remark(
            code="archiving",
            message="archive_command is carried over: if it fails in the new containers, WAL fills the disk",
            hint="check that it works there: SELECT * FROM pg_stat_archiver",
        )


def _volume_remarks(old: OldContainer, data_volume: AdoptedVolume) -> Iterator[Remark]:
    """Yield warnings about the commands that could delete the adopted volume through the old container."""
    if old.needs_dump or data_volume.volume.startswith("/"):
        return
    is_anonymous = any(mount.anonymous and mount.source == data_volume.volume for mount in old.mounts)
    if old.stack:
        hint = f"remove {old.service} from that Compose file"
        if not is_anonymous:
            hint += ", and mark its volume `external: true`"
        yield Remark(
            code="old-stack",
            message=f"the Compose project {old.stack} still declares it: "
            "`down --volumes` there deletes the volume, unless it is in use or external",
            hint=hint,
        )


def _reader_remarks(old: OldContainer, spec: ClusterSpec) -> Iterator[Remark]:
    """Yield a warning that file-level backups by containers that read the volume may be corrupt or outdated."""
    if not old.volume_readers:
        return
    stop = f"docker compose stop {old.service}" if spec.application.stops_nodes else "haop down"
    caveat = f"a copy is complete only after {stop}; while db1 runs it may be corrupt, or lack commits"
    if old.needs_dump:
        caveat = f"its copies get no more writes, because the data go into another volume; of that, {caveat}"
    yield Remark(
        code="volume-readers",
        message=f"{', '.join(old.volume_readers)} can read its volume: {caveat}",
        hint=f"copy all of {spec.application.volumes['db1']}, and do not mount it by volumes_from; "
        f"{MOVED_NOTE} in it says how to start a copy",
    )


def _dump_remarks(
    old: OldContainer, server: OldServer, dump: DumpChoices, data_volume: AdoptedVolume
) -> Iterator[Remark]:
    """Yield remarks on what a dump and another version change."""
    yield Remark(
        code="new-version",
        message=f"applications get PostgreSQL {dump.postgres} instead of {old.version}, and its versions of extensions",
        hint="check that they and their drivers support it, and every pg_dump; choose another one with --postgres",
    )
    yield Remark(
        code="old-volume",
        message=f"{data_volume.volume} keeps the data of today: "
        "if the old container or service is started, it serves those",
        hint="delete it when you no longer need the way back",
    )
    if dump.rejected:
        yield Remark(
            code="settings-removed",
            message=f"settings not carried over, because PostgreSQL {dump.postgres} rejects them: "
            f"{', '.join(dump.rejected)}",
            hint="if one has a successor, set that under [postgres.parameters] in haop.toml",
        )
    if server.logical_slots:
        yield Remark(
            code="slots-lost",
            message=f"these logical slots stay behind, with their unread changes: {', '.join(server.logical_slots)}",
            hint="create them again in the cluster; their consumers must begin again, with a new copy of the data",
        )
    if server.subscriptions:
        yield Remark(
            code="subscriptions",
            message="these subscriptions are disabled afterwards, without their position: "
            f"{', '.join(server.subscriptions)}",
            hint=sql_for_each(
                "ALTER SUBSCRIPTION {0} ENABLE; ALTER SUBSCRIPTION {0} REFRESH PUBLICATION", server.subscriptions
            )
            + "; compare their tables with the publisher's",
        )


def _data_remarks(server: OldServer, spec: ClusterSpec, dropped: Sequence[str]) -> Iterator[Remark]:
    """Yield remarks on databases and settings; `dropped` settings are not carried over."""
    others = [name for name in server.names if name not in {"postgres", spec.database}]
    outdated = [database.name for database in server.databases if not database.collation_matches]
    unsafe = [name for name in _UNSAFE if spec.parameters.get(name) == "off"]
    if others:
        yield Remark(
            code="other-databases",
            message=f"these databases are replicated too, and otherwise unchanged: {', '.join(others)}",
        )
    if server.mounts_without_backup:
        yield Remark(
            code="mounts-without-backup",
            message=f"only the snapshots of the files save {', '.join(server.mounts_without_backup)}",
            hint="if you decline the snapshots, and the data need these files, keep a copy of them elsewhere",
        )
    if not server.checksums:
        yield Remark(
            code="checksums-off",
            message="it has no data checksums: disk damage goes unnoticed; haop sets wal_log_hints, "
            "which pg_rewind needs then",
            hint="to see the commands that enable them, after the adoption: haop doctor",
        )
    if outdated:
        yield Remark(
            code="collation",
            message=f"the collation version differs from the image's, so indexes may be wrong: {', '.join(outdated)}",
            hint="in that database: "
            + sql_for_each("REINDEX DATABASE {0}; ALTER DATABASE {0} REFRESH COLLATION VERSION", outdated),
        )
    for name in unsafe:
        yield Remark(
            code="unsafe",
            message=f"{name} = off is carried over: {_UNSAFE[name]}",
            hint="remove it from haop.toml",
        )
    if spec.logical and spec.postgres == server.major:
        yield Remark(
            code="logical-slots",
            message="its logical slots are kept; "
            + (
                "each follows a failover once its consumer has run again"
                if spec.copies_slots
                else "before PostgreSQL 17 they do not follow a switchover or a failover"
            ),
        )
    if dropped:
        yield Remark(
            code="settings-left",
            message=f"settings not carried over, because haop sets them itself: {', '.join(dropped)}",
        )
