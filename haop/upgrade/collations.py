"""Finds and rebuilds the indexes that the new PostgreSQL binaries would sort differently.

Until its rebuild such an index is suspended. That state is in the catalogs, so it also holds on the standbys, after a
failover, and if haop is killed.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from haop.clients.postgres.collations import used_collations_query
from haop.clients.postgres.connection import connected, query
from haop.core.cluster import Cluster, sessions
from haop.core.engines.nodes import observe_after_stall
from haop.errors import ConnectionFailed
from haop.upgrade import databases
from haop.upgrade.databases import Collation

_DEFAULT = 100  # the OID of a database's default collation
_CONSTRAINT = "haop_upgrade_is_rebuilding_an_index_"  # The application's errors have this name.
_LOCK_TIMEOUT = "SET lock_timeout = '30s'"  # all queries of the table wait behind a REINDEX that waits
# REFRESH COLLATION VERSION does the same, but refuses a change from or to a library without versions, such as musl.
_REFRESH_DEFAULT = """UPDATE pg_database SET datcollversion = pg_database_collation_actual_version(oid)
    WHERE datname = current_database()"""
_REFRESH = "UPDATE pg_collation SET collversion = pg_collation_actual_version(oid) WHERE oid = {}"


@dataclass(frozen=True, slots=True)
class Suspension:
    """The statements that take a database's indexes out of service, and those that undo this without a rebuild."""

    database: str
    begin: Sequence[str]
    undo: Sequence[str]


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


def suspension(cluster: Cluster, database: str, changed: Sequence[Collation]) -> Suspension:
    """Return how to keep queries from the indexes of these collations, and new rows out of tables with a unique one."""
    rows = _rows(cluster, database, "suspend_indexes", {"indexes": indexes(changed)})
    return Suspension(
        database,
        begin=(_LOCK_TIMEOUT, *(row[0] for row in rows)),
        undo=(_LOCK_TIMEOUT, *(row[1] for row in rows[::-1])),
    )


def rebuild(cluster: Cluster, database: str, changed: Sequence[Collation], say: Callable[[str], None]) -> list[str]:
    """Rebuild the indexes of these collations; if all succeed, record the present versions. Returns the failures."""
    began_on = _primary(cluster)
    failures = _reindex(cluster, database, indexes(changed), say)
    if _primary(cluster) != began_on:  # a failover may have lost a rebuild
        failures.append(f"the primary has changed during the rebuild in the database {database}")
    if not failures:
        statements = (_REFRESH_DEFAULT if use.oid == _DEFAULT else _REFRESH.format(use.oid) for use in changed)
        databases.execute(cluster, database, *statements)
    return failures


def rebuild_suspended(cluster: Cluster, database: str, say: Callable[[str], None]) -> list[str]:
    """Rebuild the indexes of data from the middle of an upgrade, as after a restore. Returns the failures."""
    return _reindex(cluster, database, [name for (name,) in _rows(cluster, database, "suspended_indexes", {})], say)


def _reindex(cluster: Cluster, database: str, names: Sequence[str], say: Callable[[str], None]) -> list[str]:
    failures = []
    for index in names:
        say(index)
        try:
            # Not CONCURRENTLY: that would let the wrong index accept more duplicates, and leave a copy if it fails.
            databases.execute(cluster, database, _LOCK_TIMEOUT, f"REINDEX INDEX {index}")
            _admit_writes(cluster, database, to_all=False)
        except ConnectionFailed as error:
            failures.append(f"{index} of the database {database}: {error.message}")
    # An index that has failed stays unused. Its table takes writes again, because the operator must correct its rows.
    _admit_writes(cluster, database, to_all=True)
    return failures


def _admit_writes(cluster: Cluster, database: str, *, to_all: bool) -> None:
    if rows := _rows(cluster, database, "resume_indexes", {"all": to_all}):
        databases.execute(cluster, database, _LOCK_TIMEOUT, *(statement for (statement,) in rows))


def _rows(cluster: Cluster, database: str, name: str, parameters: Mapping[str, object]) -> list[tuple[str, ...]]:
    with sessions.with_login(cluster, replace(cluster.accounts.admin, database=database)) as link:
        return link.execute(query(f"upgrade/{name}"), {"prefix": _CONSTRAINT, **parameters}).fetchall()


def _primary(cluster: Cluster) -> str | None:
    node = observe_after_stall(cluster.engine.observe).primary
    return node.name if node else None
