"""Opens sessions on the primary for long work, in one database or in each."""

import re
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace

from haop.agent import maintenance
from haop.clients.postgres.connection import BoundedConnection, Login, connected
from haop.core.cluster import Cluster
from haop.core.engines.nodes import observe_after_stall
from haop.errors import NoPrimary, Refused
from haop.model.service import Endpoint

_LONG_SECONDS = 24 * 3600.0  # a statement that takes as long as the data are large
_OPEN_DATABASES = "SELECT datname::text FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1"


def on_primary(cluster: Cluster, database: str = maintenance.DATABASE) -> AbstractContextManager[BoundedConnection]:
    """Open a superuser's session on the primary.

    Raises:
        NoPrimary: there is none.
    """
    login = replace(cluster.accounts.admin, database=database)
    return connected(_primary_endpoint(cluster), login, answer_seconds=_LONG_SECONDS)


def with_login(cluster: Cluster, login: Login) -> AbstractContextManager[BoundedConnection]:
    """Open a session on the primary that can read any name; bytes that are not UTF-8 arrive as surrogates."""
    return _session_at(_primary_endpoint(cluster), login)


def database_names(cluster: Cluster) -> list[str]:
    """Return the names of the databases that allow connections.

    Raises:
        Refused: the name of one is not UTF-8, so that haop cannot connect to it.
    """
    return _names_at(_primary_endpoint(cluster), cluster.accounts.admin)


def each_database(cluster: Cluster) -> Iterator[tuple[str, BoundedConnection]]:
    """Yield the name of each database that allows connections, with a superuser's session in it on the primary."""
    endpoint, admin = _primary_endpoint(cluster), cluster.accounts.admin
    for name in _names_at(endpoint, admin):
        with _session_at(endpoint, replace(admin, database=name)) as link:
            yield name, link


def _primary_endpoint(cluster: Cluster) -> Endpoint:
    if not (node := observe_after_stall(cluster.engine.observe).primary):
        raise NoPrimary("no primary", hint="haop status")
    return node.endpoint


@contextmanager
def _session_at(endpoint: Endpoint, login: Login) -> Iterator[BoundedConnection]:
    with connected(endpoint, login, answer_seconds=_LONG_SECONDS) as link:
        link.accept_any_bytes()
        yield link


def _names_at(endpoint: Endpoint, admin: Login) -> list[str]:
    with _session_at(endpoint, admin) as link:
        found = [name for (name,) in link.execute(_OPEN_DATABASES)]
    if odd := [name for name in found if re.search("[\udc80-\udcff]", name)]:
        raise Refused(f"the name of the database {odd[0]!a} is not UTF-8", hint="ALTER DATABASE ... RENAME TO ...")
    return found
