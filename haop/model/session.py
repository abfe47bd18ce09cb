"""The settings that every session of haop sets at its start, because its statements rely on them. Pure.

Settings in the connection string override `postgresql.conf`, ALTER DATABASE and ALTER ROLE ... SET (PostgreSQL's
manual, "Parameter Interaction via the Command Line"). haop sets nothing in an application's session.
"""

from collections.abc import Mapping

SUPERUSER = "postgres"

# Every role may set these, in every supported version.
_COMMON: Mapping[str, str] = {
    # How values are printed and read.
    "client_encoding": "UTF8", "DateStyle": "ISO,YMD", "IntervalStyle": "postgres", "TimeZone": "UTC",
    "bytea_output": "hex", "extra_float_digits": "1", "standard_conforming_strings": "on",
    "quote_all_identifiers": "off", "transform_null_equals": "off", "search_path": "pg_catalog",
    # How statements are executed. A hot standby allows no serializable transactions.
    "default_transaction_isolation": "read committed", "default_transaction_read_only": "off",
    "default_transaction_deferrable": "off", "exit_on_error": "off", "role": "none",
    "default_table_access_method": "heap", "default_tablespace": "", "local_preload_libraries": "",
    # Timeouts: haop sets its own.
    "statement_timeout": "0", "lock_timeout": "0", "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
}  # fmt: skip
# Damaged pages must be errors, and a broken extension or trigger must not lock out the superuser.
_SUPERUSER: Mapping[str, str] = {
    "lc_messages": "C",
    "zero_damaged_pages": "off",
    "ignore_checksum_failure": "off",
    "row_security": "on",
    "session_replication_role": "origin",
    "session_preload_libraries": "",
}


def own(major: int) -> Mapping[str, str]:
    """The settings of a session of any of haop's roles on a server of that major version."""
    return {**_COMMON, **({"transaction_timeout": "0"} if major >= 17 else {})}


def superuser(major: int) -> Mapping[str, str]:
    """The same for the superuser. From 17 on, a login event trigger may refuse sessions."""
    return {**own(major), **_SUPERUSER, **({"event_triggers": "off"} if major >= 17 else {})}


def interactive(*, superuser: bool, public: bool) -> Mapping[str, str]:
    """The settings of `haop psql`. The superuser must name the schema of other roles' objects, except `public` if set.

    pg_catalog is not listed: then it is searched first, and yet is not where CREATE TABLE puts a table. An application
    whose own role is a superuser is not another role.
    """
    search_path = "public" if public else ""
    return {"search_path": search_path, "role": "none", "local_preload_libraries": ""} if superuser else {}


def options(settings: Mapping[str, str]) -> str:
    r"""Settings in the format of libpq's `options` and PGOPTIONS.

    >>> options({"default_transaction_isolation": "read committed", "default_tablespace": ""})
    '-c default_transaction_isolation=read\\ committed -c default_tablespace='
    """
    escaped = {name: value.replace(" ", "\\ ") for name, value in settings.items()}
    return " ".join(f"-c {name}={value}" for name, value in escaped.items())
