"""Finds and rebuilds the indexes that the new PostgreSQL binaries would sort differently."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from haop.clients.postgres.collations import used_collations_query
from haop.clients.postgres.connection import connected
from haop.core.cluster import Cluster
from haop.core.engines.nodes import observe_after_stall
from haop.errors import ConnectionFailed
from haop.upgrade import databases
from haop.upgrade.databases import Collation

_DEFAULT = 100  # the OID of a database's default collation
_LOCK_TIMEOUT = "SET lock_timeout = '30s'"  # all queries of the table wait behind a REINDEX that waits
# REFRESH COLLATION VERSION does the same, but refuses a change from or to a library without versions, such as musl.
_REFRESH_DEFAULT = """UPDATE pg_database SET datcollversion = pg_database_collation_actual_version(oid)
    WHERE datname = current_database()"""
_REFRESH = "UPDATE pg_collation SET collversion = pg_collation_actual_version(oid) WHERE oid = {}"


def collations_in_use(cluster: Cluster, node: str, names: Sequence[str]) -> list[Collation]:
    """Return the collations that these databases use."""
    found = []
    for name in names:
        login = replace(cluster.accounts.admin, database=name)
        with connected(cluster.runtime.endpoint(node), login, answer_seconds=300) as link:
            link.accept_any_bytes()
            found += [Collation(name, *row) for row in link.execute(used_collations_query().encode())]
    return found


def indexes(changed: Sequence[Collation]) -> list[str]:
    """Return the indexes of one database's collations, each once."""
    return [*dict.fromkeys(index for use in changed for index in use.indexes)]


def rebuild(cluster: Cluster, database: str, changed: Sequence[Collation], say: Callable[[str], None]) -> list[str]:
    """Rebuild the indexes of these collations; if all succeed, record the present versions. Returns the failures."""
    failures, began_on = [], _primary(cluster)
    for index in indexes(changed):
        say(index)
        try:
            # Not CONCURRENTLY: that would let the wrong index accept more duplicates, and leave a copy if it fails.
            databases.execute(cluster, database, _LOCK_TIMEOUT, f"REINDEX INDEX {index}")
        except ConnectionFailed as error:
            failures.append(f"{index} of the database {database}: {error.message}")
    if _primary(cluster) != began_on:  # a failover may have lost a rebuild
        failures.append(f"the primary has changed during the rebuild in the database {database}")
    if not failures:
        statements = (_REFRESH_DEFAULT if use.oid == _DEFAULT else _REFRESH.format(use.oid) for use in changed)
        databases.execute(cluster, database, *statements)
    return failures


def _primary(cluster: Cluster) -> str | None:
    node = observe_after_stall(cluster.engine.observe).primary
    return node.name if node else None
