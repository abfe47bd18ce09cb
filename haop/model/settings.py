"""PostgreSQL settings that haop computes: pending restarts, its sessions' options, synchronous standbys. Pure.

Every session of haop sets the settings that its statements rely on in the connection string. There they override
`postgresql.conf`, ALTER DATABASE and ALTER ROLE ... SET (PostgreSQL's manual, "Parameter Interaction via the Command
Line"). haop sets nothing in an application's session.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass

from haop.model.versions import nearest_version

# A standby must have at least the primary's value of these (PostgreSQL's documentation, "Hot Standby", 27.4.3).
HOT_STANDBY_LIMITS = frozenset(
    {
        "max_connections",
        "max_locks_per_transaction",
        "max_prepared_transactions",
        "max_wal_senders",
        "max_worker_processes",
    }
)

SUPERUSER = "postgres"
NEWER = frozenset({"transaction_timeout", "event_triggers"})  # session settings that 15 and 16 do not have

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
# What a view or a generated column computes may depend on these. With PostgreSQL's own defaults.
OF_RESULTS = {
    "timezone": "GMT", "datestyle": "ISO, MDY", "intervalstyle": "postgres", "bytea_output": "hex",
    "extra_float_digits": "1", "default_text_search_config": "pg_catalog.simple", "lc_monetary": "C", "lc_numeric": "C",
    "lc_time": "C", "xmlbinary": "base64",
}  # fmt: skip
# A session that reads rows as text needs these besides `_COMMON`, and the session that has printed them `lc_monetary`.
OF_VALUES: Mapping[str, str] = {"lc_monetary": "C", "xmloption": "content", "array_nulls": "on"}
# Rows are written with the database's own values of these: its generated columns and its indexes may depend on them.
OF_OUTPUT = ("DateStyle", "IntervalStyle", "TimeZone", "bytea_output", "extra_float_digits")
# Damaged pages must be errors, and a broken extension or trigger must not lock out the superuser.
_SUPERUSER: Mapping[str, str] = {
    "lc_messages": "C",
    "zero_damaged_pages": "off",
    "ignore_checksum_failure": "off",
    "row_security": "on",
    "session_replication_role": "origin",
    "session_preload_libraries": "",
}

FOLLOWER = "haop_follower"  # the other machine as a receiver of WAL, and its slot
ARCHIVE = "haop_archive"  # the archive's name as a receiver of WAL, and that of its slot; no node can have it


@dataclass(frozen=True, slots=True)
class PendingSetting:
    """A setting that was changed in the files and needs a restart."""

    name: str
    current: str
    wanted: str

    @property
    def lowered(self) -> bool:
        """Whether the primary must have the new value before a standby may."""
        try:
            return self.name in HOT_STANDBY_LIMITS and int(self.wanted, 0) < int(self.current, 0)
        except ValueError:  # such as "1e3", which PostgreSQL accepts: use the order that is always safe
            return False

    @property
    def raised(self) -> bool:
        """Whether a standby must have the new value before the primary may."""
        return self.name in HOT_STANDBY_LIMITS and not self.lowered

    def __str__(self) -> str:
        return f"{self.name} {self.current} → {self.wanted}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Restarts:
    """Everything that needs a restart: settings by node, and containers that were created from an older stack."""

    settings: Mapping[str, tuple[PendingSetting, ...]]
    outdated: tuple[str, ...] = ()

    @property
    def nodes(self) -> tuple[str, ...]:
        """The nodes that need a restart for their settings."""
        return tuple(name for name, pending in self.settings.items() if pending)

    def of(self, name: str) -> tuple[PendingSetting, ...]:
        """Return the pending settings of one node."""
        return self.settings.get(name, ())

    @property
    def lowers(self) -> bool:
        """Whether a setting must be lowered on the primary before the standbys."""
        return any(setting.lowered for pending in self.settings.values() for setting in pending)

    @property
    def waiting(self) -> frozenset[str]:
        """All nodes and services that need a restart."""
        return frozenset((*self.nodes, *self.outdated))

    def __bool__(self) -> bool:
        return bool(self.nodes or self.outdated)

    def primary_first(self, nodes: frozenset[str]) -> bool:
        """Return whether only lowered settings are pending.

        Then the primary is restarted first, without a switchover.

        Otherwise the standbys are restarted first, then a switchover follows, so that no primary has higher limits than
        its standbys. A standby keeps the primary's higher value until the primary is lowered.
        """
        pending = [setting for name in self.nodes for setting in self.settings[name]]
        return bool(pending) and not nodes & set(self.outdated) and all(setting.lowered for setting in pending)

    def summary(self) -> tuple[str, ...]:
        """Return a line for each pending change."""
        changes = {str(setting): None for name in self.nodes for setting in self.settings[name]}
        lines = [f"{change} on {', '.join(self._nodes_with(change))}" for change in changes]
        return (*lines, *([f"created from an older stack/: {', '.join(self.outdated)}"] if self.outdated else []))

    def _nodes_with(self, change: str) -> list[str]:
        return [name for name in self.nodes if change in map(str, self.settings[name])]


def session_settings(major: int) -> Mapping[str, str]:
    """Return the settings of a session of any of haop's roles on a server of that major version."""
    return {**_COMMON, **({"transaction_timeout": "0"} if nearest_version(major).transaction_timeout else {})}


def superuser_settings(major: int) -> Mapping[str, str]:
    """Return the settings of a superuser's session. A login event trigger may refuse sessions."""
    triggers = {"event_triggers": "off"} if nearest_version(major).login_triggers else {}
    return {**session_settings(major), **_SUPERUSER, **triggers}


def restore_settings(major: int) -> Mapping[str, str]:
    """Return the settings of a session that dumps or restores.

    It computes with those of the cluster and of the database.
    """
    settings = superuser_settings(major).items()
    return {name: value for name, value in settings if name.lower() not in {*OF_RESULTS, "client_encoding"}}


def load_settings(major: int) -> Mapping[str, str]:
    """Return the settings of a session that loads rows. Generated columns are computed with those of the database."""
    return {name: value for name, value in session_settings(major).items() if name not in OF_OUTPUT} | {**OF_VALUES}


def psql_settings(*, superuser: bool, login: str = SUPERUSER) -> Mapping[str, str]:
    """Return the settings of `haop psql`.

    The superuser must name the schema of other roles' objects. An application whose own role is a superuser is not
    another role.
    """
    role = "none" if login == SUPERUSER else SUPERUSER
    return {"search_path": "", "role": role, "local_preload_libraries": ""} if superuser else {}


def libpq_options(settings: Mapping[str, str]) -> str:
    r"""Format settings for libpq's `libpq_options` and PGOPTIONS.

    >>> libpq_options({"default_transaction_isolation": "read committed", "default_tablespace": ""})
    '-c default_transaction_isolation=read\\ committed -c default_tablespace='
    """
    escaped = {name: value.replace(" ", "\\ ") for name, value in settings.items()}
    return " ".join(f"-c {name}={value}" for name, value in escaped.items())


def synchronous_standby_names(names: Iterable[str]) -> str:
    """Return the `synchronous_standby_names` that waits for any one of these standbys.

    With the archive, it waits for all names.

    >>> synchronous_standby_names(["db3", "db2"])
    'ANY 1 ("db2", "db3")'
    >>> synchronous_standby_names(["haop_archive", "db2"])
    'ANY 2 ("db2", "haop_archive")'
    >>> synchronous_standby_names([])
    ''
    """
    quoted = [f'"{name}"' for name in sorted(names)]
    number = len(quoted) if f'"{ARCHIVE}"' in quoted else 1
    return f"ANY {number} ({', '.join(quoted)})" if quoted else ""


def eligible_sync_names(names: Collection[str], rank: Callable[[str], object] = str) -> frozenset[str]:
    """Return the names that commits can wait for.

    PostgreSQL cannot wait for the archive and any one of several standbys.

    >>> sorted(eligible_sync_names({"db2", "db3"})), sorted(eligible_sync_names({"db2", "db3", "haop_archive"}))
    (['db2', 'db3'], ['db2', 'haop_archive'])

    Args:
        names: the names of the standbys and of the archive.
        rank: a sort key; the standby with the lowest value is chosen.
    """
    if ARCHIVE not in names:
        return frozenset(names)
    return frozenset([ARCHIVE, *sorted({*names} - {ARCHIVE}, key=rank)[:1]])  # type: ignore[arg-type]
