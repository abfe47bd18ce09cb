"""What a report takes from `haop.toml` and `.env`, also if haop refuses them. It never takes a comment."""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from typing import Any

from haop.diagnostics.report.redaction import HIDDEN, Redactor
from haop.model.config import reading

# The keys whose values are names. Messages may contain them, too.
_NAMES = (
    "cluster.name", "cluster.runtime", "cluster.engine", "cluster.durability", "cluster.environment", "database.name",
    "database.owner", "nodes.name", "nodes.host", "nodes.volume", "hosts.name", "hosts.address", "etcd.hosts",
    "etcd.version", "backup.repository", "backup.host", "monitoring.host", "notify.host", "local.bindir", "local.user",
    "endpoint.service", "offsite.region", "compose.image", "offsite.image", "redis.image", "web.image",
    "database.extensions", "databases.name", "databases.owner", "databases.extensions", "roles.name",
    "endpoint.network", "endpoint.aliases",
)  # fmt: skip
# The tables and keys whose values stay, as far as `Redactor.text` allows.
_SETTINGS = (
    "backup.*", "cluster.*", "compose.cpus", "compose.memory", "compose.platform",
    "compose.shm_size", "database.*",
    "drills.*", "endpoint.*", "etcd.*", "guard.*", "local.*", "monitoring.*", "nodes.*", "objectives.*",
    "offsite.limit", "patroni.*", "pooler.*", "redis.*", "web.port", "web.listens_on", "web.secrets",
)  # fmt: skip
_PARAMETERS = ("postgres.parameters.", "postgres.sizing.")
# The parameters whose texts stay. Others stay if they are numbers or switches; those of an application never do.
_TEXT_PARAMETERS = (
    "*_libraries", "archive_mode", "datestyle", "default_transaction_isolation", "huge_pages", "io_method", "lc_*",
    "log_min_*", "log_statement", "password_encryption", "pg_stat_statements.*", "auto_explain.*",
    "synchronous_commit", "timezone", "wal_compression", "wal_level", "wal_sync_method",
)  # fmt: skip
_AMOUNT = re.compile(r"-?[\d.]{1,12} ?([kMGT]?B|[mu]?s|min|h|d)?|on|off|true|false", re.IGNORECASE)
_SECRET_KEY = re.compile(r"pass|pwd|secret|token|key|salt|credential", re.IGNORECASE)
_VARIABLE = re.compile(r"(?m)^[ \t]*(#[ \t]*)?(?:export[ \t]+)?(\w+)[ \t]*=(.*)$")


def parse(text: str) -> dict[str, Any]:
    """The tables of `haop.toml`; if it is not TOML, those of its lines that are."""
    with suppress(ValueError):
        return reading.parse(text)
    kept = ""
    document: dict[str, Any] = {}
    for number, line in enumerate(text.splitlines()):
        # The keys below a broken heading must not become those of the table above it.
        candidates = (line, f"[unreadable_{number}]") if line.lstrip().startswith("[") else (line,)
        for candidate in candidates:
            with suppress(ValueError):
                document, kept = reading.parse(f"{kept}{candidate}\n"), f"{kept}{candidate}\n"
                break
    return document


def variables(text: str) -> dict[str, str]:
    """The variables of `.env`, from each line that has one."""
    return {key: _unquoted(value) for comment, key, value in _VARIABLE.findall(text) if not comment}


def secrets(document: Mapping[str, Any], env: str) -> Iterator[str]:
    """The values that must occur nowhere; also former ones, in comments of `.env`.

    A short value under a harmless key, such as "production", is not among them: it would be hidden in every message.
    """
    pairs = [(key, _unquoted(value)) for _, key, value in _VARIABLE.findall(env) if not _is_public(key)]
    pairs += [(key, str(value)) for key, value in _values(document) if not _is_allowed(key, value)]
    for key, value in pairs:
        if len(value) >= 12 or _SECRET_KEY.search(key):
            yield value
        yield from re.findall(r"://[^/:\s]*:(\S+)@", value)


def names(document: Mapping[str, Any], env: str) -> Iterator[str]:
    """The names of the cluster's nodes, hosts, roles and folders."""
    yield from (str(value) for key, value in _values(document) if key in _NAMES)
    yield from (value for key, value in variables(env).items() if _is_public(key))


def allowed(value: Any, redactor: Redactor, path: str = "") -> Any:
    """The document with all its keys, and with the values that the lists allow."""
    if isinstance(value, Mapping):
        return {redactor.key(key): allowed(item, redactor, f"{path}{key}.") for key, item in value.items()}
    if isinstance(value, list):
        return [allowed(item, redactor, path) for item in value]
    if not _is_allowed(key := path.removesuffix("."), value):
        return HIDDEN
    is_name = isinstance(value, str) and (key in _NAMES or key.startswith(_PARAMETERS))
    return redactor.name(value) if is_name else redactor.document(value)


def _is_allowed(key: str, value: object) -> bool:
    if key.startswith(_PARAMETERS):
        name = key.split(".", 2)[2].lower()
        is_amount = "." not in name and bool(_AMOUNT.fullmatch(str(value)))
        return is_amount or any(fnmatchcase(name, pattern) for pattern in _TEXT_PARAMETERS)
    if key in _NAMES or key in _SETTINGS:
        return True
    return not _SECRET_KEY.search(key) and any(fnmatchcase(key, pattern) for pattern in _SETTINGS)


def _is_public(variable: str) -> bool:
    return variable in {"REPLICATION_USER", "REWIND_USER", "MONITOR_USER", "CLUSTER_ID"}


def _values(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    if isinstance(value, Mapping):
        for key, item in value.items():
            yield from _values(item, f"{path}{key}.")
    elif isinstance(value, list):
        for item in value:
            yield from _values(item, path)
    else:
        yield path.removesuffix("."), value


def _unquoted(value: str) -> str:
    quoted = re.match(r"""\s*(["'])(.*?)\1\s*(#.*)?$""", value)
    return quoted[2] if quoted else value.partition(" #")[0].strip().strip("\"'")
