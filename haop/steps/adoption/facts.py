"""The facts about the container and the server that are to be adopted, and the plan of the adoption."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Self

from haop.application.adoption_record import Account, AdoptedVolume, AdoptionRecord, Dump, Mount
from haop.application.compose_project import ComposeProject
from haop.application.exposure import Move
from haop.application.override import Override
from haop.backup.space import Estimate
from haop.core.operations.init import Protection
from haop.model.config.spec import ClusterSpec
from haop.model.versions import POSTGRES_VERSIONS


@dataclass(frozen=True, slots=True, kw_only=True)
class ContainerSettings:
    """The settings of a container that the nodes can get."""

    mounts: tuple[Mount, ...] = ()
    own_environment: Mapping[str, str] = field(repr=False, default_factory=dict)  # what its image does not set
    memory: int = 0  # its limits; 0: none
    cpus: float = 0.0
    shm_size: int = 0
    networks: Mapping[str, bool] = field(default_factory=dict)  # and whether each is internal; without Docker's own
    extra_hosts: tuple[str, ...] = ()
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class OldContainer(ContainerSettings):
    """The container that runs the existing database."""

    id: str
    name: str
    image: str  # with its digest, if it came from a registry
    image_name: str = ""  # as the user wrote it
    service: str | None  # the Compose service
    stack: str | None  # the Compose project
    project: ComposeProject | None = None
    running: bool
    restart: str
    removed_when_stopped: bool
    managed_by_haop: bool
    swarm_service: str | None = None  # if the container is a task of Swarm
    user: str
    environment: Mapping[str, str] = field(repr=False)
    password: str = field(repr=False, default="")  # the one that the database was initialised with
    variables: tuple[str, ...] = field(repr=False, default=())  # values in the containers of its Compose project
    published: Mapping[int, tuple[str, int]] = field(default_factory=dict)  # container port to host address and port
    is_public: bool = False  # a port is published beyond loopback
    host_network: bool = False
    subnets: tuple[str, ...] = ()  # of its IPv4 addresses
    has_health_check: bool = False  # its own, or that of its image
    data_on_host: str = "/"  # a path of this machine on the disk of its data directory
    network_users: tuple[str, ...] = ()  # running containers that share its network namespace
    socket_users: Mapping[str, tuple[str, ...]] = field(repr=False, default_factory=dict)  # with their variables
    neighbours: tuple[str, ...] = ()  # running containers on its networks
    backup_containers: tuple[str, ...] = ()  # the neighbours that seem to make backups
    volume_users: tuple[str, ...] = ()  # other running containers that can write to its volume
    volume_readers: tuple[str, ...] = ()  # containers that mount it read-only

    @property
    def server_user(self) -> str:
        """The user that runs the server: the image's entrypoint switches from root to postgres."""
        return "postgres" if self.user.partition(":")[0] in {"", "0", "root"} else self.user

    @property
    def login(self) -> str:
        """The superuser that the image created."""
        return self.environment.get("POSTGRES_USER") or "postgres"

    @property
    def database(self) -> str:
        """The database that the image created."""
        return self.environment.get("POSTGRES_DB") or self.login

    @property
    def version(self) -> str:
        """The major version that its image names, such as 9.6 or 17; "" if it names none."""
        found = self.environment.get("PG_MAJOR", "")
        return found if re.fullmatch(r"\d+(\.\d+)?", found) else ""

    @property
    def needs_dump(self) -> bool:
        """Whether the container's PostgreSQL is too old for a cluster, so that its data must be dumped."""
        return float(self.version) < POSTGRES_VERSIONS[0]


@dataclass(frozen=True, slots=True)
class OldRole:
    """A role and its stored password."""

    name: str
    login: bool
    superuser: bool
    verifier: str | None = field(repr=False)


@dataclass(frozen=True, slots=True)
class OldRule:
    """A line of `pg_hba.conf`."""

    kind: str  # such as hostssl
    databases: tuple[str, ...]
    roles: tuple[str, ...]
    address: str  # with its mask; empty for the socket
    method: str
    needs_certificate: bool = False


@dataclass(frozen=True, slots=True)
class OldDatabase:
    name: str
    owner: str
    collation_matches: bool  # its collation version matches the image's

    @classmethod
    def from_row(cls, name: str, name_bytes: str, owner: str, *, collation_matches: bool) -> Self:
        """Build the facts with the name that a login needs, whose bytes the server compares without conversion."""
        with suppress(UnicodeDecodeError):
            name = bytes.fromhex(name_bytes).decode()
        return cls(name, owner, collation_matches)


@dataclass(frozen=True, slots=True, kw_only=True)
class OldServer:
    """The result of adopt.sql, and facts about the server's disk."""

    major: int
    data: str
    port: int
    in_recovery: bool
    checksums: bool
    tls: bool
    bytes: int
    databases: tuple[OldDatabase, ...]
    roles: tuple[OldRole, ...]
    tablespaces: tuple[str, ...]
    slots: tuple[str, ...]
    receivers: int
    settings: Mapping[str, str]
    rules: tuple[OldRule, ...]
    hba_weak_auth: bool  # pg_hba.conf admits remote clients with trust, password or md5
    database_bytes: int = 0  # `bytes` without the WAL
    protecting: int = 0  # the receivers of `haop protect`
    hba_file: str = ""
    hba_trust_lines: tuple[tuple[int, str], ...] = ()  # pg_hba.conf lines that trust remote clients: number, text
    sources: tuple[str, ...] = ()  # the addresses that pg_hba.conf admits
    superuser: str = "postgres"  # the role that initdb created
    locale: tuple[str, ...] = ()  # of the database postgres: encoding, LC_COLLATE, LC_CTYPE
    closed: tuple[str, ...] = ()  # databases that allow no connections
    prepared: int = 0  # transactions
    logical_slots: tuple[str, ...] = ()
    subscriptions: tuple[str, ...] = ()
    links: tuple[str, ...] = ()  # symbolic links in the data directory
    pending: tuple[str, ...] = ()  # settings that a reload or a restart would change
    connects_out: bool = False  # to other servers, or may do so
    mounts_without_backup: tuple[str, ...] = ()  # mount points; only the database has them
    free_bytes: int = 0  # on the disk for the standbys' volumes

    @classmethod
    def from_rows(cls, row: Mapping[str, Any]) -> Self:
        """Build the facts from the JSON object that `adopt.sql` returns."""
        lists = ("tablespaces", "slots", "sources", "locale", "closed", "logical_slots", "subscriptions")
        row = dict(row)
        hidden, options = row.pop("hidden"), _command_line_settings(row.pop("command_line"))
        visible = {name.lower() for name in row["settings"]}
        converted = {
            "settings": {name: value for name, value in (hidden | options).items() if name not in visible}
            | row["settings"],
            "pending": tuple(row["pending"]),
            "databases": tuple(OldDatabase.from_row(**database) for database in row["databases"]),
            "roles": tuple(OldRole(**role) for role in row["roles"]),
            "rules": tuple(
                OldRule(**{**rule, "databases": tuple(rule["databases"]), "roles": tuple(rule["roles"])})
                for rule in row["rules"]
            ),
            "hba_trust_lines": tuple(map(tuple, row["hba_trust_lines"])),
        } | {name: tuple(row[name]) for name in lists}
        return cls(**{**row, **converted})

    def role(self, name: str) -> OldRole | None:
        return next((role for role in self.roles if role.name == name), None)

    @property
    def names(self) -> tuple[str, ...]:
        """The database names."""
        return tuple(database.name for database in self.databases)


@dataclass(frozen=True, slots=True)
class Additions:
    """The roles and settings that `haop protect` has added to a server."""

    roles: tuple[str, ...]
    settings: tuple[str, ...]

    def removed_from(self, server: OldServer) -> OldServer:
        """Return the facts about the server with only the user's own roles, settings and receivers."""
        return replace(
            server,
            roles=tuple(role for role in server.roles if role.name not in self.roles),
            settings={name: value for name, value in server.settings.items() if name not in self.settings},
            receivers=server.receivers - server.protecting,
            protecting=0,
        )


def _command_line_settings(command_line: str) -> dict[str, str]:
    """Return the settings on the server's command line, as `postmaster.opts` has it.

    >>> _command_line_settings('/bin/postgres "-c" "shop.name=a b" "--work-mem=8MB" "-cTimeZone=UTC" "-N" "7"')
    {'shop.name': 'a b', 'work_mem': '8MB', 'timezone': 'UTC'}
    """
    found = re.findall(r""""(?:-c" "|-c|--)([\w.-]+)=(.*?)"(?= "|$)""", command_line.strip())
    return {name.lower().replace("-", "_"): value for name, value in found}


@dataclass(frozen=True, slots=True, kw_only=True)
class Remark:
    """A note on an adoption, or a reason to refuse it."""

    code: str
    message: str
    hint: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class OverridePlacement:
    """The override in its chosen file, and a command that starts the application with it."""

    override: Override  # the override, with its chosen file
    command: str  # in the folder of the Compose project
    remarks: tuple[Remark, ...]  # on other starts


@dataclass(frozen=True, slots=True, kw_only=True)
class AdoptionPlan:
    """The plan of an adoption."""

    container: OldContainer
    taken: AdoptedVolume
    spec: ClusterSpec
    environment: Mapping[str, str] = field(repr=False)  # values for .env that are not random
    accounts: tuple[Account, ...]
    remarks: tuple[Remark, ...]
    override: Override | None = None  # only for an in-place adoption
    dump: Dump | None = None
    start: str | None = None  # the command of its `OverridePlacement`
    protection: Protection = field(default_factory=Protection)
    database_bytes: int = 0
    space: Estimate | None = None  # of new backups
    was_protected: bool = False
    secrets: Move | None = None  # None: they stay where they are

    @property
    def undo(self) -> tuple[str, ...]:
        """Commands that start the old container again, while the adopted node is the primary."""
        if self.override or self.dump:
            return ("haop adopt --undo",)
        old, after, before = self.container, self.taken.after, self.taken.before
        conf = f"{after}.adopted.conf"
        back = f"cp {conf} {after}/postgresql.auto.conf && rm -f {conf} {after}.lock && "
        back += "rm -f PG_VERSION haop.starts haop.settings.conf && { [ -d pgdata ] || rm -f pgdata; } && "
        if before == ".":
            back += f"mv {after}/* . && rmdir {after} && rm {MOVED_NOTE}"
        else:
            back += f"rm {before}/{MOVED_NOTE} && rmdir {before} && mv {after} {before}"
        slots = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE plugin IS NULL"
        return (
            f"docker run --rm --entrypoint sh -v {self.taken.volume}:/volume -w /volume {old.image} -ec '{back}'",
            f"docker update --restart={old.restart} {old.name} && docker start {old.name}",
            f'docker exec --user postgres {old.name} psql -U {old.login} -d template1 -c "{slots}"',
        )

    def first_record(self) -> AdoptionRecord:
        """Return a new adoption record for this plan, with no step completed."""
        old = self.container
        return AdoptionRecord(
            container=old.name,
            id=old.id,
            taken=self.taken,
            accounts=self.accounts,
            undo=self.undo,
            override=self.override,
            dump=self.dump,
            postgres=self.spec.postgres,
            image=old.image_name,
            restart_policy=old.restart,
            was_protected=self.was_protected,
        )


MOVED_NOTE = "MOVED-BY-HAOP.txt"
