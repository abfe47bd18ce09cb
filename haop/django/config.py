"""The value of `DATABASES`: read from files, environment variables or a haop project."""

import io
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from haop.django.routes import ANY, PREFER_STANDBY, READ_WRITE
from haop.model import authentication, saved_text
from haop.model.config import reading
from haop.model.config.spec import ClusterSpec

DEFAULT, REPLICA = "default", "replica"
ENGINE = "haop.django.postgresql"
_URL, _READ_URL, _PASSWORD = "DATABASE_URL", "DATABASE_READ_URL", "DATABASE_PASSWORD"
_CONFIG = "haop.toml"
MISSING = "haop_missing"  # in OPTIONS if no database address was found: the reason
_SQLITE = "sqlite:"
# A dead server is noticed after 5 s of silence and three unanswered probes; after 10 s if sent data is unacknowledged.
_OPTIONS: Mapping[str, Any] = {
    "connect_timeout": 2,
    "keepalives_idle": 5,
    "keepalives_interval": 2,
    "keepalives_count": 3,
    "tcp_user_timeout": 10_000,
    "gssencmode": "disable",
}


def databases(folder: str | Path | None = None, *, pool: bool | Mapping[str, Any] = False, **settings: Any) -> Any:
    """The value of `DATABASES`: `default` always uses the primary, `replica` prefers a standby.

    The address comes from the first of these that exists: the file in DATABASE_URL_FILE; DATABASE_URL; haop.toml and
    .env in `folder`, or in the current folder or above it. `replica` uses the same hosts, unless DATABASE_READ_URL_FILE
    or DATABASE_READ_URL is set. With `sqlite:///db.sqlite3`, for development, the kit is inactive. If there is no
    address, for example while an image is built, only connecting fails.

    Args:
        folder: the folder of haop.toml.
        pool: whether to use Django's connection pool; or its options.
        settings: for both aliases, for example CONN_MAX_AGE (seconds; default 60, with a pool 0).

    Raises:
        ImproperlyConfigured: the address is invalid, or its file cannot be read.
    """
    url, read_url = from_environment(_URL), from_environment(_READ_URL)
    if url and url.startswith(_SQLITE):
        return _sqlite(url, settings)
    if read_url and not url:
        raise _error(f"{_READ_URL} is set, but {_URL} is not")
    write = _parameters(_URL, url) if url else _from_project(folder)
    read = _parameters(_READ_URL, read_url) if read_url else write
    options = None if pool is False else {} if pool is True else pool
    return {
        DEFAULT: _alias(write, READ_WRITE, options, settings),
        REPLICA: _alias(read, PREFER_STANDBY, options, settings),
    }


def from_environment(name: str) -> str | None:
    """The content of the file in the variable NAME_FILE, else the value of the variable NAME; None if neither is set.

    Raises:
        ImproperlyConfigured: the file cannot be read.
    """
    if path := os.environ.get(f"{name}_FILE"):
        try:
            return saved_text.decode(Path(path).read_bytes()).strip()
        except (OSError, UnicodeError) as error:
            raise _error(f"{name}_FILE: {path} cannot be read ({error})") from None
    return os.environ.get(name) or None


def _parameters(name: str, url: str) -> dict[str, Any]:
    from psycopg import ProgrammingError  # noqa: PLC0415 - may be missing if the project uses SQLite
    from psycopg.conninfo import conninfo_to_dict  # noqa: PLC0415

    try:
        parameters = dict(conninfo_to_dict(url))
    except ProgrammingError as error:
        reason = str(error).replace(url, "...").split('"')[0].strip()  # libpq quotes parts of the URL
        raise _error(f"{name} is not a valid connection URI for libpq: {reason}") from None
    if not all(port.isdecimal() for port in str(parameters.get("port", "")).split(",") if port):
        raise _error(f"{name} has a port that is not a number; in a password, write / as %2F and @ as %40")
    return parameters if "password" in parameters else {**parameters, "password": from_environment(_PASSWORD) or ""}


def _alias(
    parameters: Mapping[str, Any], wants: str, pool: Mapping[str, Any] | None, settings: Mapping[str, Any]
) -> dict[str, Any]:
    options, own = {**_OPTIONS, **parameters, "target_session_attrs": wants}, dict[str, Any]()
    if parameters.get("target_session_attrs") == ANY:  # the URL asks for one server, whatever its role: a pooler
        options["target_session_attrs"], own["DISABLE_SERVER_SIDE_CURSORS"] = ANY, True
    alias: dict[str, Any] = {
        "ENGINE": ENGINE,
        "NAME": options.pop("dbname", ""),
        "USER": options.pop("user", ""),
        "PASSWORD": options.pop("password", ""),
        "HOST": options.pop("host", ""),
        "PORT": str(options.pop("port", "")),
        "CONN_MAX_AGE": 60 if pool is None else 0,
        **own,
        **settings,
        "OPTIONS": {**options, **settings.get("OPTIONS", {})},
    }
    if pool is not None:
        alias["OPTIONS"]["pool"] = dict(pool)
    if wants == PREFER_STANDBY:
        alias["TEST"] = {"MIRROR": DEFAULT, **settings.get("TEST", {})}
        alias.pop("ATOMIC_REQUESTS", None)  # would open a second connection for each page, with nothing to roll back
    return alias


def _sqlite(url: str, settings: Mapping[str, Any]) -> dict[str, Any]:
    """One file for both aliases; `sqlite:///relative` or `sqlite:////absolute`, as in other libraries."""
    if "?" in url:
        raise _error(f"{_URL} has options for SQLite: set them in DATABASES instead")
    path = url.removeprefix(_SQLITE).removeprefix("//").removeprefix("/")
    common = {key: value for key, value in settings.items() if key != "OPTIONS"}  # OPTIONS are for PostgreSQL
    alias = {"ENGINE": "django.db.backends.sqlite3", "NAME": path or "file:haop?mode=memory&cache=shared", **common}
    return {DEFAULT: alias, REPLICA: {**alias, "ATOMIC_REQUESTS": False, "TEST": {"MIRROR": DEFAULT}}}


def _from_project(folder: str | Path | None) -> dict[str, Any]:
    from psycopg import pq  # noqa: PLC0415 - may be missing if the project uses SQLite

    root = _project_folder(Path(folder) if folder else None)
    if root is None:
        return {MISSING: f"{_URL}_FILE and {_URL} are not set, and there is no {_CONFIG} in this folder or above it"}
    try:
        spec = ClusterSpec.from_toml(reading.parse(reading.read_text(root / _CONFIG)))
    except (OSError, ValueError) as error:
        raise _error(f"{root / _CONFIG}: {error}") from None
    authority = root / ".haop" / "tls" / "ca.crt"
    verification = dict(authentication.verification_parameters(str(authority) if authority.exists() else None))
    if pq.version() // 10000 < authentication.REQUIRE_AUTH_SINCE:
        verification.pop("require_auth", None)  # `manage.py check` then warns (haop.W006)
    return {
        "host": ",".join("127.0.0.1" for _ in spec.nodes),
        "port": ",".join(str(node.port) for node in spec.nodes),
        "dbname": spec.database,
        "user": spec.owner,
        "password": _password(root / ".env"),
        **verification,
    }


def _project_folder(folder: Path | None) -> Path | None:
    candidates = [folder] if folder else [Path.cwd(), *Path.cwd().parents]
    for candidate in candidates:
        if (candidate / _CONFIG).is_file():
            return candidate
    if folder:
        raise _error(f"{_URL}_FILE and {_URL} are not set, and {folder.absolute()} has no {_CONFIG}")
    return None


def _password(path: Path) -> str:
    import dotenv  # noqa: PLC0415 - only needed with a haop project

    try:
        password = dotenv.dotenv_values(stream=io.StringIO(reading.read_text(path)), interpolate=False).get(_PASSWORD)
    except (OSError, ValueError) as error:
        raise _error(f"{path}: cannot be read ({error})") from None
    if not password:
        raise _error(f"{path}: {_PASSWORD} is missing or empty")
    return password


def _error(message: str) -> Exception:
    from django.core.exceptions import ImproperlyConfigured  # noqa: PLC0415 - settings.py imports this module

    return ImproperlyConfigured(f"haop.django.databases(): {message}")
