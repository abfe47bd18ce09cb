"""The small tables of `haop.toml`: `[compose]`, `[guard]`, `[notify]`, `[postgres.parameters]`."""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Self

from haop.model.config.table import SpecError, Table
from haop.model.values import parse_duration, parse_size
from haop.model.versions import nearest_version

_DOCKER_SIZE = re.compile(r"\d+[kmg]b?")
_PLATFORM = re.compile(r"\w[\w.-]*(/[\w.-]+){0,2}")
FOLDER = re.compile(r"[^~].*")
IMAGE = re.compile(r"[a-z0-9][A-Za-z0-9._/:@-]*")

# The lists of [compose], each with the shape of an entry and an example.
CONTAINER_SETTINGS = {
    "volumes": (r"(/[^:\n]*|\w[\w.-]*):/[^:\n]+(:ro)?", "/srv/import:/import:ro"),
    "networks": (r"\w[\w.-]*", "shop_default"),
    "extra_hosts": (r"[\w.-]+[:=][\w.:\[\]-]+", "erp.example:10.0.0.7"),
    "dns": (r"[\da-fA-F.:]+", "10.0.0.2"),
    "dns_search": (r"[\w.-]+", "example.org"),
}
SERVER_ENV = "SERVER_ENV_"  # keys of `.env` that begin so are variables of the servers, without this prefix

_STOPPED_SECONDS = 0.5

NOTIFY_URLS, HEARTBEAT = "NOTIFY_URLS", "HEARTBEAT_URL"  # keys of `.env`: they contain tokens and passwords
PROGRAM = "exec:///"  # an address that is a program
EXAMPLES = f"examples for {NOTIFY_URLS} in .env: slack:// tgram:// mailto:// https:// (webhook): https://appriseit.com"

# haop sets these itself: they depend on the node, its paths and its role. Only haop.toml may raise wal_level.
OWN_PARAMETERS = frozenset({
    "cluster_name", "config_file", "data_directory", "external_pid_file", "hba_file", "hot_standby", "ident_file",
    "listen_addresses", "log_destination", "log_line_prefix", "log_timezone", "logging_collector", "port",
    "primary_conninfo", "primary_slot_name", "recovery_target_timeline", "restore_command", "ssl", "ssl_ca_file",
    "ssl_cert_file", "ssl_key_file", "synchronous_standby_names", "unix_socket_directories", "wal_level",
})  # fmt: skip

_PARAMETER = re.compile(r"[a-zA-Z_][a-zA-Z0-9_.]*")
# PostgreSQL's own settings with a unit. Those of applications, which have a dot, may be any text.
_SIZE_PARAMETER = re.compile(r"\w+_(mem|memory|buffers|size|limit|flush_after|threshold|temp_files|stack_depth)")
_TIME_PARAMETER = re.compile(
    r"\w+_(timeout|delay|interval|naptime|warning|idle|keep_time)|(auto_explain\.)?log_\w*min_duration\w*"
)
_POSTGRES_AMOUNT = re.compile(r"\s*[\d.]+\s*(B|kB|MB|GB|TB|us|ms|s|min|h|d)\s*")


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeSpec:
    """Settings of the Compose runtime, the same for each node."""

    image: str | None = None  # None: postgres:<major>
    platform: str | None = None  # of that image; None: the machine's
    memory: str | None = None  # the limit; None: the machine's
    cpus: float | None = None
    shm_size: str = "256m"
    init_scripts: str | None = None  # a folder, absolute or relative to the project's
    # What the servers can reach, as in Compose.
    volumes: tuple[str, ...] = ()  # SOURCE:TARGET or SOURCE:TARGET:ro; an existing volume, or an absolute path
    networks: tuple[str, ...] = ()  # of other projects; a node joins those that exist
    extra_hosts: tuple[str, ...] = ()
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()

    @classmethod
    def from_table(cls, table: Table) -> Self:
        spec = cls(
            image=table.matching("image", IMAGE, "the name of an image such as postgres:17"),
            platform=table.matching("platform", _PLATFORM, "a platform such as linux/amd64"),
            memory=table.size_text("memory", _DOCKER_SIZE),
            cpus=table.number("cpus"),
            shm_size=table.size_text("shm_size", _DOCKER_SIZE) or "256m",
            init_scripts=table.folder("init_scripts", FOLDER, "a folder relative to that of haop.toml"),
            **{key: _entries(table, key, *rule) for key, rule in CONTAINER_SETTINGS.items()},
        )
        table.close()
        return spec

    @property
    def custom_image(self) -> str | None:
        """The image, unless it is the official one: only that is known to declare no health check, user or folder."""
        name = (self.image or "postgres").removeprefix("docker.io/").removeprefix("library/")
        return None if name == "postgres" or name.startswith(("postgres:", "postgres@")) else self.image

    @property
    def mounts(self) -> list[tuple[str, str, bool]]:
        """The source and the target of each of `volumes`, and whether it is read-only."""
        return [(parts[0], parts[1], len(parts) > 2) for parts in (each.split(":") for each in self.volumes)]


def _entries(table: Table, key: str, shape: str, example: str) -> tuple[str, ...]:
    entries = table.texts(key)
    if wrong := [entry for entry in entries if not re.fullmatch(shape, entry)]:
        raise SpecError(table.key(key), f'expected entries such as "{example}", not {wrong[0]!r}')
    return entries


@dataclass(frozen=True, slots=True)
class ImageLayout:
    """The paths in PostgreSQL's official image: the volume's mount point, and the data directory below it.

    The data directory is never the mount itself: the fence marker and unfinished clones are its siblings.
    """

    mount: str
    data: str


def image_layout(postgres: int, *, adopted: bool = False) -> ImageLayout:
    """Return the mount point and the data directory in the official image of a major version.

    An adopted cluster keeps its data where the original service does not look for them: if that service is started
    again, two servers in one data directory would destroy it.
    """
    if nearest_version(postgres).volume_above_data:
        return ImageLayout("/var/lib/postgresql", f"/var/lib/postgresql/{postgres}/{'haop' if adopted else 'docker'}")
    return ImageLayout("/var/lib/postgresql/data", f"/var/lib/postgresql/data/{'haop' if adopted else 'pgdata'}")


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardSpec:
    """Automatic failover: whether the guard runs, and what it may do."""

    enabled: bool = True
    service: bool = False  # on Compose it is a service of the stack, where that can work; else a process of the host
    salvage: bool = True  # before a promotion, replay the WAL that only the dead primary has
    skip_ids: bool = True  # after a loss of commits, skip the sequences ahead
    rebuild: bool = False  # clone a node again if it cannot rejoin otherwise
    stopped_after_seconds: float = _STOPPED_SECONDS  # a primary is replaced if it is stopped for so long
    metrics: int = 0  # the port of the guard's Prometheus metrics on this machine; 0: none

    @classmethod
    def from_table(cls, table: Table) -> Self:
        spec = cls(
            enabled=table.flag("enabled", default=True),
            service=table.flag("service", default=False),
            salvage=table.flag("salvage", default=True),
            skip_ids=table.flag("skip_ids", default=True),
            rebuild=table.flag("rebuild", default=False),
            stopped_after_seconds=table.duration("stopped_after", _STOPPED_SECONDS),
            metrics=table.integer("metrics", at_least=0, at_most=65535, default=0),
        )
        table.close()
        return spec


def notifies(top: Table, *, has_keys: bool) -> bool:
    """Return whether `haop.toml` has `[notify]`. It has keys only over several hosts, where it is a sidecar.

    Raises:
        SpecError: the table has a key, or [monitoring] is there, too.
    """
    if not has_keys:
        top.table("notify", required=False).close()
    if "notify" in top.values and "monitoring" in top.values:
        raise SpecError("notify", "[monitoring] sends the messages; remove one of both")
    return "notify" in top.values


def parse_parameters(table: Table) -> dict[str, str]:
    """Parse `[postgres.parameters]` into values in PostgreSQL's notation.

    Raises:
        SpecError: a name or a value cannot be used.
    """
    parameters, seen = {}, set()
    for key, value in _flattened(table.values):
        if key in seen:
            raise SpecError(table.key(key), "is set twice, with and without quotes; remove one")
        seen.add(key)
        if not _PARAMETER.fullmatch(key):
            raise SpecError(table.key(key), "expected the name of a PostgreSQL setting")
        if key.lower() == "wal_level":
            value = _wal_level(table, key, value)  # noqa: PLW2901 - the same value, checked
        elif key.lower() in OWN_PARAMETERS:
            raise SpecError(table.key(key), "haop sets this itself; remove it")
        if not isinstance(value, bool | int | float | str) or (isinstance(value, str) and "\n" in value):
            raise SpecError(table.key(key), "expected a single-line string, a number, true or false")
        text = ("on" if value else "off") if isinstance(value, bool) else str(value)
        parameters[key.lower()] = _in_postgres_units(key.lower(), text)
    table.values = {}
    return parameters


def _wal_level(table: Table, key: str, value: object) -> str:
    if (level := str(value).lower()) not in {"replica", "logical"}:
        raise SpecError(table.key(key), 'expected "logical", or "replica", the least that standbys need')
    return level


def _flattened(values: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the values of nested tables with dotted keys.

    TOML reads an unquoted `pg_stat_statements.track` as a key of a subtable.
    """
    for key, value in values.items():
        if isinstance(value, dict):
            yield from _flattened(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value


def _in_postgres_units(name: str, value: str) -> str:
    """Convert a size or duration that PostgreSQL would refuse to PostgreSQL's units.

    PostgreSQL judges all other values.

    >>> _in_postgres_units("work_mem", "10mb"), _in_postgres_units("lock_timeout", "2 minutes")
    ('10240kB', '120000ms')
    """
    if not _POSTGRES_AMOUNT.fullmatch(value):
        with suppress(ValueError, OverflowError):
            if _SIZE_PARAMETER.fullmatch(name):
                size = parse_size(value)
                return f"{size}B" if size % 1024 else f"{size // 1024}kB"
            if _TIME_PARAMETER.fullmatch(name):
                return f"{parse_duration(value) * 1000:.15g}ms"
    return value


def max_connections(parameters: Mapping[str, str]) -> int:
    """Return the `max_connections` of each server."""
    return _number(parameters, "max_connections", 100)


def _number(parameters: Mapping[str, str], name: str, default: int) -> int:
    return int(value) if (value := parameters.get(name, "")).isdecimal() else default


def check_limits(parameters: Mapping[str, str], *, nodes: int, archives: int) -> None:
    """Refuse limits with which PostgreSQL would not start, or a standby or the archive could not connect.

    Raises:
        SpecError: a limit is too low.
    """
    number = partial(_number, parameters)
    reserved = number("superuser_reserved_connections", 3) + number("reserved_connections", 0)
    archive = " and the archive" if archives else ""
    for name, least, why in (
        ("max_connections", reserved + 1, f"{reserved} of them are reserved"),
        ("max_wal_senders", nodes + archives + 1, f"one for each standby{archive}, and two for a clone"),
        ("max_replication_slots", nodes + archives, f"one for each node{archive}"),
    ):
        if number(name, least) < least:
            raise SpecError(f"postgres.parameters.{name}", f"expected at least {least}: {why}")


def check_zero_loss(parameters: Mapping[str, str], *, salvages: bool) -> None:
    """Check the settings that `backup.zero_loss` requires.

    Raises:
        SpecError: commits would not wait for the archive, or would wait for ever; or no standby could be promoted.
    """
    if parameters.get("synchronous_commit", "on").lower() != "on":
        # The archive applies nothing, so that commits with remote_apply would wait for ever.
        raise SpecError("postgres.parameters.synchronous_commit", "with backup.zero_loss only 'on' is possible")
    if not salvages:
        raise SpecError("guard.salvage", "with backup.zero_loss a standby needs it before its promotion; remove it")
