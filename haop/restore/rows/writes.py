"""The statements that carry out an undo once its conflicts are known, and that keep what it replaces. Pure."""

from collections.abc import Iterator, Sequence

from haop.restore.rows import conflicts
from haop.restore.rows.changes import ROWS_PER_TABLE, TIMES, Action, Changes, any_of, same_bytes, value
from haop.restore.tables.move_back_file import literal


def fill_new_columns(changes: Changes) -> str | None:
    """Return the statement that gives returning rows the defaults of the columns that are younger than they are.

    Each default is computed once, because it may be random. Unlike an UPDATE, ALTER TABLE needs no replica identity.
    """
    table = changes.table
    identities = {each.column: f"nextval({literal(each.sequence)})" for each in table.sequences}
    parts = [
        f"ALTER b{each.number} TYPE {each.stored_as or 'text'}"
        + (f" COLLATE {each.collation}" if each.stored_as and each.collation else "")
        + f" USING CASE action WHEN 'return' THEN ({default})::{each.type}::{each.stored_as or 'text'} END"
        for each in table.writable
        if each.name in changes.migration.added and (default := each.default or identities.get(each.name))
    ]
    return f"ALTER TABLE {changes.relation()} {', '.join(parts)}" if parts and changes.has(Action.RETURN) else None


def count_conflicts(changes: Changes) -> str:
    """Return the query for a table's conflicts as JSON: their number, how many are a loss, and the number by reason.

    A row is no loss if it only keeps times that later work has moved on, such as updated_at.
    """
    first = changes.number * ROWS_PER_TABLE
    later_times = [
        f"CASE WHEN l.{column.name} > x.a{column.number}"
        f" AND l.{column.name} BETWEEN x.b{column.number} AND now() + '1 day' THEN {place} END"
        for place, column in enumerate(changes.table.stored, 1)
        if column.name in changes.updated and column.stored_as in TIMES
    ]
    is_harmless = "false"
    if later_times and changes.has(Action.UPDATE):
        is_harmless = (
            f"n IN (SELECT x.n FROM {changes.with_live()} WHERE x.action = 'update' AND {changes.active()}"
            f" AND x.kept <> '{{}}' AND x.kept <@ ARRAY[{', '.join(later_times)}])"
        )
    return (
        "SELECT jsonb_build_object('rows', sum(rows), 'lost', sum(lost), 'reasons', jsonb_object_agg(reason, rows))"
        f" FROM (SELECT reason, count(*) AS rows, count(*) FILTER (WHERE NOT ({is_harmless})) AS lost"
        f" FROM {_conflicts(changes)} WHERE n BETWEEN {first} AND {first + ROWS_PER_TABLE - 1} GROUP BY 1) AS counted"
    )


def keep_conflicts(changes: Changes) -> str:
    """Return the statement that stores the rows with conflicts as before the commits; an inserted one as after."""
    table = changes.table
    columns = ", ".join(
        f"CASE x.action WHEN 'remove' THEN x.a{each.number} ELSE x.b{each.number} END AS {each.name}"
        for each in table.stored
    )
    return (
        f"{changes.create('conflicts')} AS SELECT x.action AS {table.free_name('haop_undo')},"
        f" reason AS {table.free_name('haop_conflict')}, {columns}"
        f" FROM {changes.relation()} AS x JOIN {_conflicts(changes)} USING (n) ORDER BY n"
    )


def keep_replaced(changes: Changes) -> str | None:
    """Return the statement that stores the live rows which the undo removes or overwrites; None if there are none."""
    if not changes.has(Action.UPDATE, Action.REMOVE, Action.REPLACE):
        return None
    table = changes.table
    columns = ", ".join(f"l.{each.name}" for each in table.stored)
    return (
        f"{changes.create('replaced')} AS SELECT x.action AS {table.free_name('haop_undo')}, {columns}"
        f" FROM {changes.with_live()} WHERE (x.action = 'remove' OR {_differs(changes)}) AND {changes.active()}"
    )


def keep_earlier(changes: Changes, suffix: str, numbers: str) -> str:
    """Return the statement that stores the rows of the query `numbers` as they were before the commits."""
    columns = ", ".join(f"x.b{each.number} AS {each.name}" for each in changes.table.stored)
    return (
        f"{changes.create(suffix)} AS SELECT {columns}"
        f" FROM {changes.relation()} AS x WHERE x.n IN ({numbers}) ORDER BY x.n"
    )


def write(everything: Sequence[Changes]) -> str:
    """Return the one statement that changes all tables. Its array has three numbers for each table, as `_counts`.

    Foreign keys are checked at the end of a statement, so neither cycles nor the order of the tables matter, and an
    action finds no row any more. Unique indexes are checked at once: so a table's rows go first, and return last.
    """
    parts, counts = [], []
    for changes in everything:
        earlier = "true"
        for verb, statement in (("delete", _delete), ("update", _update), ("insert", _insert)):
            name = f"{verb}_{changes.number}"
            parts.append(f"{name} AS ({statement(changes, earlier) or 'SELECT NULL::text AS action WHERE false'})")
            earlier += f" AND (SELECT count(*) FROM {name}) >= 0"
        counts += _counts(changes)
    return "WITH {}\nSELECT ARRAY[{}]".format(",\n".join(parts), ", ".join(counts))


def advance_sequences(changes: Changes) -> Iterator[str]:
    """Yield the statements that set the table's sequences past its ids, also past those of skipped rows."""
    for each in changes.table.sequences:
        last, further, beyond = ("max", "greatest", ">") if each.ascends else ("min", "least", "<")
        sources = (
            (each.column, f"ONLY {changes.table.sql_name}"),
            (f"b{changes.table.column(each.column).number}", changes.relation()),
        )
        ids = ", ".join(
            f"(SELECT {last}({name}) FROM {source} WHERE {name} BETWEEN {each.least} AND {each.most})"
            for name, source in sources
        )
        yield (
            f"SELECT setval(s.tableoid, id) FROM (SELECT {further}({ids})::bigint AS id OFFSET 0) AS used,"
            f" {each.sequence} AS s WHERE id {beyond} last_value OR id = last_value AND NOT is_called"
        )


def _conflicts(changes: Changes) -> str:
    """Return the FROM item with the number and the reason of each row that has a conflict."""
    return (
        f"(SELECT n, coalesce(s.reason, k.reason) AS reason FROM {changes.schema}.skipped AS s"
        f" FULL JOIN {changes.schema}.kept AS k USING (n)) AS found"
    )


def _counts(changes: Changes) -> list[str]:
    """Return the numbers of the rows that have returned, were changed back, and were removed."""
    deleted, updated, inserted = (
        f"(SELECT count(*) FROM {verb}_{changes.number})" for verb in ("delete", "update", "insert")
    )
    rewritten = f"(SELECT count(*) FROM delete_{changes.number} WHERE action <> 'remove')"
    return [f"{inserted} - {rewritten}", f"{updated} + {rewritten}", f"{deleted} - {rewritten}"]


def _delete(changes: Changes, _: str) -> str | None:
    if not (changes.has(Action.REMOVE) or conflicts.may_rewrite(changes)):
        return None
    return (
        f"DELETE FROM ONLY {changes.table.sql_name} AS l USING {changes.relation()} AS x"
        f" LEFT JOIN {changes.schema}.rewritten AS r USING (n) WHERE {changes.matches()}"
        f" AND (x.action = 'remove' OR r.n IS NOT NULL) AND {changes.active()} RETURNING x.action"
    )


def _update(changes: Changes, earlier: str) -> str | None:
    columns = [each for each in changes.table.writable if each.name in changes.updated and not each.is_fixed]
    if not columns:
        return None
    values = ", ".join(
        f"{each.name} = CASE WHEN {changes.sets([each.name])} THEN {value(each, 'b')} ELSE l.{each.name} END"
        for each in columns
    )
    return (
        f"UPDATE ONLY {changes.table.sql_name} AS l SET {values} FROM {changes.rows} AS x"
        f" WHERE {changes.matches()} AND {_differs(changes)} AND {changes.active()}"
        f" AND NOT EXISTS (SELECT FROM {changes.schema}.rewritten AS r WHERE r.n = x.n) AND {earlier} RETURNING 1"
    )


def _insert(changes: Changes, earlier: str) -> str | None:
    conditions = ["l.ctid IS NULL"] if changes.has(Action.RETURN, Action.REPLACE) else []
    if conflicts.may_rewrite(changes):
        conditions.append(changes.is_rewritten)
    if not conditions:
        return None
    columns = ", ".join(each.name for each in changes.table.writable)
    rows = " UNION ALL ".join(f"SELECT {columns} FROM ({changes.targets(each)}) AS t" for each in conditions)
    return (
        f"INSERT INTO {changes.table.sql_name} ({columns}) OVERRIDING SYSTEM VALUE"
        f" SELECT * FROM ({rows}) AS returning_rows WHERE {earlier} RETURNING 1"
    )


def _differs(changes: Changes) -> str:
    """Return the condition that the undo has a value to write into the live row."""
    differs = any_of(
        f"{changes.sets([each.name])} AND NOT {same_bytes(each, f'l.{each.name}', value(each, 'b'))}"
        for each in changes.table.writable
        if each.name in changes.updated
    )
    return f"x.action IN ('update', 'replace') AND {differs}"
