"""`[postgres.parameters]` of `haop.toml`: any setting of PostgreSQL, except for what haop sets itself."""

import re
from collections.abc import Mapping
from functools import partial

from haop.model.config.table import SpecError, Table

# haop sets these itself: they depend on the node, its paths and its role.
OWN_PARAMETERS = frozenset({
    "cluster_name", "config_file", "data_directory", "external_pid_file", "hba_file", "hot_standby", "ident_file",
    "listen_addresses", "log_destination", "log_line_prefix", "log_timezone", "logging_collector", "port",
    "primary_conninfo", "primary_slot_name", "recovery_target_timeline", "restore_command", "ssl", "ssl_ca_file",
    "ssl_cert_file", "ssl_key_file", "synchronous_standby_names", "unix_socket_directories", "wal_level",
})  # fmt: skip

_PARAMETER = re.compile(r"[a-zA-Z_][a-zA-Z0-9_.]*")


def parameters_from(table: Table) -> dict[str, str]:
    """`[postgres.parameters]`, as PostgreSQL writes the values.

    Raises:
        SpecError: a name or a value cannot be used.
    """
    parameters = {}
    for key, value in table.values.items():
        if not _PARAMETER.fullmatch(key):
            raise SpecError(table.key(key), "expected the name of a PostgreSQL setting")
        if key.lower() in OWN_PARAMETERS:
            raise SpecError(table.key(key), "haop sets this itself; remove it")
        if not isinstance(value, bool | int | float | str) or (isinstance(value, str) and "\n" in value):
            raise SpecError(table.key(key), "expected a single-line string, a number, true or false")
        parameters[key.lower()] = ("on" if value else "off") if isinstance(value, bool) else str(value)
    table.values = {}
    return parameters


def max_connections(parameters: Mapping[str, str]) -> int:
    """How many connections each server has."""
    return _number(parameters, "max_connections", 100)


def _number(parameters: Mapping[str, str], name: str, default: int) -> int:
    return int(value) if (value := parameters.get(name, "")).isdecimal() else default


def check_limits(parameters: Mapping[str, str], *, nodes: int, archives: int) -> None:
    """Check limits with which PostgreSQL would not start, or no standby or archive could follow.

    Raises:
        SpecError: one is too low.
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


def check_promise(parameters: Mapping[str, str], *, salvages: bool) -> None:
    """Check what `backup.zero_loss` needs.

    Raises:
        SpecError: commits would not wait for the archive, or for ever; or no standby could be promoted.
    """
    if parameters.get("synchronous_commit", "on").lower() != "on":
        # The archive applies nothing, so that commits with remote_apply would wait for ever.
        raise SpecError("postgres.parameters.synchronous_commit", "with backup.zero_loss only 'on' is possible")
    if not salvages:
        raise SpecError("guard.salvage", "with backup.zero_loss a standby needs it before its promotion; remove it")
