"""The queries of `haop check`: how a node replicates, refuses writes and accepts clients; a role's privileges."""

import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace

import psycopg
from psycopg.rows import dict_row

from haop.clients.postgres import examine, replication
from haop.clients.postgres.connection import BoundedConnection, Login, connected, error_summary, query
from haop.diagnostics.check.results import RoleFacts
from haop.errors import ConnectionFailed, DeadlineExceeded
from haop.model.diagnosis import HbaRule
from haop.model.service import Endpoint
from haop.system.progress import Work
from haop.system.waiting import wait_until

READ_ONLY = "25006"  # read_only_sql_transaction


@dataclass(frozen=True, slots=True)
class Encryption:
    """Whether a node uses TLS, and the TLS version of each WAL stream: (name of the receiver, version or None)."""

    on: bool
    listens_on: str
    streams: tuple[tuple[str, str | None], ...]


def replay_seconds(
    primary: Endpoint, standbys: Mapping[str, Endpoint], login: Login, *, deadline: float
) -> Mapping[str, float | str]:
    """Write a token on the primary; for each standby the seconds until it replayed the token, or why it did not.

    Raises:
        ConnectionFailed: the token could not be written on the primary.
    """
    found: dict[str, float | str] = {}
    with ExitStack() as stack, connected(primary, login, answer_seconds=10) as link:
        # Do not wait for synchronous standbys: whether they replay is what this function measures.
        link.execute("SET synchronous_commit = local")
        connections: dict[str, BoundedConnection] = {}
        for name, endpoint in standbys.items():
            try:
                connections[name] = stack.enter_context(connected(endpoint, login))
            except ConnectionFailed as error:
                found[name] = error.message
        started = time.monotonic()
        token = replication.write_token(link, "haop check")

        def all_replayed() -> bool:
            for name in [name for name in connections if name not in found]:
                try:
                    if replication.has_replayed(connections[name], token):
                        found[name] = time.monotonic() - started
                except psycopg.Error as error:
                    found[name] = error_summary(error)
            return len(found) == len(standbys)

        def progress() -> Iterator[Work]:
            for name in connections.keys() - found.keys():
                yield from replication.replay_progress(connections[name], name)

        with suppress(DeadlineExceeded):
            wait_until(all_replayed, deadline=deadline, pause=0.002, waiting_for="the token", progress=progress)
    late = f"it did not replay the token at {token} within {deadline:g} s"
    return {name: found.get(name, late) for name in standbys}


def refusal(endpoint: Endpoint, login: Login) -> tuple[str, str]:
    """Try to write on a node; returns the SQLSTATE and the error message. A write that succeeds is rolled back.

    Raises:
        ConnectionFailed: the server did not answer.
    """
    with connected(endpoint, login) as link:
        link.execute("SET log_min_messages = fatal")  # the error is expected and does not belong in the log
        try:
            with link.transaction(force_rollback=True):
                link.execute("CREATE SCHEMA haop_check_is_refused")
        except psycopg.Error as error:
            if error.sqlstate is None:
                raise
            return error.sqlstate, error_summary(error)
    return "00000", "it accepted CREATE SCHEMA (rolled back)"


def encryption(endpoint: Endpoint, login: Login) -> Encryption:
    """The encryption of a node's connections.

    Raises:
        ConnectionFailed: the server did not answer.
    """
    with connected(endpoint, login) as link:
        row = link.execute("SELECT current_setting('ssl') = 'on', current_setting('listen_addresses')").fetchone()
        assert row is not None
        return Encryption(
            row[0], row[1], tuple((name, tls) for name, tls in link.execute(query("diagnostics/check/streams")))
        )


def rules(endpoint: Endpoint, login: Login) -> tuple[HbaRule, ...]:
    """The lines of a node's `pg_hba.conf`.

    Raises:
        ConnectionFailed: the server did not answer.
    """
    with connected(endpoint, login) as link:
        return examine.hba_rules(link)


def role_facts(endpoint: Endpoint, admin: Login, role: str, *, adopted: bool = False) -> RoleFacts | None:
    """A role's attributes, memberships, objects, grants and databases it may connect to; None if it does not exist.

    Objects in a database that refuses connections are listed without their names. In an `adopted` server, the right of
    PUBLIC to connect does not count.

    Raises:
        ConnectionFailed: the server did not answer.
    """
    with connected(endpoint, admin) as link, link.cursor(row_factory=dict_row) as cursor:
        link.execute("SELECT set_config('haop.role', %s, false)", [role])
        link.execute("SELECT set_config('haop.adopted', %s, false)", ["on" if adopted else "off"])
        facts = cursor.execute(query("diagnostics/check/role_facts")).fetchone()
    if facts is None:
        return None
    objects = list(_objects_and_grants(endpoint, admin, role, shared=True))
    for database in facts["found_in"]:
        try:
            objects += _objects_and_grants(endpoint, replace(admin, database=database), role, shared=False)
        except ConnectionFailed as error:
            objects.append(f"objects in database {database}, which cannot be read ({error.message})")
    return RoleFacts(
        attributes=frozenset(facts["attributes"]),
        member_of=tuple(facts["member_of"]),
        holds=tuple(objects),
        connects_to=tuple(facts["connects_to"]),
    )


def _objects_and_grants(endpoint: Endpoint, login: Login, role: str, *, shared: bool) -> Iterator[str]:
    with connected(endpoint, login) as link, link.cursor(row_factory=dict_row) as cursor:
        link.execute("SELECT set_config('haop.role', %s, false)", [role])
        where = "" if shared else f" of {login.database}"
        for row in cursor.execute(query("diagnostics/check/role_holdings")).fetchall():
            if row["shared"] is shared:
                relation = "owns" if row["owns"] else f"{row['privileges'] or 'a policy or default'} on"
                yield f"{relation} {row['object']}{where}"
