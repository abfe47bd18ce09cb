"""Django system checks: `manage.py check` checks the settings, with `--database default` also the servers."""

from collections.abc import Sequence
from typing import Any

from django.conf import settings
from django.core.checks import CheckMessage, Error, Info, Warning  # noqa: A004 - Django's name
from django.db import connections
from django.db.utils import Error as DatabaseProblem

from haop.django.config import DEFAULT, ENGINE, MISSING, REPLICA
from haop.django.routes import ANY, PREFER_STANDBY, READ_WRITE

MIDDLEWARE = "haop.django.HealthCheckMiddleware"


def check_settings(app_configs: Any, **_: Any) -> list[CheckMessage]:  # noqa: ARG001 - Django's signature
    """Report missing or contradictory settings."""
    default = settings.DATABASES.get(DEFAULT, {})
    options = default.get("OPTIONS", {})
    if MISSING in options:
        return [
            Warning(
                f"The database address is unknown: {options[MISSING]}.",
                hint="Set DATABASE_URL (`haop dsn` prints it), or name the folder of haop.toml: "
                'databases("/srv/shop").',
                id="haop.W007",
            )
        ]
    if not _uses_kit_backend(DEFAULT) and "target_session_attrs" not in options:
        return [
            Info(
                f"DATABASES['default'] is not a cluster (ENGINE {default.get('ENGINE')}): the kit is inactive.",
                id="haop.I001",
            )
        ]
    problems: list[CheckMessage] = []
    for alias, wants in ((DEFAULT, READ_WRITE), (REPLICA, PREFER_STANDBY)):
        problems += _check_alias(alias, wants)
    if MIDDLEWARE not in settings.MIDDLEWARE:
        problems.append(
            Warning(
                f"{MIDDLEWARE} is not in MIDDLEWARE: writes during an outage return 500, not 503.",
                hint=f'Set MIDDLEWARE = ["{MIDDLEWARE}", *MIDDLEWARE].',
                id="haop.W001",
            )
        )
    elif settings.MIDDLEWARE[0] != MIDDLEWARE:
        problems.append(
            Warning(
                f"{MIDDLEWARE} is not first in MIDDLEWARE: an outage in a middleware before it returns 500, not 503.",
                hint="Move it to the first position.",
                id="haop.W002",
            )
        )
    return problems


def _check_alias(alias: str, wants: str) -> list[CheckMessage]:
    if alias not in settings.DATABASES:
        return [
            Error(f"DATABASES has no alias '{alias}'.", hint="Set DATABASES = haop.django.databases().", id="haop.E001")
        ]
    database = settings.DATABASES[alias]
    if not _uses_kit_backend(alias):
        return [
            Error(
                f"DATABASES['{alias}'] has the ENGINE {database['ENGINE']}, which does not follow a failover.",
                hint=f"Set ENGINE = {ENGINE!r}, or DATABASES = haop.django.databases().",
                id="haop.E002",
            )
        ]
    if _under_test(alias):
        return []
    problems: list[CheckMessage] = []
    options = database.get("OPTIONS", {})
    if (asked := options.get("target_session_attrs")) == ANY and "," not in str(database.get("HOST", "")):
        return _check_pooled(alias, database)
    if asked != wants:
        problems.append(
            Error(
                f"DATABASES['{alias}'] has target_session_attrs {asked!r} instead of {wants!r}.",
                hint="Remove it from OPTIONS and from the URL: haop.django.databases() sets it.",
                id="haop.E003",
            )
        )
    if "," not in str(database.get("HOST", "")):
        problems.append(
            Warning(
                f"DATABASES['{alias}'] has only one host: the application cannot follow a failover.",
                hint="Use the URL that `haop dsn` prints: it contains all nodes.",
                id="haop.W003",
            )
        )
    if not {"require_auth", "channel_binding"} & options.keys() and not _is_verified(database):
        problems.append(
            Warning(
                f"DATABASES['{alias}'] does not authenticate the server: another program on its port "
                "could get the password in clear text.",
                hint="Use libpq 16 or newer (psycopg[binary] contains one), and set require_auth in "
                "OPTIONS, as `haop dsn --format django` prints it.",
                id="haop.W006",
            )
        )
    if alias == DEFAULT and database.get("ATOMIC_REQUESTS"):
        problems.append(
            Warning(
                "ATOMIC_REQUESTS begins a transaction on the primary for each page: without a primary, "
                "no page can be read.",
                hint="Set it to False, and use atomic() in views that write.",
                id="haop.W004",
            )
        )
    return problems


def _check_pooled(alias: str, database: Any) -> list[CheckMessage]:
    """Check an alias that uses PgBouncer, where each transaction may run in another session."""
    problems: list[CheckMessage] = []
    if not database.get("DISABLE_SERVER_SIDE_CURSORS"):
        problems.append(
            Error(
                f"DATABASES['{alias}'] uses a pooler, where QuerySet.iterator() loses its cursor.",
                hint="Set DISABLE_SERVER_SIDE_CURSORS = True.",
                id="haop.E005",
            )
        )
    if database.get("OPTIONS", {}).get("pool"):
        problems.append(
            Warning(
                f"DATABASES['{alias}'] has two pools: PgBouncer, and that of Django.",
                hint="Remove pool=True.",
                id="haop.W008",
            )
        )
    return problems


def _uses_kit_backend(alias: str) -> bool:
    """Whether the backend is the kit's, or derived from it, for example for one schema per tenant."""
    return alias in connections and hasattr(type(connections[alias]), "route")


def _under_test(alias: str) -> bool:
    """Whether a test runner created the database."""
    wrapper: Any = connections[alias]
    return bool(wrapper.under_test)


def _is_verified(database: Any) -> bool:
    """Whether TLS or a Unix socket authenticates the server."""
    verified = database.get("OPTIONS", {}).get("sslmode") == "verify-full"
    return verified or str(database.get("HOST", "")).startswith("/")


def check_databases(app_configs: Any, databases: Sequence[str] | None = None, **_: Any) -> list[CheckMessage]:  # noqa: ARG001
    """Connect to the aliases given with `--database`."""
    problems: list[CheckMessage] = []
    for alias in databases or ():
        if alias in {DEFAULT, REPLICA} and _uses_kit_backend(alias) and not _under_test(alias):
            problems += _check_server(alias)
    return problems


def _check_server(alias: str) -> list[CheckMessage]:
    try:
        with connections[alias].cursor() as cursor:
            cursor.execute("SELECT pg_is_in_recovery()")
            standby = bool(cursor.fetchone()[0])
    except DatabaseProblem as error:
        return [
            Error(
                f"Cannot connect to '{alias}': {str(error).splitlines()[0]}",
                hint="Check DATABASE_URL and its password; for the state of the database: haop status",
                id="haop.E004",
            )
        ]
    if alias == REPLICA and not standby:
        return [
            Warning(
                "'replica' is connected to the primary, because no standby accepts connections.",
                hint="See why: haop status",
                id="haop.W005",
            )
        ]
    return []
