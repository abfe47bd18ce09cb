"""Skips the sequences ahead when a node becomes primary without some commits, so that no id is issued twice.

Only a primary can change a sequence. So the skip is recorded and the node is closed to clients before it becomes
primary, and it is opened after the skip, whether or not that has worked. If haop is killed in between, the guard or
`haop up` goes on. A node of Patroni is never closed, because Patroni itself has to log in for the promotion.
"""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import replace

from haop.agent import maintenance
from haop.clients.postgres import logins, replication, sequences
from haop.clients.postgres.connection import BoundedConnection, connected, query
from haop.core.engines.nodes import Nodes
from haop.core.project import Project, unskipped_ids
from haop.core.project.audit import record
from haop.core.state.records.failover import UnskippedIds
from haop.errors import HaopError
from haop.model.service import Job
from haop.system.clock import SYSTEM_CLOCK
from haop.system.tolerance import tolerated

_LOCK = "hashtext('haop.skip_ids')"
_SKIP_SECONDS = 120.0  # Clients wait at most this long.
_ANSWER_SECONDS = _SKIP_SECONDS + 5
_NOT_CLOSED = "clients may write before the ids are skipped ahead"


def close_standby(nodes: Nodes, name: str, promoter: BoundedConnection) -> None:
    """Keep the clients out of a standby that is about to be promoted. A failure does not prevent the promotion.

    The session `promoter` stays. It is outside haop's own database if it has logged in with a certificate, or if the
    server lacks that database.
    """
    with tolerated(_NOT_CLOSED), _session(nodes, name) as connection:
        logins.close(connection, spared=promoter)


def close_stopped(nodes: Nodes, name: str) -> None:
    """Keep the clients out of a stopped node that is about to start as the primary."""
    job = Job(name="close-logins", script=f'cd "$PGDATA" && {logins.CLOSE_SCRIPT}', arguments=(), environment={})
    with tolerated(_NOT_CLOSED, HaopError, OSError):
        b"".join(nodes.runtime.run_job(name, job, lambda _: None))


def finish(nodes: Nodes, name: str, connection: BoundedConnection) -> None:
    """Skip ahead if that is due and the node of this connection is primary, and open the node if it is closed.

    A standby stays closed while the skip is due, because an interrupted promotion may still make it primary.
    """
    is_closed, is_due = logins.are_closed(connection), unskipped_ids.is_due(nodes.project)
    if (is_closed or is_due) and not replication.in_recovery(connection):
        skip_ahead(nodes, name)
    elif is_closed and not is_due:
        logins.reopen(connection)


def skip_ahead(nodes: Nodes, name: str) -> HaopError | None:
    """Skip the sequences of a new primary ahead, and open it. A failure is recorded and returned, not raised."""
    try:
        unskipped = _skip(nodes, name)
    except KeyboardInterrupt:  # The first Ctrl-C waits for the skip.
        with tolerated("ids were not skipped ahead"):
            _skip(nodes, name)
        raise
    except HaopError as error:
        unskipped = UnskippedIds(failure=error.message)
        _store_result(nodes.project, name, unskipped)
    finally:
        with tolerated(f"{name} may refuse clients until haop up"), nodes.connected(name) as connection:
            logins.reopen(connection)
    return unskipped_ids.as_error(unskipped) if unskipped else None


def _skip(nodes: Nodes, name: str) -> UnskippedIds | None:
    """Skip ahead in each database that is left, open the node, and record and return what has failed."""
    project = nodes.project
    with _session(nodes, name) as connection:
        # Of two skips at once, such as the guard's and a command's, one could set a sequence back.
        if connection.execute(f"SELECT pg_try_advisory_lock({_LOCK})").fetchone() != (True,):
            connection.execute(f"SELECT pg_advisory_lock({_LOCK})")
            if not unskipped_ids.is_due(project):
                return unskipped_ids.read(project)
        if logins.are_closed(connection):
            logins.end_sessions(connection)  # A login may have been under way when the node was closed.
        failures = _skip_databases(nodes, name, _databases(project, connection))
        logins.reopen(connection)
        unskipped = UnskippedIds(databases=(*failures,), failure=_summary(failures)) if failures else None
        _store_result(project, name, unskipped)
    return unskipped


def _session(nodes: Nodes, name: str, database: str | None = None) -> AbstractContextManager[BoundedConnection]:
    login = replace(nodes.accounts.admin, database=database) if database else nodes.accounts.admin
    return connected(nodes.runtime.endpoint(name), login, answer_seconds=_ANSWER_SECONDS)


def _databases(project: Project, connection: BoundedConnection) -> Sequence[str]:
    """Return the databases that are left to skip, with the application's first, in case the time runs out."""
    unskipped = unskipped_ids.read(project) or UnskippedIds()
    names = {bytes(name).decode(errors="replace") for (name,) in connection.execute(query("skipped_databases"))}
    left = names.intersection(unskipped.databases or names) - {maintenance.DATABASE}
    return sorted(left, key=lambda database: (database != project.spec.database, database))


def _skip_databases(nodes: Nodes, name: str, databases: Sequence[str]) -> dict[str, str]:
    """Skip the sequences of these databases, and return the reason for each database that has failed."""
    failures, deadline = {}, SYSTEM_CLOCK.monotonic() + _SKIP_SECONDS
    for database in databases:
        if (milliseconds := int((deadline - SYSTEM_CLOCK.monotonic()) * 1000)) <= 0:
            failures[database] = f"not reached within {_SKIP_SECONDS:g} s"
            continue
        try:
            with _session(nodes, name, database) as connection:
                # The new primary may have no standby yet, and only a prepared transaction can hold a lock for long.
                connection.execute("SET synchronous_commit = local; SET lock_timeout = '200ms'")
                connection.execute("SELECT set_config('statement_timeout', %s, false)", [str(milliseconds)])
                if refusal := connection.run_script(sequences.skip_statement(), lambda _: None):
                    failures[database] = refusal.message
        except HaopError as error:
            failures[database] = error.message
    return failures


def _summary(failures: Mapping[str, str]) -> str:
    first, *others = failures
    return f"database {first}: {failures[first]}" + (f" (and {len(others)} more databases)" if others else "")


def _store_result(project: Project, name: str, unskipped: UnskippedIds | None) -> None:
    unskipped_ids.write(project, unskipped)
    outcome, detail = ("failed", str(unskipped.failure)) if unskipped else ("done", sequences.SKIPPED)
    with suppress(OSError):
        record(project, "skip ids", detail, outcome=outcome, node=name)
