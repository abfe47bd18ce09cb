"""The text of the SQL file of an undo; `sql/undo.sql` is its frame. Pure."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from haop.backup.identifiers import format_table_name
from haop.clients.postgres.connection import query
from haop.model.text import one_line
from haop.restore.rows import conflicts, doubts, writes
from haop.restore.rows.changes import Action, Changes
from haop.restore.rows.reuse import Position, Reuse
from haop.restore.rows.tables import Description
from haop.restore.tables.move_back_file import dollar_quote, frame_fields, literal, local_settings

_FEW_ROWS = 5_000  # the changes have no index, so with more of them a nested loop could take for ever
_TO_CHECK = (
    "These rows, or the rows that they refer to, were written since the plan, and their table may have lost rows "
    "meanwhile. An edit is no problem. If a new row has got the key of a deleted row, as after setval, the undo takes "
    "it for the deleted row: correct that by hand."
)
_OLD_VALUES = (
    "Later work has written these rows, so an equal value is no proof of an undo, and that column was left as it is. "
    "A value that was corrected by hand is right. A counter that fell with the mistake and rose again is still wrong: "
    "correct it by hand."
)
FOREIGN_KEYS_ONLY = (
    "haop knows only the relations that foreign keys declare: a row that returns may refer to a skipped row in another "
    "way, as by a path or an undeclared id, and would then belong to the later row that has taken its place"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Undo:
    """The plan from which the file is written."""

    title: str
    schema: str
    changes: Sequence[Changes]  # of the tables that have any
    description: Description
    reuse: Reuse
    files: str  # the result of `files_query`, for which `reuse` holds
    files_query: str
    positions: Sequence[Position]  # the file refuses if a sequence is behind
    oldest_xid: str  # `reuse` knows the work of all earlier transactions
    deletes: Mapping[int, str]  # of `reuse.deletes`, at that time
    owner: str  # of the tables; all code runs as this role
    needs_superuser: bool  # as the login
    search_path: str  # as SQL; for the bodies of the functions that checks and indexes call
    first: Sequence[str] = ()  # statements that run before the search for conflicts
    mark: str | None = None  # the comment by which `earlier.py` finds this undo
    undo_xids: Sequence[str] = ()  # of earlier undos of the same commits


def render(undo: Undo, major: int) -> str:
    """Return the SQL file for psql that takes back the changes."""
    statements = _statements(undo, major, ":'skip_conflicts'", "\\gset")
    fields = {"title": one_line(undo.title), "schema": undo.schema, "foreign_keys_only": FOREIGN_KEYS_ONLY}
    return query("restore/rows/for_psql").format(transaction=statements, **fields)


def transaction(undo: Undo, major: int, *, skips_conflicts: bool) -> str:
    """Return the statements of the file, without those for psql."""
    return _statements(undo, major, str(skips_conflicts).lower(), ";")


def _statements(undo: Undo, major: int, may_skip: str, keep_result: str) -> str:
    changes, by_oid = undo.changes, {each.table.oid: each for each in undo.changes}
    tables = ", ".join(f"ONLY {each.table.sql_name}" for each in changes)
    losing = [each for each in changes if each.has(Action.UPDATE, Action.REMOVE, Action.REPLACE)]
    restarted, created = undo.reuse.restarted, undo.reuse.created
    fields = {
        "title": literal(undo.title),
        "mark": literal(undo.mark) if undo.mark else "NULL",
        "schema": undo.schema,
        **frame_fields(undo.schema, undo.owner, "undo", may_skip),
        "keep_result": keep_result,
        "settings": "\n".join(_settings(undo, major)),
        "search_path": literal(f"{undo.search_path}, pg_temp"),
        "written": _numbers(each.table.oid for each in changes),
        "losing_keys": _numbers(each.table.oid for each in losing),
        "neighbours": _numbers(oid for each in changes for oid, _ in conflicts.neighbours(each)),
        "lock": literal(f"LOCK TABLE {tables} IN EXCLUSIVE MODE"),
        "checksum": undo.description.checksum,
        "checksum_query": literal(undo.description.checksum_query),
        "files": literal(undo.files),
        "files_query": literal(undo.files_query),
        "positions": literal(json.dumps([each._asdict() for each in undo.positions])),
        "first": _block(1, map(_execute, [*undo.first, *filter(None, map(writes.fill_new_columns, changes))])),
        "own_conflicts": _block(
            1, (_execute(text) for each in changes for text in conflicts.of_own_rows(each, restarted))
        ),
        "further_conflicts": _block(2, map(_execute, conflicts.among_rows(by_oid, restarted, created))),
        "reports": _block(1, (line for each in changes for line in _report(each))),
        "doubts": _block(2, (line for each in changes for line in _warnings(each, undo))),
        "writes": _block(2, _writes(changes)),
    }
    return query("restore/rows/undo").format(quote=dollar_quote("".join(fields.values()), "body"), **fields)


def _settings(undo: Undo, major: int) -> Iterator[str]:
    yield from local_settings(major)
    yield "SET LOCAL work_mem = '64MB';"
    if any(sum(each.counts.values()) > _FEW_ROWS for each in undo.changes):
        yield "SET LOCAL enable_nestloop = off;"
    if not undo.needs_superuser:  # for event triggers; the path is safe only for the owner
        yield f"SET LOCAL search_path = {undo.search_path};"


def _report(changes: Changes) -> Iterator[str]:
    """Yield the lines that replace the conflicts of an earlier run with those of this one, and that name them."""
    relation, shown = changes.relation("conflicts"), format_table_name((changes.schema, f"{changes.stem}_conflicts"))
    yield f"IF to_regclass({literal(relation)}) IS NOT NULL THEN {_execute(f'DROP TABLE {relation}')} END IF;"
    yield f"EXECUTE {literal(writes.count_conflicts(changes))} INTO known;"
    yield "IF known > 0 THEN"
    yield f"    {_execute(writes.keep_conflicts(changes))}"
    yield f"    conflict_tables := conflict_tables || {literal(shown)}::text;"
    yield f"    RAISE NOTICE '%: conflicts: %; see: TABLE %;', {literal(str(changes.table))}, known, {literal(shown)};"
    yield "END IF;"


def _warnings(changes: Changes, undo: Undo) -> Iterator[str]:
    """Yield the lines that store and name the rows which the undo cannot vouch for."""
    if numbers := doubts.old_values(changes, undo.undo_xids):
        yield from _warning(
            changes, numbers, "old_values", "rows in which a column has its old value again", _OLD_VALUES
        )
    if numbers := doubts.rows_to_check(changes, undo.oldest_xid, undo.deletes):
        name = literal(str(changes.table))
        yield "BEGIN"
        yield from (f"    {line}" for line in _warning(changes, numbers, "to_check", "rows to check", _TO_CHECK))
        yield "EXCEPTION WHEN insufficient_privilege THEN"  # a grant of single columns leaves out xmin
        yield f"    RAISE WARNING '%: cannot tell whether a key was reused after this file: %', {name}, SQLERRM;"
        yield "END;"


def _warning(changes: Changes, numbers: str, suffix: str, what: str, hint: str) -> Iterator[str]:
    name, shown = literal(str(changes.table)), literal(format_table_name((changes.schema, f"{changes.stem}_{suffix}")))
    yield f"EXECUTE {literal(f'SELECT count(*) FROM ({numbers}) AS found')} INTO known;"
    yield "IF known > 0 THEN"
    yield f"    {_execute(writes.keep_earlier(changes, suffix, numbers))}"
    yield f"    RAISE WARNING '%: {what}: %; see: TABLE %;', {name}, known, {shown} USING HINT = {literal(hint)};"
    yield "END IF;"


def _writes(everything: Sequence[Changes]) -> Iterator[str]:
    yield from map(_execute, filter(None, map(writes.keep_replaced, everything)))
    yield f"EXECUTE {literal(writes.write(everything))} INTO counts;"
    for place, changes in enumerate(everything):
        yield from map(_execute, writes.advance_sequences(changes))
        counts = ", ".join(f"counts[{3 * place + each}]" for each in (1, 2, 3))
        yield f"RAISE NOTICE '%: % returned, % changed back, % removed', {literal(str(changes.table))}, {counts};"
    yield _execute(f"DROP TABLE {', '.join(each.relation() for each in everything)}")


def _numbers(oids: Iterable[int]) -> str:
    return ", ".join(map(str, sorted({*oids})))


def _block(depth: int, lines: Iterable[str]) -> str:
    return "\n".join("    " * depth + line for line in lines)


def _execute(statement: str) -> str:
    return f"EXECUTE {literal(statement)};"
