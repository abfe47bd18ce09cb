"""Names what a transaction has dropped, truncated or altered, as far as a query asks for it."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from haop.backup.changes import timescale
from haop.backup.changes.effects import Effects
from haop.backup.changes.model import Change, Kind
from haop.backup.changes.names import SystemCatalog
from haop.backup.changes.subjects import Location, Subjects
from haop.backup.changes.tables import UNKNOWN


class _TableChange(NamedTuple):
    kind: Kind
    oid: int


def changes(subjects: Subjects, effects: Effects, location: Location) -> Iterator[Change]:
    """Yield the changes of definitions that one transaction has made."""
    yield from _dropped_database(subjects, effects, location)
    yield from _changed_tables(subjects, effects, location)
    yield from _dropped_parts(subjects, effects, location)


def _dropped_database(subjects: Subjects, effects: Effects, location: Location) -> Iterator[Change]:
    """Yield the drop of a database. A query for a table also gets the drop of that table's database."""
    if not (database := effects.dropped_database):
        return
    entries = subjects.catalogs[database].entries
    if subjects.query.tables and entries and not any(subjects.is_asked(database, oid) for _, oid in entries):
        return
    if subject := subjects.subject(database, UNKNOWN, effects.position):
        yield subject.change(Kind.DROPPED_DATABASE, location, effects.time)


def _changed_tables(subjects: Subjects, effects: Effects, location: Location) -> Iterator[Change]:
    tables = subjects.changed_tables(effects.database)
    changed = dict(tables.by_kind(effects))
    found = (
        _listed_as(subjects, effects, _TableChange(kind, oid), changed)
        for kind in changed
        for oid in sorted(changed[kind])
    )
    for listed in dict.fromkeys(filter(None, found)):
        if subject := subjects.subject(effects.database, listed.oid, effects.position):
            columns = tables.columns(effects, listed.oid) if listed.kind is Kind.COLUMNS_CHANGED else None
            entry = subjects.catalogs[effects.database].named(SystemCatalog.CLASS, listed.oid, effects.position)
            is_with_schema = bool(entry and entry.schema in {row.oid for row in effects.dropped_schemas})
            change = subject.change(listed.kind, location, effects.time)
            written = changed[Kind.TRUNCATED] if subjects.query.commits else ()
            yield replace(change, columns=columns, is_with_schema=is_with_schema, written=written)


def _listed_as(
    subjects: Subjects, effects: Effects, change: _TableChange, changed: Mapping[Kind, Collection[int]]
) -> _TableChange | None:
    """Return how a table's change is listed; None if it is not asked for, or another change of its commit explains it.

    `changed` has the OIDs of all tables that the commit has changed.
    """
    if not (ancestry := subjects.asked_ancestry(effects.database, change.oid, effects.position)):
        return None
    name, parents = subjects.name(effects.database, change.oid, effects.position), ancestry[1:]
    if any(each in changed[change.kind] for each in parents) or (name and timescale.is_compressed(name)):
        return None
    if change.kind is Kind.TRUNCATED and subjects.query.commits:  # like rows, which count for the topmost table
        return _TableChange(Kind.TRUNCATED, ancestry[-1])
    if change.kind is Kind.DROPPED and parents and name and timescale.is_chunk(name):
        hypertable = parents[0]  # its TRUNCATE drops the chunks
        return None if hypertable in changed[Kind.TRUNCATED] else _TableChange(Kind.DROPPED_CHUNKS, hypertable)
    return change


def _dropped_parts(subjects: Subjects, effects: Effects, location: Location) -> Iterator[Change]:
    """Yield the dropped constraints, indexes, triggers and views, without TimescaleDB's copies in its chunks."""
    database, position = effects.database, effects.position
    for kind, oid, name in subjects.changed_tables(database).dropped_parts(effects):
        subject = subjects.asked_ancestry(database, oid, position) and subjects.subject(database, oid, position)
        if subject and not (subject.table and timescale.is_internal(subject.table)):
            yield replace(subject.change(kind, location, effects.time), part=name)
