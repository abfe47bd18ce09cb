"""The statements that find the conflicts of an undo. Pure.

A conflict of an update concerns columns: they go into the table `kept`, and keep their later values. Any other
conflict puts its row into the table `skipped`.

No condition joins two subqueries with OR: PostgreSQL could then not use a join, and the time would be quadratic.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from haop.restore.rows.changes import Action, Changes, all_of, any_of, value
from haop.restore.rows.parts import by_parent
from haop.restore.rows.tables import ForeignKey, Index
from haop.restore.tables.move_back_file import literal

_SETS_OFF = "its unique key changes hands, which would set off {}"
SKIPPED_PARENTS = "<the conflicts of a parent>"  # stands for the name of that table


def of_own_rows(changes: Changes, restarted: Collection[int]) -> Iterator[str]:
    """Yield the statements for the conflicts that a row has whatever happens to the others.

    A value that is as it was before the commits is no conflict; `doubts.py` reports it. The `restarted` tables have
    lost rows since, and may have issued their ids again.
    """
    table = changes.table
    is_lost = "'the table has lost rows since, and another row may have its primary key'"
    # If a parent has nothing but its key, nothing shows that the live row is the same one.
    is_recognizable = not table.children or len(changes.compared) > len(table.key)
    is_back = changes.is_as("b") if is_recognizable else "false"
    needs_row = "'update', 'replace'" if changes.is_doubtful else "'update'"
    reason = f"""CASE
        WHEN l.ctid IS NULL THEN CASE WHEN x.action IN ({needs_row}) THEN 'the row was deleted since' END
        WHEN x.action = 'update' THEN {is_lost if table.root in restarted else "NULL"}
        WHEN x.action = 'return' THEN CASE WHEN NOT {is_back} THEN 'another row has its primary key' END
        WHEN NOT {changes.is_as("a")} AND (x.action = 'remove' OR NOT {is_back}) THEN 'the row was edited since' END"""
    found = f"SELECT x.n, {reason} AS reason FROM {changes.with_live('LEFT JOIN')}"
    yield f"INSERT INTO {changes.schema}.skipped SELECT * FROM ({found}) AS found WHERE reason IS NOT NULL"
    if changes.has(Action.UPDATE):
        yield from _later_values(changes)
    for column in changes.compared:
        if column.name in changes.migration.retyped and column.stored_as and column.collation:
            earlier = f"x.b{column.number}"  # an explicit cast cuts a text that is too long
            is_cut = f"{earlier}::{column.type}::{column.stored_as} <> {earlier}"
            rows = f"{changes.rows} AS x WHERE {changes.sets([column.name])} AND {is_cut}"
            yield _skip(changes, f"its value is too long for {column.name}", "x.n", rows, [column.name])


def _later_values(changes: Changes) -> Iterator[str]:
    """Yield the statements for the columns of updated rows that were changed since."""
    table = changes.table
    if columns := [each for each in table.writable if each.name in changes.updated]:
        tests = [
            f"{changes.sets([each.name])} AND NOT {changes.is_as('a', [each])} AND NOT {changes.is_as('b', [each])}"
            for each in columns
        ]
        places = ", ".join(
            f"CASE WHEN {test} THEN {place} END"
            for test, place in zip(tests, changes.places(each.name for each in columns), strict=True)
        )
        reasons = ", ".join(
            f"CASE WHEN {test} THEN {literal(f'{each.name} was changed since')} END"
            for test, each in zip(tests, columns, strict=True)
        )
        yield (
            f"INSERT INTO {changes.schema}.kept SELECT x.n, array_remove(ARRAY[{places}], NULL),"
            f" array_to_string(ARRAY[{reasons}], '; ') FROM {changes.with_live()}"
            f" WHERE x.action = 'update' AND {any_of(tests)} AND {changes.active()}"
        )


def _broken_rules(changes: Changes) -> Iterator[str]:
    """Yield the statements for the rows that would break a constraint of their own.

    A constraint may be newer than the rows, or span a column that keeps a later value.
    """
    table = changes.table
    for key in table.parents:  # half of the earlier reference and half of a later one could be a third parent
        if len(names := _child_columns(key)) > 1 and changes.has(Action.UPDATE) and changes.may_update(names):
            moved = any_of(
                f"NOT {changes.sets([each.name])} AND NOT {changes.is_as('b', [each])}"
                for each in map(table.column, names)
                if each.name not in changes.migration.added
            )
            rows = f"{changes.with_live()} WHERE x.action = 'update' AND {changes.sets(names)} AND {moved}"
            yield _skip(changes, f"{key.name} was changed since", "x.n", rows, names)
    rules = [(f"({test}) IS FALSE", f"it would violate {name}", columns) for name, test, columns in table.checks]
    rules += [
        (f"num_nulls({each.name}) = 1", f"{each.name} must not be NULL", [each.name])
        for each in table.columns
        if each.is_required and each.name in changes.nulls
    ]
    if changes.has(Action.RETURN, Action.UPDATE, Action.REPLACE):
        for test, reason, columns in rules:
            yield _skip(changes, reason, changes.row, f"({changes.targets()}) AS t WHERE {test}", columns)


def among_rows(
    everything: Mapping[int, Changes], restarted: Collection[int], created: Collection[int], pending: Collection[int]
) -> Iterator[str]:
    """Yield the statements for the conflicts that depend on other rows; they are repeated until none finds a row.

    They also fill the table `rewritten`. They leave out the foreign keys from and to the `pending` tables, which
    another transaction is yet to change.
    """
    parents = by_parent([*everything.values()])
    for changes in everything.values():
        yield from _broken_rules(changes)
    for changes in everything.values():
        if statements := [*_rewrites(changes)]:
            yield from statements
            yield f"ANALYZE {changes.schema}.rewritten"
    for changes in everything.values():
        for key in keys_to_parents(changes):
            if key.parent_oid not in pending:
                yield from _missing_parents(changes, key, parents.get(key.parent_oid, ()), restarted, created)
        for key in _keys_of_children(changes):
            if key.child_oid in pending:
                continue
            if changes.may_take_away(_parent_columns(key)) or changes.has(Action.REPLACE):
                yield _staying_children(changes, key, everything.get(key.child_oid))
            if key.has_action:
                yield from _unwanted_actions(changes, key, everything)
        for index in _other_indexes(changes):
            if changes.may_set(index.columns):
                yield from _taken_keys(changes, index)


def of_rewritten_rows(changes: Changes, pending: Collection[int]) -> Iterator[str]:
    """Yield the statements for the rewritten rows whose delete would set off a foreign key's action on live rows.

    They lock every partition of the children, so they should run only if a row is rewritten.
    """
    for key in changes.table.children if may_rewrite(changes) else ():
        if key.has_action and key.child_oid not in pending:
            live = f"SELECT FROM ONLY {key.child} AS c WHERE {_refers(key, 'l', 'c')}"
            rows = f"{changes.with_live()} WHERE {changes.is_rewritten} AND EXISTS ({live})"
            yield _skip(changes, _SETS_OFF.format(key.name), "x.n", rows)


def with_skipped_parent(changes: Changes, key: ForeignKey, parents: Sequence[Changes]) -> str:
    """Return the statement for the rows that would refer to a row which an earlier transaction has skipped.

    It has `SKIPPED_PARENTS` in place of that transaction's table of conflicts.
    """
    actions = ["'return'", "'replace'"]
    if any(parent.may_update(_parent_columns(key)) for parent in parents):
        actions.append("'update'")
    is_skipped = f"p.{parents[0].table.free_name('haop_undo')} IN ({', '.join(actions)}) AND {_refers(key, 'p', 'c')}"
    referring = changes.targets(changes.sets(_child_columns(key)))
    rows = f"({referring}) AS c WHERE EXISTS (SELECT FROM {SKIPPED_PARENTS} AS p WHERE {is_skipped})"
    reason = f"it refers to a skipped row of {key.parent}"
    return _skip(changes, reason, f"c.{changes.row}", rows, _child_columns(key))


def with_new_parent(changes: Changes, key: ForeignKey, is_new: str) -> str:
    """Return the query for the changes that would refer to a live row `p` which meets a condition."""
    referring = changes.targets(changes.sets(_child_columns(key)))
    return f"SELECT c.{changes.row} FROM ({referring}) AS c WHERE {_has_parent(changes, key, is_new)}"


def keys_to_parents(changes: Changes) -> list[ForeignKey]:
    """Return the foreign keys through which the undo may make a row refer to another one."""
    return [key for key in changes.table.parents if changes.may_set(_child_columns(key))]


def neighbours(changes: Changes) -> Iterator[tuple[int, str]]:
    """Yield OID and name of the tables that the statements read because of this table's foreign keys."""
    for key in keys_to_parents(changes):
        yield key.parent_oid, key.parent
    can_rewrite = may_rewrite(changes)
    for key in _keys_of_children(changes):
        if changes.may_take_away(_parent_columns(key)) or changes.has(Action.REPLACE) or can_rewrite:
            yield key.child_oid, key.child


def may_rewrite(changes: Changes) -> bool:
    """Return whether a row of the table may have to be deleted and inserted, in place of an UPDATE."""
    return any(_rewrites(changes))


def _keys_of_children(changes: Changes) -> Sequence[ForeignKey]:
    """Return the foreign keys to a table; none if its rows only return, which no child can mind."""
    return changes.table.children if changes.has(Action.UPDATE, Action.REMOVE, Action.REPLACE) else ()


def _rewrites(changes: Changes) -> Iterator[str]:
    """Yield the statements that find the rows whose UPDATE would fail.

    PostgreSQL checks a unique index for each row, so no order of updates lets two rows swap their values.
    """
    insert = f"INSERT INTO {changes.schema}.rewritten SELECT x.n FROM {changes.with_live()}"
    condition = f"x.action IN ('update', 'replace') AND {changes.active()}"
    if fixed := [each for each in changes.table.columns if each.is_fixed and each.name in changes.updated]:
        differs = any_of(f"{changes.sets([each.name])} AND NOT {changes.is_as('b', [each])}" for each in fixed)
        yield f"{insert} WHERE {condition} AND {differs} ON CONFLICT DO NOTHING"
    for index in _other_indexes(changes):
        if index.is_immediate and changes.may_update(index.columns):
            wanted = _keys_of_targets(changes, index, f"x.action <> 'return' AND {_moves(changes, index)}")
            yield (
                f"{insert} JOIN ({_live_keys(changes, index)}) AS held ON held.place = l.ctid WHERE {condition}"
                f" AND EXISTS (SELECT FROM ({wanted}) AS t WHERE {_collide(index, 'held', 't')} AND t.n <> x.n)"
                " ON CONFLICT DO NOTHING"
            )


def _taken_keys(changes: Changes, index: Index) -> Iterator[str]:
    moves, reason = _moves(changes, index), f"another row has its key in {index.name}"
    wanted = _keys_of_targets(changes, index, moves)
    leaves = f"SELECT FROM {changes.with_live()} WHERE l.ctid = held.place AND {moves} AND {changes.active()}"
    holder = f"SELECT FROM ({_live_keys(changes, index)}) AS held WHERE {_collide(index, 'held', 't')}"
    yield _skip(
        changes, reason, "t.n", f"({wanted}) AS t WHERE EXISTS ({holder} AND NOT EXISTS ({leaves}))", index.columns
    )
    rival = f"SELECT FROM ({wanted}) AS other WHERE {_collide(index, 'other', 't')} AND other.n <> t.n"
    yield _skip(changes, reason, "t.n", f"({wanted}) AS t WHERE EXISTS ({rival})", index.columns)


def _missing_parents(
    changes: Changes, key: ForeignKey, parents: Sequence[Changes], restarted: Collection[int], created: Collection[int]
) -> Iterator[str]:
    """Yield the statements for the rows that would refer to no row, or to another one than before."""
    number, columns = f"c.{changes.row}", _parent_columns(key)
    is_set = all_of(f"num_nulls(c.{name}) = 0" for name in _child_columns(key))
    referring = f"({changes.targets(changes.sets(_child_columns(key)))}) AS c WHERE {is_set}"

    def skip(reason: str, rows: str) -> str:
        return _skip(changes, reason, number, rows, _child_columns(key))

    for parent in parents:
        if parent.may_set(columns):
            is_parent = all_of(
                term.test(value(parent.table.column(term.left), "b"), f"c.{term.right}") for term in key.terms
            )
            places = parent.places(columns)
            wanted = f"{is_parent} AND {any_of(f'x.changed[{place}]' for place in places)}"
            sources = [f"{parent.schema}.skipped USING (n) WHERE {wanted}"]
            if parent.has(Action.UPDATE) and parent.may_update(columns):
                sources.append(f"{parent.schema}.kept AS k USING (n) WHERE {wanted} AND k.places && ARRAY{places}")
            for source in sources:
                rows = f"{referring} AND EXISTS (SELECT FROM {parent.relation()} AS x JOIN {source})"
                yield skip(f"it refers to a skipped row of {key.parent}", rows)
    for parent in parents:
        if parent.may_set(columns):
            arriving = parent.targets(parent.sets(columns))
            referring += f" AND NOT EXISTS (SELECT FROM ({arriving}) AS p WHERE {_refers(key, 'p', 'c')})"
    if key.parent_root in restarted:
        reason = f"{key.parent} has lost rows since, and may have issued their ids again"
        yield skip(reason, referring)
    if key.parent_root in created:
        yield skip(f"{key.parent} was created since, so its ids may mean other rows", referring)
    reason = f"the row of {key.parent} that it refers to is gone"
    yield skip(reason, f"{referring} AND NOT {_has_parent(changes, key)}")
    for parent in parents:
        if parent.may_take_away(columns):
            leaving = f"SELECT FROM {parent.with_live()} WHERE {_refers(key, 'l', 'c')} AND {_loses(parent, key)}"
            yield skip(reason, f"{referring} AND EXISTS ({leaving} AND {parent.active()})")


def _staying_children(changes: Changes, key: ForeignKey, child: Changes | None) -> str:
    """Return the statement for the rows that would go, or become another row, while a row still refers to them."""
    staying = f"SELECT FROM ONLY {key.child} AS c WHERE {_refers(key, 'l', 'c')}"
    if child:
        undone = f"{child.matches('c', 'y')} AND {child.sets(_child_columns(key), 'y')} AND {child.active('y')}"
        staying += f" AND NOT EXISTS (SELECT FROM {child.rows} AS y WHERE {undone})"
    goes = f"({_loses(changes, key)} OR x.action = 'replace' AND NOT {changes.is_as('b')})"
    rows = f"{changes.with_live()} WHERE {goes} AND EXISTS ({staying})"
    return _skip(changes, f"a row of {key.child} refers to it", "x.n", rows, _parent_columns(key))


def _unwanted_actions(changes: Changes, key: ForeignKey, everything: Mapping[int, Changes]) -> Iterator[str]:
    """Yield the statements for the rows whose key exists again at the end, when the foreign key's action runs.

    The action would delete or change the rows that rightly refer to that key.
    """
    reason, columns, child = _SETS_OFF.format(key.name), _parent_columns(key), everything.get(key.child_oid)
    if not (child and child.may_set(_child_columns(key))):
        return
    arriving = child.targets(child.sets(_child_columns(key)))
    rows = f"{changes.with_live()} WHERE EXISTS (SELECT FROM ({arriving}) AS c WHERE {_refers(key, 'l', 'c')})"
    if may_rewrite(changes):
        yield _skip(changes, reason, "x.n", f"{rows} AND {changes.is_rewritten}")
    if changes.may_take_away(columns) and {*columns} != {term.left for term in changes.table.key}:
        yield _skip(changes, reason, "x.n", f"{rows} AND {_loses(changes, key)}")


def _loses(changes: Changes, key: ForeignKey) -> str:
    """Return the condition that the live row is removed, or gets other values in the columns that a key refers to."""
    names = {*_parent_columns(key)}
    fitting = (each for each in changes.table.indexes if {term.left for term in each.terms} == names)
    index = min(fitting, key=lambda each: each.is_exclusion)
    kept = all_of(term.test(f"l.{term.left}", value(changes.table.column(term.left), "b")) for term in index.terms)
    return f"(x.action = 'remove' OR {changes.sets(_parent_columns(key))} AND {kept} IS NOT TRUE)"


def _skip(changes: Changes, reason: str, number: str, rows: str, columns: Sequence[str] = ()) -> str:
    """Return the statement that skips some rows. An update that sets one of the `columns` only loses those."""
    skip, found = f"INSERT INTO {changes.schema}.skipped", f"SELECT {number} AS n FROM {rows}"
    is_plain = columns and not any(changes.table.column(name).generated for name in columns)
    if not (is_plain and changes.has(Action.UPDATE)):
        return f"{skip} SELECT n, {literal(reason)} FROM ({found}) AS found ON CONFLICT DO NOTHING"
    places = f"ARRAY(SELECT place FROM unnest(ARRAY{changes.places(columns)}) AS place WHERE x.changed[place])"
    return (
        f"WITH found AS (SELECT x.n, x.action = 'update' AND {changes.sets(columns)} AS is_partial, {places} AS places"
        f" FROM {changes.rows} AS x WHERE x.n IN ({found}) AND {changes.active()}),"
        f" whole AS ({skip} SELECT n, {literal(reason)} FROM found WHERE NOT is_partial)"
        f" INSERT INTO {changes.schema}.kept AS k SELECT n, places, {literal(reason)} FROM found WHERE is_partial"
        " ON CONFLICT (n) DO UPDATE SET places = k.places || excluded.places,"
        " reason = k.reason || '; ' || excluded.reason"
    )


def _other_indexes(changes: Changes) -> list[Index]:
    return [each for each in changes.table.indexes if each.is_exclusion or not each.is_key]


def _moves(changes: Changes, index: Index) -> str:
    """Return the condition that the undo may change the row's entry in an index."""
    is_computed = not index.columns or any(changes.table.column(name).generated for name in index.columns)
    return "true" if is_computed else changes.sets(index.columns)


def _keys_of_targets(changes: Changes, index: Index, condition: str) -> str:
    return _keys(index, f"{changes.row} AS n", f"({changes.targets(condition)}) AS t")


def _live_keys(changes: Changes, index: Index) -> str:
    return _keys(index, "ctid AS place", f"ONLY {changes.table.sql_name}")


def _keys(index: Index, identity: str, source: str) -> str:
    terms = ", ".join(f"{term.left} AS e{place}" for place, term in enumerate(index.terms))
    return f"SELECT {identity}, {terms} FROM {source} WHERE {index.predicate or 'true'}"


def _collide(index: Index, left: str, right: str) -> str:
    tests = []
    for place, term in enumerate(index.terms):
        one, other = f"{left}.e{place}", f"{right}.e{place}"
        test = term.test(one, other)
        tests.append(f"({test} OR num_nulls({one}, {other}) = 2)" if index.are_nulls_equal else test)
    return all_of(tests)


def _has_parent(changes: Changes, key: ForeignKey, condition: str = "true") -> str:
    """Return the condition that the row `c` refers to a live row `p` which meets a condition."""
    parent = f"SELECT FROM {'' if key.is_partitioned else 'ONLY '}{key.parent} AS p WHERE {condition}"
    if not key.has_many_partitions:
        return f"EXISTS ({parent} AND {_refers(key, 'p', 'c')})"
    # A query that is planned for one row locks only the partition of that row.
    columns = [changes.table.column(name) for name in _child_columns(key)]
    values = (f"$1[{place}]::{column.type}" for place, column in enumerate(columns, 1))
    matches = all_of(term.test(f"p.{term.left}", value) for term, value in zip(key.terms, values, strict=True))
    texts = ", ".join(f"c.{column.name}::text" for column in columns)
    return f"{changes.schema}.finds({literal(f'SELECT EXISTS ({parent} AND {matches})')}, ARRAY[{texts}])"


def _refers(key: ForeignKey, parent: str, child: str) -> str:
    return all_of(term.test(f"{parent}.{term.left}", f"{child}.{term.right}") for term in key.terms)


def _parent_columns(key: ForeignKey) -> list[str]:
    return [term.left for term in key.terms]


def _child_columns(key: ForeignKey) -> list[str]:
    return [term.right for term in key.terms]
