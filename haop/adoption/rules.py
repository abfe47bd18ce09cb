"""How an existing database becomes a cluster: roles, passwords and settings. Pure."""

import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Network

from haop.adoption import remarks
from haop.model.adoption import (
    Account,
    Adoption,
    OldContainer,
    OldDatabase,
    OldServer,
    Taken,
)
from haop.model.config.endpoint import EVERY_ADDRESS, LOOPBACK, ProxySpec
from haop.model.config.parameters import OWN_PARAMETERS
from haop.model.config.sections import ComposeSpec
from haop.model.config.spec import SQL_NAME, ClusterSpec, NodeSpec

# Not carried over: haop's own settings, unsafe ones, and paths of the old container's logs.
_DROPPED = OWN_PARAMETERS | {"password_encryption", "dynamic_shared_memory_type", "log_directory", "log_filename"}
_SENDERS = {"max_wal_senders", "max_replication_slots"}
_HAOP_ROLES = {"REPLICATION_USER": "replicator", "REWIND_USER": "rewinder", "MONITOR_USER": "monitor"}
# Values that python-dotenv and Compose both read from .env, between single quotes.
_VALID_IN_ENV = re.compile(r"[^\x00-\x1f]*[^\\\x00-\x1f]")
_KEYS = ("POSTGRES_PASSWORD", "DATABASE_PASSWORD")


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """The operator's choices, with defaults filled in."""

    name: str
    ports: tuple[int, ...]  # one for each node
    in_place: bool = False
    image: str | None = None  # another name for the old one


def decide(
    old: OldContainer, server: OldServer, wanted: Wanted, database: OldDatabase, known: Mapping[str, str]
) -> Adoption:
    """Plan the adoption of a database without problems.

    Args:
        old: its container.
        server: its server.
        wanted: the operator's choices.
        database: the application's database.
        known: the passwords that haop has found, by role.
    """
    taken = Taken.of(old.mounts, server.data, server.major)
    assert taken
    known = _fit_for_env(known)
    owner = _owner(old, server, database, known)
    parameters, dropped = carried(server, nodes=len(wanted.ports))
    first, *more = wanted.ports
    nodes = (NodeSpec("db1", first, taken.volume), *(NodeSpec(f"db{i}", port) for i, port in enumerate(more, start=2)))
    spec = ClusterSpec(
        name=wanted.name,
        postgres=server.major,
        nodes=nodes,
        runtime="compose",
        database=database.name,
        owner=owner,
        parameters=parameters,
        compose=ComposeSpec(image=wanted.image or old.image, shm_size="256m"),
        endpoint=_endpoint(old, server) if wanted.in_place else ProxySpec(port=0, replica_port=0),
    )
    roles = dict(zip(_KEYS, ("postgres", owner), strict=True))
    accounts = {
        role: Account(name=role, made=not server.role(role), password_key=key)
        for key, role in roles.items()
        if (role == "postgres" or server.role(role)) and not (role in known and _is_scram(server, role))
    }
    return Adoption(
        container=old,
        taken=taken,
        spec=spec,
        environment=_haop_roles(server, owner) | {key: known[role] for key, role in roles.items() if role in known},
        accounts=tuple(accounts.values()),
        remarks=(
            *remarks.of_access(server, spec, database, known),
            *(remarks.of_service if wanted.in_place else remarks.of_place)(old, server, spec),
            *remarks.of_container(old, spec),
            *remarks.of_data(server, spec, dropped),
        ),
    )


def with_new_password(
    old: OldContainer, server: OldServer, database: OldDatabase, known: Mapping[str, str]
) -> list[str]:
    """The roles that have a password, and would get another one."""
    known = _fit_for_env(known)
    needed = dict.fromkeys((_owner(old, server, database, known), "postgres"))
    return [name for name in needed if name not in known and (role := server.role(name)) and role.verifier]


def _fit_for_env(known: Mapping[str, str]) -> dict[str, str]:
    return {role: password for role, password in known.items() if _VALID_IN_ENV.fullmatch(password)}


def _endpoint(old: OldContainer, server: OldServer) -> ProxySpec:
    """With the old port; other machines are admitted as far as they were."""
    address, port = old.published.get(server.port, ("", 0))
    allow = []
    for source in server.sources if old.is_public else ():
        with suppress(ValueError):  # a host name, samenet, IPv6
            network = IPv4Network("0.0.0.0/0" if source == "all" else source, strict=False)
            allow += [] if network.is_loopback else [str(network)]
    is_own = allow and address not in {"", EVERY_ADDRESS} and ":" not in address
    return ProxySpec(
        port=port,
        replica_port=0,
        listen=address if is_own else LOOPBACK,
        allow=tuple(sorted(set(allow))),
        service=old.service,
    )


def carried(server: OldServer, nodes: int) -> tuple[dict[str, str], list[str]]:
    """Settings for `[postgres.parameters]`, and the names of those that are not carried over."""
    kept, dropped = {}, []
    for name, value in server.settings.items():
        key = name.lower()
        is_too_low = key in _SENDERS and value.isdigit() and int(value) < 2 * nodes + 4
        if key in _DROPPED or is_too_low or "\n" in value:
            if key not in {"listen_addresses", "log_timezone", "dynamic_shared_memory_type"}:
                dropped.append(key)
        else:
            kept[key] = value
    if not server.checksums:
        kept["wal_log_hints"] = "on"
    return kept, dropped


def _owner(old: OldContainer, server: OldServer, database: OldDatabase, known: Collection[str]) -> str:
    """The application's role: the database's owner, else the image's superuser; first one that keeps its password."""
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
    """Other names for haop's own roles whose usual name is taken."""
    taken = {owner, *(role.name for role in server.roles)}
    names = {}
    for key, usual in _HAOP_ROLES.items():
        if usual in taken:
            others = (f"haop{number or ''}_{usual}" for number in (0, *range(2, 1000)))
            names[key] = next(name for name in others if name not in taken)
    return names


def replaced(text: str, values: Mapping[str, str]) -> str:
    r"""The text of a `.env`, with new values for some keys.

    >>> print(replaced("A=1\nB=2\n", {"B": "it's"}), end="")
    A=1
    B='it\'s'
    """
    lines = []
    for line in text.splitlines(keepends=True):
        key = line.partition("=")[0]
        value = values.get(key, "")
        escaped = value.replace("\\", "\\\\").replace("'", "\\'")
        written = value if re.fullmatch(r"[A-Za-z0-9_-]+", value) else f"'{escaped}'"
        lines.append(f"{key}={written}\n" if key in values else line)
    return "".join(lines)
