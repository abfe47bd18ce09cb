"""Finds the tables that a node cannot read, and keeps `haop rebuild` from deleting the only good copy of one."""

import logging
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import PurePosixPath
from typing import NamedTuple

import psycopg

from haop.clients.postgres import examine
from haop.clients.postgres.connection import Login, connected, query
from haop.core.cluster import Cluster
from haop.diagnostics.check import compare, repair
from haop.diagnostics.check.results import Answer, Contents, NotRead, Reading, TableName, Unreadable
from haop.errors import ConnectionFailed, HaopError, Refused
from haop.model.hint import Hint
from haop.model.service import State
from haop.model.status import ClusterStatus, NodeStatus, Reachable
from haop.system.dialogue import Operator

_LOG = logging.getLogger(__name__)
_PATIENCE_SECONDS = 3.0  # in each database, for a node that streams but does not replay


class OnlyGoodCopy(Refused):
    """The node that a clone would replace may have the only good copy of a table, or of a database's catalogs."""

    def __init__(self, message: str, *, hint: str, reading: Reading | None = None) -> None:
        super().__init__(message, hint=hint)
        self.reading = reading


class Remark(NamedTuple):
    """A result of the check before a clone that does not show the node to have the only good copy."""

    text: str
    is_gap: bool = False  # the primary's tables were not all read


def has_data(cluster: Cluster, node: str) -> bool:
    """Whether the node could have a good copy of a table."""
    if cluster.runtime.state(node).state is State.ABSENT:
        return False
    return not (data := cluster.runtime.data) or data.has_file(node, PurePosixPath("PG_VERSION"))


def require_other_copy(cluster: Cluster, node: str, operator: Operator) -> None:
    """Read the primary's tables before a clone of them replaces the data of a node.

    Raises:
        Refused: the primary cannot read a table or lacks rows, of which that node may have the only good copy.
        HaopError: the primary ended the connection while it read a table.
    """
    status = cluster.engine.observe()
    if not (primary := status.primary):
        return
    try:
        with operator.step(f"check that {primary.name} can read its tables") as report:
            remarks = [*check_tables(cluster, status, node, report)]
    except HaopError as error:
        skip = f"to delete the data of {node} without this check: haop rebuild {node} --accept-loss"
        error.hint = Hint("; ".join(filter(None, (error.hint, skip))), "rebuild", includes=[error.hint])
        raise
    for remark in remarks:
        operator.warn(remark.text, "haop check")


def check_tables(cluster: Cluster, status: ClusterStatus, node: str, report: Callable[[str], None]) -> Iterator[Remark]:
    """Read the tables of all databases on the primary of `status`, and compare them with a node if it streams.

    Raises:
        OnlyGoodCopy: the primary cannot read a table or lacks rows, of which that node may have the only good copy.
        HaopError: the primary does not answer, or ended the connection while it read a table.
    """
    assert status.primary
    for database, is_open in examine.databases(status.primary.endpoint, cluster.accounts.admin):
        yield from _check_database(cluster, status, node, database, report) if is_open else ()


def on_primary(
    cluster: Cluster, status: ClusterStatus, database: str, report: Callable[[str], None], *, contents: bool
) -> Iterator[Reading]:
    """The tables that the primary cannot read, each with the answers of all nodes. Warns of tables that it skips.

    Raises:
        ConnectionFailed: the tables cannot be listed.
        HaopError: the primary ended the connection while it read a table.
    """
    assert status.primary
    readings = _readings(cluster, [status.primary], database, report, contents=contents)
    failed = [*_failures(cluster, status, readings)]
    yield from (each for each in failed if status.primary.name in each.nodes(Unreadable))
    for warning in _unread(failed, status.primary.name, "not read on"):
        _LOG.warning("%s", warning)


def _check_database(
    cluster: Cluster, status: ClusterStatus, node: str, database: str, report: Callable[[str], None]
) -> Iterator[Remark]:
    """The remarks for one database. Raises what `check_tables` does."""
    primary, replaced = status.primary, status.node(node)
    assert primary
    # Checksums show damage in any page that is read. Values are slow to read, and a node that is down is needed soon.
    contents = not primary.server.checksums and isinstance(replaced, Reachable)
    compared: Sequence[Reading] = ()
    try:
        if isinstance(replaced, Reachable) and status.streams(node):
            compared = _readings(cluster, [primary, replaced], database, report, contents=False)
            _require_all_rows(compared, primary.name, node)
        done = {each.table.oid for each in compared if primary.name in each.nodes(Contents) and not contents}
        readings = _readings(cluster, [primary], database, report, contents=contents, without=done)
    except ConnectionFailed as error:
        # The primary's system catalogs may be damaged. The superuser is not subject to limits of connections.
        admin = replace(cluster.accounts.admin, database=database)
        if not _lists_tables(primary, admin) and _lists_tables(replaced, admin):
            message = f"{node} can list the tables of {database}, but {primary.name} cannot: {error.message}"
            raise OnlyGoodCopy(message, hint="try again; if the primary is damaged: haop explain rows") from error
        yield Remark(f"the tables of {database} were not read: {error.message}", is_gap=True)
        return
    failed = [*_failures(cluster, status, readings)]
    for reading in (each for each in failed if primary.name in each.nodes(Unreadable)):
        if node not in reading.nodes(Unreadable) and {*reading.nodes(Contents)} <= {node}:
            raise _refusal(status, primary.name, node, reading)
        yield Remark(f"{primary.name} cannot read {reading.title}, and a clone has the same damage")
    yield from (Remark(text, is_gap=True) for text in _unread(failed, primary.name, "not read on"))
    yield from map(Remark, _unread(compared, node, "not compared with"))


def _readings(
    cluster: Cluster,
    nodes: Sequence[Reachable],
    database: str,
    report: Callable[[str], None],
    *,
    contents: bool,
    without: Collection[int] = (),
) -> Sequence[Reading]:
    """Read the logged tables on these nodes, of which the first is the primary. `without` has OIDs of tables."""
    reader, admin = (replace(login, database=database) for login in (cluster.accounts.reader, cluster.accounts.admin))
    endpoints, primary = {each.name: each.endpoint for each in nodes}, nodes[0].name
    with compare.TableComparison(
        endpoints, primary, reader, admin, contents=contents, patience=_PATIENCE_SECONDS
    ) as comparison:
        wanted = [each for each in comparison.tables() if not each.unlogged and each.oid not in without]
        readings = comparison.readings(wanted, report)
    # A damaged row can crash the server that reads it.
    if primary in comparison.disconnected and any(primary in each.nodes(NotRead) for each in readings):
        hint = f"see why: haop logs --node {primary}; if a table is damaged: haop explain rows"
        raise HaopError(f"{primary} stopped answering while its tables were read", hint=hint)
    return readings


def _require_all_rows(readings: Sequence[Reading], primary: str, node: str) -> None:
    """Refuse if the node has more rows or TOAST chunks of a table than the primary.

    A page of zeros is valid, so its rows are missing without an error.
    """
    for reading in readings:
        match reading.answers[primary], reading.answers[node]:
            case Contents() as kept, Contents() as lost if lost.rows > kept.rows or lost.chunks > kept.chunks:
                what = "rows" if lost.rows > kept.rows else "parts of large values"
                message = f"{node} has more {what} in {reading.title} than {primary}, and may have the only good copy"
                raise OnlyGoodCopy(message, hint="see which node is right: haop check", reading=reading)


def _unread(readings: Sequence[Reading], node: str, verb: str) -> Iterator[str]:
    """A warning for each reason for which the node has not read tables."""
    titles: dict[str, list[str]] = {}
    for reading in readings:
        if isinstance(answer := reading.answers[node], NotRead):
            titles.setdefault(answer.reason, []).append(reading.title)
    for reason, (first, *others) in titles.items():
        tables = f"{first} and {len(others)} more were" if others else f"{first} was"
        yield f"{tables} {verb} {node}: {reason}"


def _failures(cluster: Cluster, status: ClusterStatus, readings: Sequence[Reading]) -> Iterator[Reading]:
    """The tables that the primary has not read; after a sign of damage, with the answers of the standbys."""
    primary = status.primary
    assert primary
    for reading in readings:
        if isinstance(answer := reading.answers[primary.name], Contents):
            continue
        answers: dict[str, Answer] = {each.name: NotRead("no answer") for each in status.nodes}
        answers[primary.name] = answer
        for standby in status.standbys if isinstance(answer, Unreadable) or answer.is_internal_error else ():
            with suppress(ConnectionFailed):
                answers[standby.name] = _read(cluster, standby, reading.database, reading.table)
        yield replace(reading, answers=answers).settled()


def _refusal(status: ClusterStatus, primary: str, node: str, reading: Reading) -> OnlyGoodCopy:
    has_copy = node in reading.nodes(Contents)
    if not has_copy:
        hint = f"once {node} answers: haop check; if it cannot return, repair the table first: haop explain rows"
    elif status.streams(node):
        hint = "see the steps that keep the table: haop check --contents"
    else:
        hint = f"save its rows: {repair.save_command(reading, node)}; then repair the table: haop explain rows"
    verb = "has" if has_copy else "may have"
    message = f"{primary} cannot read {reading.title}, and {node} {verb} the only good copy"
    return OnlyGoodCopy(message, hint=hint, reading=reading)


def _lists_tables(node: NodeStatus, login: Login) -> bool:
    if isinstance(node, Reachable):
        with suppress(ConnectionFailed), connected(node.endpoint, login) as link:
            return bool(compare.list_tables(link))
    return False


def _read(cluster: Cluster, node: Reachable, database: str, table: TableName) -> Answer:
    """Read every value. No lock keeps the owner from adding a function to the table, so COPY is used where it works."""
    login = replace(cluster.accounts.reader, database=database)
    with connected(node.endpoint, login, answer_seconds=compare.READ_SECONDS) as link:
        link.execute(query("diagnostics/check/pinned"))
        try:
            if not table.materialized:
                return compare.read_with_copy(link, table, contents=False)
            current = compare.list_tables(link, [table])
            return compare.read(link, current, contents=True)[0] if current else NotRead("it is not populated")
        except psycopg.Error as error:
            if link.closed:
                raise
            return compare.classify(error, primary=True)
