"""The text of the SQL file of an undo; `sql/undo.sql` is its frame. Pure."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from haop.backup.identifiers import format_table_name
from haop.clients.postgres.connection import query
from haop.model.settings import OF_OUTPUT, OF_VALUES
from haop.model.text import one_line
from haop.restore import apply
from haop.restore.rows import conflicts, doubts, large_objects, writes
from haop.restore.rows.changes import Action, Changes
from haop.restore.rows.large_objects import LargeObjects
from haop.restore.rows.parts import by_parent
from haop.restore.rows.reuse import Position, Reuse
from haop.restore.rows.tables import checksum, checksum_query, oid_list
from haop.restore.sql_file import INCOMPLETE
from haop.restore.tables import scratch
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
class Part:
    """The tables that change in one transaction, and what it must find unchanged."""

    changes: Sequence[Changes]
    files: str  # the result of `files_query`, for which `reuse` holds
    files_query: str
    positions: Sequence[Position]  # the file refuses if a sequence is behind


@dataclass(frozen=True, slots=True, kw_only=True)
class Undo:
    """The plan from which the file is written."""

    title: str
    schema: str
    parts: Sequence[Part]  # one, unless its locks would not fit into the lock table
    reuse: Reuse
    oldest_xid: str  # `reuse` knows the work of all earlier transactions
    deletes: Mapping[int, str]  # of `reuse.deletes`, at that time
    owner: str  # of the tables; all code runs as this role
    needs_superuser: bool  # as the login
    search_path: str  # as SQL; for the bodies of the functions that checks and indexes call
    large_objects: LargeObjects | None = None
    first: Sequence[str] = ()  # statements that run before the search for conflicts
    last: Sequence[str] = ()  # statements that run after all writes
    mark: str | None = None  # the comment by which `earlier.py` finds this undo
    undo_xids: Sequence[str] = ()  # of earlier undos of the same commits

    @property
    def changes(self) -> list[Changes]:
        """The changes of the tables that have any."""
        return [changes for part in self.parts for changes in part.changes]

    @property
    def transactions(self) -> str:
        """In how many transactions the rows change, for a sentence."""
        return "one transaction" if len(self.parts) == 1 else f"{len(self.parts):,} transactions"

    def drop_statement(self, *, has_run: bool) -> str:
        """Return the SQL with which the operator removes what the undo has stored."""
        waiting = [self.large_objects.schema] if self.large_objects and not has_run else []
        return scratch.drop_statement([self.schema, *waiting], has_many_tables=len(self.parts) > 1)


class Steps(NamedTuple):
    """The transactions of an undo, in their order."""

    trials: Sequence[str]  # they only look for conflicts; an undo of one transaction needs none
    large_objects: Sequence[str]  # before the rows, so that an interruption leaves no row without its object
    parts: Sequence[str]


def render(undo: Undo, major: int, amiss: Sequence[str]) -> str:
    """Return the SQL file for psql that takes back the changes.

    It ends with an error if it meets a doubt, or if something is `amiss` already.
    """
    found = _steps(undo, major, ":'skip_conflicts'", "OR :'is_stopped' AS is_stopped \\gset")
    texts = [*found.trials, _stop(0, undo)] if found.trials else []
    texts += found.large_objects
    for number, transaction in enumerate(found.parts):
        texts += transaction, _stop(number, undo)
    known = ", ".join(map(literal, amiss))
    fields = {"schema": undo.schema, "incomplete": INCOMPLETE, "quote": dollar_quote(known, "body")}
    texts.append(query("restore/rows/verdict_for_psql").format(doubts=known, **fields))
    return query("restore/rows/for_psql").format(
        title=one_line(undo.title),
        schema=undo.schema,
        transactions=undo.transactions,
        encoding=apply.client_encoding(text := "\n".join(texts)),
        steps=text,
    )


def steps(undo: Undo, major: int, *, skips_conflicts: bool) -> Steps:
    """Return the transactions of the file, without the commands for psql."""
    return _steps(undo, major, str(skips_conflicts).lower(), ";")


def marker(undo: Undo, number: int) -> str:
    """Return the name of the table whose existence shows that a part, counted from 0, is done."""
    return "undone" if number == len(undo.parts) - 1 else f"undone_{number + 1}"


def progress_made(undo: Undo, done: int) -> str:
    """Return the end of the sentence about an undo that has stopped after so many parts."""
    return f"only {done:,} of the undo's {undo.transactions} have run" if done else "nothing was undone"


def _stop(done: int, undo: Undo) -> str:
    fields = {"consequence": progress_made(undo, done).replace("'", "''"), "foreign_keys_only": FOREIGN_KEYS_ONLY}
    return query("restore/rows/stop_for_psql").format(**fields)


def _steps(undo: Undo, major: int, may_skip: str, keep_result: str) -> Steps:
    def transactions(*, is_trial: bool) -> list[str]:
        frame = {**frame_fields(undo.schema, undo.owner, "undo", may_skip), "keep_result": keep_result}
        return [_transaction(undo, number, major, frame, is_trial=is_trial) for number in range(len(undo.parts))]

    objects = [*large_objects.transactions(undo.large_objects, undo.owner, major)] if undo.large_objects else []
    # A trial would need the columns that the first statements add.
    needs_trials = len(undo.parts) + len(objects) > 1 and not undo.first
    return Steps(transactions(is_trial=True) if needs_trials else [], objects, transactions(is_trial=False))


def _transaction(undo: Undo, number: int, major: int, frame: Mapping[str, str], *, is_trial: bool) -> str:
    part, is_last = undo.parts[number], number == len(undo.parts) - 1
    changes, by_oid = part.changes, {each.table.oid: each for each in part.changes}
    tables = [each.table for each in changes]
    losing = [each for each in changes if each.has(Action.UPDATE, Action.REMOVE, Action.REPLACE)]
    restarted, created = undo.reuse.restarted, undo.reuse.created
    earlier = by_parent([each for before in undo.parts[:number] for each in before.changes])
    first = [*(() if number else undo.first), *filter(None, map(writes.fill_new_columns, changes))]
    if any(column.has_money and not column.stored_as for table in tables for column in table.columns):
        first.insert(0, f"SET LOCAL lc_monetary = '{OF_VALUES['lc_monetary']}'")  # such values wait as text
    own_conflicts = [_execute(text) for each in changes for text in conflicts.of_own_rows(each, restarted)]
    own_conflicts += (line for each in changes for line in _skipped_parents(each, earlier, number))
    pending = earlier.keys() if is_trial else ()
    mark = undo.mark and (undo.mark if is_last else json.dumps({**json.loads(undo.mark), "tables": []}))
    fields = {
        **frame,
        "title": literal(undo.title),
        "mark": literal(mark) if mark else "NULL",
        "schema": undo.schema,
        "undone": marker(undo, number),
        "is_trial": str(is_trial),
        "is_last": str(is_last and not is_trial),
        "unchanged": literal("nothing was changed" if is_trial or not number else progress_made(undo, number)),
        "drop": literal(undo.drop_statement(has_run=True)),
        "search_path": literal(f"{undo.search_path}, pg_temp"),
        "written": oid_list(by_oid),
        "losing_keys": oid_list(each.table.oid for each in losing),
        "neighbours": oid_list(oid for each in changes for oid, _ in conflicts.neighbours(each)),
        "lock": literal(f"LOCK TABLE {', '.join(f'ONLY {table.sql_name}' for table in tables)} IN EXCLUSIVE MODE"),
        # The first statements change the definitions of all partitions.
        "checksum": "NULL" if number and undo.first else literal(checksum(tables)),
        "checksum_query": literal(checksum_query(tables)),
        "files": literal(part.files),
        "files_query": literal(part.files_query),
        "positions": literal(json.dumps([each._asdict() for each in part.positions])),
        "first": _block(1, map(_execute, first)),
        "own_conflicts": _block(1, own_conflicts),
        "further_conflicts": _block(2, map(_execute, conflicts.among_rows(by_oid, restarted, created, pending))),
        "of_rewritten_rows": _block(
            3, (_execute(text) for each in changes for text in conflicts.of_rewritten_rows(each, pending))
        ),
        "reports": _block(1, (line for each in changes for line in _report(each, number))),
        "doubts": "" if is_trial else _block(2, (line for each in changes for line in _warnings(each, undo))),
        "writes": "" if is_trial else _block(2, [*_writes(changes), *map(_execute, undo.last if is_last else ())]),
    }
    text = "".join(fields.values())
    settings = "\n".join(_settings(undo, changes, major, apply.client_encoding(text)))
    return query("restore/rows/undo").format(quote=dollar_quote(text, "body"), settings=settings, **fields)


def _settings(undo: Undo, everything: Sequence[Changes], major: int, encoding: str) -> Iterator[str]:
    yield from local_settings(major)
    yield f"SET LOCAL client_encoding = {encoding}; SET LOCAL work_mem = '64MB';"
    yield from (f"SET LOCAL {name} = '{value}';" for name, value in OF_VALUES.items() if name != "lc_monetary")
    if any(sum(changes.counts.values()) > _FEW_ROWS for changes in everything):
        yield "SET LOCAL enable_nestloop = off;"
    if any(key.has_many_partitions for changes in everything for key in changes.table.parents):
        yield "SET LOCAL plan_cache_mode = force_custom_plan;"  # else the check of that key would lock all partitions
    if not undo.needs_superuser:  # for event triggers; the path is safe only for the owner
        yield f"SET LOCAL search_path = {undo.search_path};"


def _skipped_parents(changes: Changes, earlier: Mapping[int, Sequence[Changes]], number: int) -> Iterator[str]:
    """Yield the lines that skip the rows whose parents an earlier part has skipped."""
    for key in conflicts.keys_to_parents(changes):
        if parents := earlier.get(key.parent_oid):
            statement = literal(conflicts.with_skipped_parent(changes, key, parents))
            origin = f"$.of == {key.parent_oid} && $.part < {number}"
            yield f"FOR statement IN SELECT replace({statement}, '{conflicts.SKIPPED_PARENTS}', oid::regclass::text)"
            yield f"    FROM pg_class WHERE CASE WHEN relnamespace = '{changes.schema}'::text::regnamespace"
            yield f"    AND relname ~ '_conflicts$' THEN obj_description(oid, 'pg_class')::jsonb @@ '{origin}' END"
            yield "LOOP EXECUTE statement; END LOOP;"


def _report(changes: Changes, number: int) -> Iterator[str]:
    """Yield the lines that replace the conflicts of an earlier run with those of this one, and that name them."""
    relation, shown = changes.relation("conflicts"), format_table_name((changes.schema, f"{changes.stem}_conflicts"))
    origin = json.dumps({"part": number, "of": changes.table.referred_as})
    yield f"IF to_regclass({literal(relation)}) IS NOT NULL THEN {_execute(f'DROP TABLE {relation}')} END IF;"
    yield f"EXECUTE {literal(writes.count_conflicts(changes))} INTO summary;"
    yield "IF summary ->> 'rows' IS NOT NULL THEN"
    yield f"    {_execute(writes.keep_conflicts(changes))}"
    yield f"    EXECUTE format('COMMENT ON TABLE %s IS %L', {literal(relation)}, summary || '{origin}');"
    yield f"    RAISE NOTICE '%: conflicts: %; see: TABLE %;', {literal(str(changes.table))}, summary -> 'rows',"
    yield f"        {literal(shown)};"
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
    names = ", ".join(f"'{name}'" for name in OF_OUTPUT if name != "TimeZone")  # the file keeps the session's zone
    yield f"PERFORM set_config(name, reset_val, true) FROM pg_settings WHERE name IN ({names});"
    yield f"EXECUTE {literal(writes.write(everything))} INTO counts;"
    for place, changes in enumerate(everything):
        yield from map(_execute, writes.advance_sequences(changes))
        counts = ", ".join(f"counts[{3 * place + each}]" for each in (1, 2, 3))
        yield f"RAISE NOTICE '%: % returned, % changed back, % removed', {literal(str(changes.table))}, {counts};"
    yield _execute(f"DROP TABLE {', '.join(each.relation() for each in everything)}")


def _block(depth: int, lines: Iterable[str]) -> str:
    return "\n".join("    " * depth + line for line in lines)


def _execute(statement: str) -> str:
    return f"EXECUTE {literal(statement)};"
