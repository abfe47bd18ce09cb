"""Finds the tables that a node cannot read, and keeps `haop rebuild` from deleting the only good copy of one.

Unlike a comparison of the nodes, this needs no standby that replays.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

import psycopg

from haop.check import compare, queries, repair
from haop.check.results import Answer, Contents, NotRead, Reading, TableName, Unreadable
from haop.cluster import Cluster
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.service import State
from haop.model.status import ClusterStatus, NodeStatus, Reachable
from haop.postgres.connection import BoundedConnection, connected, query
from haop.system.dialogue import Operator


def require_other_copy(cluster: Cluster, node: str, operator: Operator) -> None:
    """Read the primary's tables before a clone of them replaces the data of a node.

    Raises:
        Refused: the primary cannot read a table, of which that node may have the only good copy.
        HaopError: the primary ended the connection while it read a table.
    """
    status = cluster.engine.observe()
    if not (primary := status.primary) or status.node(node).service.state is State.ABSENT:
        return
    # Checksums show damage in any page that is read. Values are slow to read, and a node that is down is needed soon.
    contents = not primary.server.checksums and isinstance(status.node(node), Reachable)
    damaged: list[Reading] = []
    with operator.step(f"check that {primary.name} can read its tables") as report:
        for database, is_open in queries.databases(primary.endpoint, cluster.accounts.admin):
            try:
                damaged += on_primary(cluster, status, database, report, contents=contents) if is_open else ()
            except ConnectionFailed as error:
                if _lists_tables(cluster, status.node(node), database):  # the primary's catalogue may be damaged
                    message = f"{node} can list the tables of {database}, but {primary.name} cannot: {error.message}"
                    raise Refused(message, hint="try again; if the primary is damaged: haop explain rows") from error
                operator.warn(f"the tables of {database} were not read: {error.message}", "haop check")
        for reading in damaged:
            if node not in reading.nodes(Unreadable) and {*reading.nodes(Contents)} <= {node}:
                raise _refusal(status, primary.name, node, reading)
    for reading in damaged:
        operator.warn(f"{primary.name} cannot read {reading.title}, and a clone has the same damage", "haop check")


def on_primary(
    cluster: Cluster, status: ClusterStatus, database: str, report: Callable[[str], None], *, contents: bool
) -> Iterator[Reading]:
    """The tables that the primary cannot read, each with the answers of all nodes.

    Raises:
        ConnectionFailed: the tables cannot be listed.
        HaopError: the primary ended the connection while it read a table.
    """
    primary = status.primary
    assert primary
    reader, admin = (replace(login, database=database) for login in (cluster.accounts.reader, cluster.accounts.admin))
    endpoints = {primary.name: primary.endpoint}
    with compare.TableComparison(endpoints, primary.name, reader, admin, contents=contents, patience=0) as comparison:
        readings = comparison.readings([each for each in comparison.tables() if not each.unlogged], report)
    for reading in readings:
        table, answer = reading.table, reading.answers[primary.name]
        if isinstance(answer, NotRead) and not table.materialized:  # a busy table cannot be locked
            try:
                answer = _read(cluster, primary, database, table)
            except ConnectionFailed as error:  # a damaged row can crash the server that reads it
                message = f"{primary.name} stopped answering while its tables were read: {error.message}"
                hint = f"see why: haop logs --node {primary.name}; if a table is damaged: haop explain rows"
                raise HaopError(message, hint=hint) from error
        if isinstance(answer, Contents):
            continue
        answers: dict[str, Answer] = {each.name: NotRead("no answer") for each in status.nodes}
        answers[primary.name] = answer
        for standby in status.standbys if isinstance(answer, Unreadable) or answer.is_internal_error else ():
            with suppress(ConnectionFailed):
                answers[standby.name] = _read(cluster, standby, database, table)
        settled = replace(reading, answers=answers).settled()
        if primary.name in settled.nodes(Unreadable):
            yield settled


def _refusal(status: ClusterStatus, primary: str, node: str, reading: Reading) -> Refused:
    has_copy = node in reading.nodes(Contents)
    if not has_copy:
        hint = f"once {node} answers: haop check; if it cannot return, repair the table first: haop explain rows"
    elif status.streams(node):
        hint = "see the steps that keep the table: haop check --contents"
    else:
        hint = f"save its rows: {repair.save_command(reading, node)}; then repair the table: haop explain rows"
    verb = "has" if has_copy else "may have"
    return Refused(f"{primary} cannot read {reading.title}, and {node} {verb} the only good copy", hint=hint)


def _lists_tables(cluster: Cluster, node: NodeStatus, database: str) -> bool:
    if isinstance(node, Reachable):
        with suppress(ConnectionFailed), _reader(cluster, node, database) as link:
            return bool(compare.list_tables(link))
    return False


def _read(cluster: Cluster, node: Reachable, database: str, table: TableName) -> Answer:
    """Read every value. No lock keeps the owner from adding a function to the table, so COPY is used where it works."""
    with _reader(cluster, node, database) as link:
        try:
            if not table.materialized:
                return compare.read_with_copy(link, table, contents=False)
            current = compare.list_tables(link, [table])
            return compare.read(link, current, contents=True)[0] if current else NotRead("it is not populated")
        except psycopg.Error as error:
            if link.closed:
                raise
            return compare.classify(error, primary=True)


@contextmanager
def _reader(cluster: Cluster, node: Reachable, database: str) -> Iterator[BoundedConnection]:
    login = replace(cluster.accounts.reader, database=database)
    with connected(node.endpoint, login, answer_seconds=compare.READ_SECONDS) as link:
        link.execute(query("check/pinned"))
        yield link
