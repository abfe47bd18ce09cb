"""The reasons to refuse an adoption, each with a hint. Pure."""

import re
import shlex
from collections.abc import Collection, Iterator, Mapping
from pathlib import PurePosixPath
from typing import Any

from haop.application.adoption_record import AdoptedVolume
from haop.clients.docker import swarm
from haop.model.config import secret_settings
from haop.model.config.databases import SQL_NAME, SQL_NAME_RULE
from haop.model.config.spec import POSTGRES_VERSIONS
from haop.model.hint import Hint, sql_for_each, tablespace_removal
from haop.model.text import size
from haop.steps.adoption import service_keys
from haop.steps.adoption.container_settings import VALID_IN_ENV
from haop.steps.adoption.facts import OldContainer, OldDatabase, OldServer, Remark
from haop.steps.adoption.service_keys import KeyHandling

# Space for a standby beyond the data: the WAL that is written while it is cloned.
_SPARE_BYTES = 2**28
_OLDEST, _SCRAM_SINCE = 9.6, 10


def container_problems(old: OldContainer) -> list[Remark]:
    """Return the problems of the container, which can be found without querying the server."""
    return [*_image_problems(old)] or [*swarm_problems(old)] or [*_runtime_problems(old)]


def swarm_problems(old: OldContainer) -> Iterator[Remark]:
    """Yield the problem of a Swarm task. No other hint applies to one: `docker start` could start a second server."""
    if old.swarm_service:
        data = PurePosixPath(old.environment.get("PGDATA", ""))
        mount = max(
            (each for each in old.mounts if data.is_relative_to(each.at)), key=lambda m: len(m.at), default=None
        )
        hint = swarm.way_out(old.swarm_service, has_named_volume=bool(mount and not mount.anonymous))
        yield Remark(code="swarm", message=swarm.problem(old.swarm_service), hint=hint)


def _image_problems(old: OldContainer) -> Iterator[Remark]:
    """Yield the problems that make all others irrelevant: haop's own container, or an unsupported image or version."""
    official = bool(old.version) and "PGDATA" in old.environment
    if old.managed_by_haop:
        yield Remark(
            code="ours",
            message="it is already a node of a haop cluster",
            hint="run haop status in that cluster's folder",
        )
    if not official:
        yield Remark(
            code="image",
            message=f"its image {old.image} is not compatible with the official postgres image",
            hint="pg_dump it into a container of the official image",
        )
    if official and not _OLDEST <= float(old.version) <= POSTGRES_VERSIONS[-1]:
        yield Remark(
            code="version",
            message=f"it runs PostgreSQL {old.version}; haop supports {_OLDEST} to {POSTGRES_VERSIONS[-1]}",
            hint="pg_dump it into a container of one of these versions",
        )


def _runtime_problems(old: OldContainer) -> Iterator[Remark]:
    if not old.running:
        yield Remark(
            code="stopped",
            message="it is not running, so its settings and roles cannot be read",
            hint=f"docker start {old.name}",
        )
    if old.removed_when_stopped:
        yield Remark(
            code="auto-remove",
            message="it was started with --rm: Docker deletes it and its anonymous volumes when it stops",
            hint="start it without --rm first",
        )
    if old.user not in {"", "0", "root", "postgres"}:
        yield Remark(
            code="user",
            message=f"it runs as user {old.user}, but haop's nodes run as the image's user postgres",
            hint="start it without `user:` first",
        )
    if old.volume_users:
        yield Remark(
            code="shared-volume",
            message=f"its volume is also in use by {', '.join(old.volume_users)}",
            hint=f"mount it read-only there (:ro), or: docker stop {' '.join(old.volume_users)}",
        )


def server_problems(old: OldContainer, server: OldServer, nodes: int, known: Collection[str] = ()) -> list[Remark]:
    """Return the problems of the server, its disk and its roles; `known` are the roles whose passwords haop has."""
    copies = nodes if old.needs_dump else nodes - 1
    return [
        *_replication_problems(server),
        *_dump_problems(old, server),
        *_disk_problems(old, server, copies),
        *_role_problems(old, server, known),
        *_setting_problems(server),
    ]


def _replication_problems(server: OldServer) -> Iterator[Remark]:
    if server.in_recovery:
        yield Remark(code="standby", message="it is a standby", hint="adopt its primary")
    if server.receivers > 0:
        yield Remark(
            code="has-standbys",
            message=f"{server.receivers} standbys or backups are streaming from it",
            hint="run this command in the folder in which you ran haop protect; if haop's folder is lost: haop join"
            if server.protecting
            else "stop them first; haop creates its own standbys",
        )
    if server.slots:
        yield Remark(
            code="slots",
            message=f"it has physical replication slots: {', '.join(server.slots)}",
            hint="SELECT pg_drop_replication_slot(...) if they are unused; haop creates its own standbys",
        )
    if "postgres" not in server.names:
        yield Remark(code="no-postgres", message="it has no database named postgres", hint="CREATE DATABASE postgres")


def _dump_problems(old: OldContainer, server: OldServer) -> Iterator[Remark]:
    if old.needs_dump and server.closed:
        yield Remark(
            code="closed-database",
            message=f"a dump would leave out the databases that allow no connections: {', '.join(server.closed)}",
            hint="drop them, or open them: " + sql_for_each("ALTER DATABASE {0} ALLOW_CONNECTIONS true", server.closed),
        )
    if old.needs_dump and server.prepared > 0:
        yield Remark(
            code="prepared",
            message="it has prepared transactions, which a dump would leave out",
            hint="see pg_prepared_xacts; then COMMIT PREPARED or ROLLBACK PREPARED",
        )


def _disk_problems(old: OldContainer, server: OldServer, copies: int) -> Iterator[Remark]:
    mount = AdoptedVolume.of(old.mounts, server.data, server.major)
    nested = [m.at for m in old.mounts if _is_below(m.at, server.data) and not m.at.endswith(".conf")]
    needed = copies * (server.bytes + server.bytes // 10 + _SPARE_BYTES)
    if mount is None:
        yield Remark(
            code="no-volume",
            message=f"its data directory {server.data} is in the container itself, not in a volume",
            hint="pg_dump it into a container with a volume",
        )
    if mount and nested:
        yield Remark(
            code="nested-mount",
            message=f"there is another mount inside its data directory: {', '.join(nested)}",
            hint="move its files into the data directory first",
        )
    if server.links:
        yield Remark(
            code="links",
            message=f"its data directory has symbolic links: {', '.join(server.links)}",
            hint="move their targets into the data directory first",
        )
    if server.tablespaces:
        yield Remark(
            code="tablespaces",
            message=f"it has tablespaces outside the data directory: {', '.join(server.tablespaces)}",
            hint=tablespace_removal(*server.tablespaces),
        )
    if server.free_bytes < needed:
        yield Remark(
            code="disk",
            message=f"{copies} more copies need {size(needed)}, but only {size(server.free_bytes)} are free",
            hint="free space on the disk with Docker's volumes",
        )


def _role_problems(old: OldContainer, server: OldServer, known: Collection[str]) -> Iterator[Remark]:
    postgres = server.role("postgres")
    others = [role for role in server.roles if role.login and role.name not in {old.login, "postgres"}]
    md5 = [role.name for role in others if (role.verifier or "").startswith("md5") and role.name not in known]
    passwordless = [role.name for role in others if role.verifier is None] if server.hba_weak_auth else []
    if postgres and not (postgres.superuser and postgres.login):
        yield Remark(
            code="postgres-role",
            message="its role postgres is not a superuser that can log in, but haop needs that name",
            hint="ALTER ROLE postgres RENAME TO ...",
        )
    if md5:
        yield Remark(
            code="md5",
            message=f"roles with MD5 passwords, which could not log in to a haop cluster: {', '.join(md5)}",
            hint="name their passwords with --passfile; or "
            + (
                "SET password_encryption = 'scram-sha-256', then \\password ROLE"
                if server.major >= _SCRAM_SINCE
                else "ALTER ROLE ... NOLOGIN, and set a password after the adoption"
            ),
        )
    if passwordless:
        yield Remark(
            code="no-password",
            message=f"roles without a password, which could not log in to a haop cluster: {', '.join(passwordless)}",
            hint="\\password ROLE in psql, and set it in the applications; or ALTER ROLE ... NOLOGIN",
        )


def _setting_problems(server: OldServer) -> Iterator[Remark]:
    secret = {name: value for name, value in server.settings.items() if secret_settings.is_secret(name.lower(), value)}
    if unusable := [name for name, value in secret.items() if "\n" not in value and not VALID_IN_ENV.fullmatch(value)]:
        yield Remark(
            code="secret-settings",
            message=f"settings that may be secret, and that .env cannot hold: {', '.join(unusable)}",
            hint="give them values without a control character, and without a backslash at the end",
        )


def in_place_problems(
    old: OldContainer, server: OldServer, unknown: Collection[str], network_mode: str = ""
) -> Iterator[Remark]:
    """Yield the problems with which an in-place adoption would break the application or admit more clients.

    `unknown` are the roles that would get a new password.
    """
    data_volume = AdoptedVolume.of(old.mounts, server.data, server.major)
    alternative = Hint(
        f"or adopt it into a project of its own, and change the application: haop adopt {old.name} DIR", "adopt"
    )
    lines = ", ".join(f"line {number} ({text})" for number, text in server.hba_trust_lines)
    method = "md5" if old.needs_dump else "scram-sha-256"  # md5 accepts both kinds of stored passwords
    edits = "; ".join(f"{number}s/trust/{method}/" for number, _ in server.hba_trust_lines)
    inside, login = f"docker compose exec {old.service}", shlex.quote(old.login)
    fix = (
        f"set a password, and give it to the application: {inside} psql -U {login} -d postgres -c '\\password'",
        f"then replace trust: {inside} sed -i '{edits}' {shlex.quote(server.hba_file)}",
        "in your Compose file, replace POSTGRES_HOST_AUTH_METHOD by POSTGRES_PASSWORD; docker compose up --detach",
    )
    if server.hba_trust_lines:
        yield Remark(
            code="trust",
            message=f"{server.hba_file} has trust for remote addresses: {lines}",
            hint="; ".join(fix),
        )
    if unknown and not server.hba_trust_lines:
        yield Remark(
            code="unknown-password",
            message=f"haop needs the password of {' and '.join(unknown)}, and a new one would lock the application out",
            hint="give it in a file with the line *:*:*:ROLE:PASSWORD: --passfile FILE",
        )
    if any(mount.anonymous and data_volume and mount.source == data_volume.volume for mount in old.mounts):
        yield Remark(
            code="unnamed-volume",
            message="its data are in an anonymous volume: "
            "without the override file the service would start with no data",
            hint=Hint(f"pg_dump it into a service with a named volume; {alternative}", includes=[alternative]),
        )
    if network_mode:
        yield Remark(
            code="network-mode",
            message=f"it has network_mode: {network_mode}, so it cannot be on the network of the nodes",
            hint=Hint(f"remove that line, and publish its port; {alternative}", includes=[alternative]),
        )


def service_problems(old: OldContainer, config: Mapping[str, Any], sharing: Collection[str]) -> Iterator[Remark]:
    """Yield the reasons why the Compose service cannot become the endpoint.

    `sharing` are the containers that use its socket, and have no known password.
    """
    refused = service_keys.keys_with_handling(config, KeyHandling.REFUSED)
    refused += [f"a mount of {mount.source}" for mount in old.mounts if mount.source.endswith("docker.sock")]
    if refused:
        yield Remark(
            code="service-key",
            message=f"the endpoint cannot be a service with {', '.join(refused)}",
            hint=Hint(f"remove that; or adopt it into a project of its own: haop adopt {old.name} DIR", "adopt"),
        )
    if old.network_users:
        yield Remark(
            code="shared-network",
            message=f"{', '.join(old.network_users)} shares its network, and would lose it with the container",
            hint=f"remove network_mode there, and connect to {old.service}",
        )
    if sharing:
        yield Remark(
            code="shared-socket",
            message=f"{', '.join(sharing)} uses its socket, where it needs a password afterwards, and has none",
            hint="give it the password in a variable, such as PGPASSWORD",
        )


def application_database(
    old: OldContainer,
    server: OldServer,
    requested: str | None,
    shape: re.Pattern[str] = SQL_NAME,
    rule: str = SQL_NAME_RULE,
) -> OldDatabase | Remark:
    """Return the application's database, or why it cannot be determined. `rule` describes the `shape` of its name."""
    databases = {database.name: database for database in server.databases}
    others = [name for name in databases if name != "postgres"]
    name = requested or old.environment.get("POSTGRES_DB") or old.login
    is_default = name == "postgres" and not (requested or old.environment.get("POSTGRES_DB"))
    if not requested and (name not in databases or is_default) and len(others) <= 1:
        name = others[0] if others else "postgres"
    if name in databases and shape.fullmatch(name):
        return databases[name]
    if name in databases:
        return Remark(
            code="database-name",
            message=f"the name of database {name} has characters that a cluster does not allow: {rule}",
            hint="name another one for haop psql and drills, as all are replicated: --database",
        )
    if requested is not None:
        return Remark(
            code="database", message=f"it has no database {requested}", hint=f"it has: {', '.join(databases)}"
        )
    return Remark(
        code="database",
        message=f"it has several databases: {', '.join(others)}",
        hint="name the application's: --database",
    )


def _is_below(path: str, folder: str) -> bool:
    return path != folder and PurePosixPath(path).is_relative_to(folder)
