"""The schemas that an undo or a restore of rows or tables creates in production, and what a killed one leaves of them.

A command claims its schema in a file before it creates it, and releases it when the operator has been told of it.
"""

import json
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from haop.backup.changes.names import record as record_names
from haop.backup.records import TABLE_RESTORES
from haop.clients.postgres.connection import BoundedConnection, connected, query
from haop.core.cluster import Cluster
from haop.core.project import Project, locks
from haop.errors import NoPrimary, Refused
from haop.restore.tables.manifest import has_database
from haop.restore.tables.records import RESTORE_LOCK
from haop.system import pids, private_files
from haop.system.progress import Progress
from haop.system.tolerance import tolerated
from haop.system.waiting import wait_until

_NAME = r"restored_\d{8}_\d{6}"
_MANY = 100  # tables for one DROP SCHEMA
_DROP_SECONDS = 600.0
_IDLE_SECONDS = 30.0  # the server finishes the statement of a killed command
_SCHEMAS = "SELECT nspname::text FROM pg_namespace WHERE nspname ~ ('^' || %s || '(_[0-9]+)?$') ORDER BY 1"
_TABLES = """
    SELECT c.oid::regclass::text FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
    WHERE nspname = ANY (%s) AND relkind = 'r'"""
_IS_IN_USE = """
    SELECT FROM pg_locks JOIN pg_class AS c ON c.oid = relation JOIN pg_namespace AS n ON n.oid = relnamespace
    WHERE database = (SELECT oid FROM pg_database WHERE datname = current_database()) AND nspname = ANY (%s)"""
_DROP_ONE_BY_ONE = (
    "DO 'DECLARE t regclass; BEGIN FOR t IN SELECT oid FROM pg_class WHERE relnamespace = ''{schema}''::regnamespace"
    " AND relkind = ''r'' LOOP EXECUTE format(''DROP TABLE %s'', t); COMMIT; END LOOP; {whole} END';"
)
_OWNS = "SELECT FROM pg_shdepend WHERE deptype = 'o' AND refobjid = to_regrole(%s)"


@contextmanager
def one_at_a_time(project: Project, command: str) -> Iterator[None]:
    """Keep other restores from starting during the block: the backup service recovers only one copy at a time.

    Raises:
        Refused: another restore is running.
    """
    locks.require_not_running(project, "restore")
    path = RESTORE_LOCK.path(project)
    with locks.locked(project.records.parent, path, {"command": command}) as acquired:
        if not acquired:
            holder = locks.read_record(path) or {}
            which = f": haop {holder['command']}, process {holder['pid']}" if holder else ""
            raise Refused(f"another restore is running{which}", hint="wait until it ends, and repeat this command")
        yield


def claim(project: Project, database: str, schema: str) -> None:
    """Record that this process is about to create a schema, and maybe a role and further schemas named after it."""
    fields = {"database": database, "pid": os.getpid(), "process": pids.identity(os.getpid())}
    private_files.ensure_folder(TABLE_RESTORES.path(project))
    private_files.write(_claim_path(project, schema), json.dumps(fields))


def release(project: Project, schema: str) -> None:
    """Record that a schema is gone, or is the operator's from now on."""
    private_files.remove(_claim_path(project, schema))


def remove_leftovers(cluster: Cluster, progress: Progress) -> None:
    """Remove what killed commands have left. Anything that cannot go gives a warning."""
    project = cluster.project
    for schema, database in _abandoned(project):
        with (
            tolerated(f"the schema {schema} of an interrupted restore is left in the database {database}"),
            progress.step(f"remove the schema {schema} of an interrupted restore"),
        ):
            _remove(cluster, database, schema)


def drop(cluster: Cluster, link: BoundedConnection, schema: str) -> None:
    """Drop the schemas of a restore, and release them. Each table has its own transaction, to spare the lock table."""
    if schemas := [name for (name,) in link.execute(_SCHEMAS, [schema])]:
        record_names(cluster)  # else `haop backup changes` might list the drops as a mistake
        link.execute("SET lock_timeout = '60s'")
        for (table,) in link.execute(_TABLES, [schemas]).fetchall():
            link.execute(f"DROP TABLE IF EXISTS {table} CASCADE".encode())
        link.execute(f"DROP SCHEMA {', '.join(schemas)} CASCADE".encode())
    release(cluster.project, schema)


def drop_statement(schemas: Sequence[str], *, has_many_tables: bool) -> str:
    """Return the SQL with which the operator drops these schemas. DROP SCHEMA locks all of their tables at once."""
    whole = f"DROP SCHEMA {'IF EXISTS ' if len(schemas) > 1 else ''}{', '.join(schemas)} CASCADE;"
    return _DROP_ONE_BY_ONE.format(schema=schemas[0], whole=whole) if has_many_tables else whole


def _claim_path(project: Project, schema: str) -> Path:
    return TABLE_RESTORES.path(project) / f"{schema}.claim"


def _abandoned(project: Project) -> Iterator[tuple[str, str]]:
    """Yield the schema and the database of each claim whose process has ended."""
    for path in sorted(TABLE_RESTORES.path(project).glob("*.claim")):
        with suppress(OSError, ValueError, KeyError, TypeError):  # it was released meanwhile, or is not haop's
            fields = json.loads(path.read_text())
            if re.fullmatch(_NAME, path.stem) and pids.has_exited(fields["pid"], fields["process"]):
                yield path.stem, fields["database"]


def _remove(cluster: Cluster, database: str, schema: str) -> None:
    project, admin = cluster.project, cluster.accounts.admin
    if not (primary := cluster.engine.observe().primary):
        raise NoPrimary("no primary")
    with connected(primary.endpoint, admin, answer_seconds=_DROP_SECONDS) as link:
        link.execute("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = %s", [schema])
        if not has_database(link, database):
            _remove_loader(link, schema)
            release(project, schema)
            return
    with connected(primary.endpoint, replace(admin, database=database), answer_seconds=_DROP_SECONDS) as link:
        schemas = [name for (name,) in link.execute(_SCHEMAS, [schema])]
        wait_until(
            lambda: not link.execute(_IS_IN_USE, [schemas]).rowcount,
            deadline=_IDLE_SECONDS,
            waiting_for="other sessions to leave its tables",
        )
        if link.execute(query("restore/tables/schema_is_needed"), {"schemas": schemas}).fetchone() == (True,):
            _remove_loader(link, schema)
            release(project, schema)
            statement = drop_statement(schemas, has_many_tables=link.execute(_TABLES, [schemas]).rowcount > _MANY)
            raise Refused(
                "it has rows that the undo has overwritten, or objects that others depend on; "
                f"if you are sure that you need none of them: {statement}"
            )
        drop(cluster, link, schema)
        _remove_loader(link, schema)
    for suffix in "sql", "json":
        (TABLE_RESTORES.path(project) / f"{schema}.{suffix}").unlink(missing_ok=True)


def _remove_loader(link: BoundedConnection, role: str) -> None:
    """Drop the role of `load.temporary_loader`. One that owns something, such as an extension, only loses its login."""
    if link.execute("SELECT to_regrole(%s) IS NULL", [role]).fetchone() == (True,):
        return
    if link.execute(_OWNS, [role]).rowcount:
        link.execute(f"ALTER ROLE {role} NOLOGIN PASSWORD NULL".encode())
    else:
        link.execute(f"DROP OWNED BY {role}; DROP ROLE {role}".encode())
