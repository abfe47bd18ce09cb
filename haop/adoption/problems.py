"""The reasons to refuse an adoption, each with a hint. Pure."""

import shlex
from collections.abc import Collection, Mapping
from pathlib import PurePosixPath
from typing import Any

from haop.adoption import service_keys
from haop.adoption.record import AdoptedVolume, OldContainer, OldDatabase, OldServer, Remark, applicable
from haop.adoption.service_keys import Fate
from haop.model.config.databases import SQL_NAME
from haop.model.config.spec import POSTGRES_VERSIONS

# Space for a standby beyond the data: the WAL that is written while it is cloned.
_SPARE_BYTES = 2**28
_OLDEST, _SCRAM_SINCE = 9.6, 10


def of_container(old: OldContainer) -> list[Remark]:
    """The problems of the container, which can be found without querying the server."""
    official = bool(old.version) and "PGDATA" in old.environment
    fatal = applicable(
        (
            old.managed_by_haop,
            "ours",
            "it is already a node of a haop cluster",
            "run haop status in that cluster's folder",
        ),
        (
            not official,
            "image",
            f"its image {old.image} is not compatible with the official postgres image",
            "pg_dump it into a container of the official image",
        ),
        (
            official and not _OLDEST <= float(old.version) <= POSTGRES_VERSIONS[-1],
            "version",
            f"it runs PostgreSQL {old.version}; haop supports {_OLDEST} to {POSTGRES_VERSIONS[-1]}",
            "pg_dump it into a container of one of these versions",
        ),
    )
    return fatal or applicable(
        (
            not old.running,
            "stopped",
            "it is not running, so its settings and roles cannot be read",
            f"docker start {old.name}",
        ),
        (
            old.removed_when_stopped,
            "auto-remove",
            "it was started with --rm: Docker deletes it and its anonymous volumes when it stops",
            "start it without --rm first",
        ),
        (
            old.user not in {"", "0", "root", "postgres"},
            "user",
            f"it runs as user {old.user}, but haop's nodes run as the image's user postgres",
            "start it without `user:` first",
        ),
        (
            bool(old.volume_users),
            "shared-volume",
            f"its volume is also in use by {', '.join(old.volume_users)}",
            f"docker stop {' '.join(old.volume_users)}",
        ),
    )


def of_server(old: OldContainer, server: OldServer, nodes: int, known: Collection[str] = ()) -> list[Remark]:
    """The problems of the server, its disk and its roles; `known` are the roles whose passwords haop has."""
    replication = applicable(
        (server.in_recovery, "standby", "it is a standby", "adopt its primary"),
        (
            server.receivers > 0,
            "has-standbys",
            f"{server.receivers} standbys or backups are streaming from it",
            "stop them first; haop creates its own standbys",
        ),
        (
            bool(server.slots),
            "slots",
            f"it has physical replication slots: {', '.join(server.slots)}",
            "SELECT pg_drop_replication_slot(...) if they are unused; haop creates its own standbys",
        ),
        (
            "postgres" not in server.names,
            "no-postgres",
            "it has no database named postgres",
            "CREATE DATABASE postgres",
        ),
    )
    copies = nodes if old.needs_dump else nodes - 1
    return [*replication, *_of_dump(old, server), *_of_disk(old, server, copies), *_of_roles(old, server, known)]


def _of_dump(old: OldContainer, server: OldServer) -> list[Remark]:
    return applicable(
        (
            old.needs_dump and bool(server.closed),
            "closed-database",
            f"a dump would leave out the databases that allow no connections: {', '.join(server.closed)}",
            "drop them, or open them: ALTER DATABASE ... ALLOW_CONNECTIONS true",
        ),
        (
            old.needs_dump and server.prepared > 0,
            "prepared",
            "it has prepared transactions, which a dump would leave out",
            "see pg_prepared_xacts; then COMMIT PREPARED or ROLLBACK PREPARED",
        ),
    )


def _of_disk(old: OldContainer, server: OldServer, copies: int) -> list[Remark]:
    mount = AdoptedVolume.of(old.mounts, server.data, server.major)
    nested = [m.at for m in old.mounts if _below(m.at, server.data) and not m.at.endswith(".conf")]
    needed = copies * (server.bytes + server.bytes // 10 + _SPARE_BYTES)
    return applicable(
        (
            mount is None,
            "no-volume",
            f"its data directory {server.data} is in the container itself, not in a volume",
            "pg_dump it into a container with a volume",
        ),
        (
            bool(mount and nested),
            "nested-mount",
            f"there is another mount inside its data directory: {', '.join(nested)}",
            "move its files into the data directory first",
        ),
        (
            bool(server.links),
            "links",
            f"its data directory has symbolic links: {', '.join(server.links)}",
            "move their targets into the data directory first",
        ),
        (
            bool(server.tablespaces),
            "tablespaces",
            f"it has tablespaces outside the data directory: {', '.join(server.tablespaces)}",
            "ALTER TABLE ... SET TABLESPACE pg_default, then DROP TABLESPACE",
        ),
        (
            server.free_bytes < needed,
            "disk",
            f"{copies} more copies need {_mb(needed)}, but only {_mb(server.free_bytes)} are free",
            "free space on the disk with Docker's volumes",
        ),
    )


def _of_roles(old: OldContainer, server: OldServer, known: Collection[str]) -> list[Remark]:
    postgres = server.role("postgres")
    others = [role for role in server.roles if role.login and role.name not in {old.login, "postgres"}]
    md5 = [role.name for role in others if (role.verifier or "").startswith("md5") and role.name not in known]
    passwordless = [role.name for role in others if role.verifier is None] if server.hba_weak_auth else []
    return applicable(
        (
            bool(postgres and not (postgres.superuser and postgres.login)),
            "postgres-role",
            "its role postgres is not a superuser that can log in, but haop needs that name",
            "ALTER ROLE postgres RENAME TO ...",
        ),
        (
            bool(md5),
            "md5",
            f"roles with MD5 passwords, which could not log in to a haop cluster: {', '.join(md5)}",
            "name their passwords with --passfile; or "
            + (
                "SET password_encryption = 'scram-sha-256', then \\password ROLE"
                if server.major >= _SCRAM_SINCE
                else "ALTER ROLE ... NOLOGIN, and set a password after the adoption"
            ),
        ),
        (
            bool(passwordless),
            "no-password",
            f"roles without a password, which could not log in to a haop cluster: {', '.join(passwordless)}",
            "\\password ROLE in psql, and set it in the applications; or ALTER ROLE ... NOLOGIN",
        ),
    )


def in_place(old: OldContainer, server: OldServer, unknown: Collection[str], network_mode: str = "") -> list[Remark]:
    """Problems that would break an unchanged application or admit more clients.

    `unknown` are the roles that would get a new password.
    """
    taken = AdoptedVolume.of(old.mounts, server.data, server.major)
    alternative = f"or adopt it into a project of its own, and change the application: haop adopt {old.name} DIR"
    lines = ", ".join(f"line {number} ({text})" for number, text in server.hba_trust_lines)
    method = "md5" if old.needs_dump else "scram-sha-256"  # md5 accepts both kinds of stored passwords
    edits = "; ".join(f"{number}s/trust/{method}/" for number, _ in server.hba_trust_lines)
    inside, login = f"docker compose exec {old.service}", shlex.quote(old.login)
    fix = (
        f"set a password, and give it to the application: {inside} psql -U {login} -d postgres -c '\\password'",
        f"then replace trust: {inside} sed -i '{edits}' {shlex.quote(server.hba_file)}",
        "in your Compose file, replace POSTGRES_HOST_AUTH_METHOD by POSTGRES_PASSWORD; docker compose up --detach",
    )
    return applicable(
        (
            bool(server.hba_trust_lines),
            "trust",
            f"{server.hba_file} has trust for remote addresses: {lines}",
            "; ".join(fix),
        ),
        (
            bool(unknown) and not server.hba_trust_lines,
            "unknown-password",
            f"haop needs the password of {' and '.join(unknown)}, and a new one would lock the application out",
            "give it in a file with the line *:*:*:ROLE:PASSWORD: --passfile FILE",
        ),
        (
            any(mount.anonymous and taken and mount.source == taken.volume for mount in old.mounts),
            "unnamed-volume",
            "its data are in an anonymous volume: without the override file the service would start with no data",
            f"pg_dump it into a service with a named volume; {alternative}",
        ),
        (
            bool(network_mode),
            "network-mode",
            f"it has network_mode: {network_mode}, so it cannot be on the network of the nodes",
            f"remove that line, and publish its port; {alternative}",
        ),
        (
            old.is_public and server.hba_restricts,
            "hba-restricts",
            "its port is public, and pg_hba.conf restricts clients by role, database or TLS, which would be lost",
            f"publish the port on 127.0.0.1 only; {alternative}",
        ),
    )


def of_service(old: OldContainer, config: Mapping[str, Any], sharing: Collection[str]) -> list[Remark]:
    """Problems of a Compose service; `sharing` are the containers that use its socket, and have no known password."""
    refused = service_keys.with_fate(config, Fate.REFUSED)
    refused += [f"a mount of {mount.source}" for mount in old.mounts if mount.source.endswith("docker.sock")]
    return applicable(
        (
            bool(refused),
            "service-key",
            f"the endpoint cannot be a service with {', '.join(refused)}",
            f"remove that; or adopt it into a project of its own: haop adopt {old.name} DIR",
        ),
        (
            bool(old.network_users),
            "shared-network",
            f"{', '.join(old.network_users)} shares its network, and would lose it with the container",
            f"remove network_mode there, and connect to {old.service}",
        ),
        (
            bool(sharing),
            "shared-socket",
            f"{', '.join(sharing)} uses its socket, where it needs a password afterwards, and has none",
            "give it the password in a variable, such as PGPASSWORD",
        ),
    )


def application_database(old: OldContainer, server: OldServer, requested: str | None) -> OldDatabase | Remark:
    """The application's database, or why it cannot be determined."""
    databases = {database.name: database for database in server.databases}
    others = [name for name in databases if name != "postgres"]
    name = requested or old.environment.get("POSTGRES_DB") or old.login
    is_default = name == "postgres" and not (requested or old.environment.get("POSTGRES_DB"))
    if not requested and (name not in databases or is_default) and len(others) <= 1:
        name = others[0] if others else "postgres"
    if name in databases and SQL_NAME.fullmatch(name):
        return databases[name]
    problem, *_ = applicable(
        (
            name in databases,
            "database-name",
            f"the name of database {name} has characters other than letters a-z and A-Z, digits, _, - and dots",
            "name another one for haop psql and drills, as all are replicated: --database",
        ),
        (requested is not None, "database", f"it has no database {requested}", f"it has: {', '.join(databases)}"),
        (True, "database", f"it has several databases: {', '.join(others)}", "name the application's: --database"),
    )
    return problem


def _below(path: str, folder: str) -> bool:
    return path != folder and PurePosixPath(path).is_relative_to(folder)


def _mb(count: int) -> str:
    return f"{count / 2**20:.0f} MB"
