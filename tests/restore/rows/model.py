"""What an undo must do, on dictionaries. A state maps each table's name to its rows by their keys."""

from typing import NamedTuple


class Reference(NamedTuple):
    child: str
    columns: tuple[str, ...]  # they refer to the parent's primary key
    parent: str


class Rules(NamedTuple):
    references: list[Reference]
    unique: list[tuple[str, str]]  # table and column


class Step(NamedTuple):
    """What the undo wants to do with one key."""

    wanted: dict | None  # None: no row
    columns: set[str]  # that it sets
    is_other_row: bool  # a live row with this key is not the one that returns


class Result(NamedTuple):
    """What an undo leaves if it skips its conflicts. Rows are named by pairs of table and key."""

    state: dict
    conflicts: set  # the rows that are skipped, or in which a column is
    old_values: set  # the rows in which later work has given a column its earlier value again


def undo(rules, before, after, live, *, truncated=(), doubtful=()):
    """Return the result of an undo. The `doubtful` tables had deletes, inserts and updates."""
    steps, active, conflicts = {}, {}, set()

    def keep_later(place, columns):
        """Take some columns out of an update. Skip any other step, and any step if `columns` is None."""
        conflicts.add(place)
        if (step := active.pop(place, None)) and not step.is_other_row and columns:
            table, key = place
            active[place] = _update(before[table][key], live[table][key], step.columns - {*columns})

    for table in live:
        for key in {*before[table], *after[table]}:
            old, new, now = (state[table].get(key) for state in (before, after, live))
            place = table, key
            if old == new:
                continue
            if old and new and table not in {*truncated, *doubtful}:
                steps[place] = active[place] = _update(old, now, {name for name in old if old[name] != new[name]})
                if not now or (later := _later_columns(rules, table, old, new, now)):
                    keep_later(place, now and later)
            else:
                steps[place] = active[place] = Step(old, {*(old or new)}, True)
                if now not in (old, new) if now else bool(old and new and table in doubtful):
                    keep_later(place, None)
    while True:
        result = {table: dict(rows) for table, rows in live.items()}
        for (table, key), step in active.items():
            result[table].pop(key, None)
            if step.wanted:
                result[table][key] = step.wanted
        if not (found := [*_taken(rules, active, result), *_broken(rules, steps, active, live, result)]):
            old_values = {
                (table, key)
                for (table, key), step in active.items()
                if not step.is_other_row and any(live[table][key][name] == step.wanted[name] for name in step.columns)
            }
            return Result(result, conflicts, old_values)
        for place, columns in found:
            keep_later(place, columns)


def _update(old, now, columns):
    return Step(now and now | {name: old[name] for name in columns}, columns, False)


def _later_columns(rules, table, old, new, now):
    """The columns that keep their later values, with the other parts of their references."""
    changed = {name for name in old if old[name] != new[name]}
    later = {name for name in changed if now[name] not in {old[name], new[name]}}
    for names in ({*each.columns} for each in rules.references if each.child == table):
        setting = names & (changed - later)
        if setting and any(now[name] != old[name] for name in names - setting):
            later |= setting
    return later


def _taken(rules, active, result):
    for (table, key), step in active.items():
        for column in step.columns & {column for name, column in rules.unique if name == table}:
            value = step.wanted and step.wanted[column]
            if value is not None and any(row[column] == value for other, row in result[table].items() if other != key):
                yield (table, key), [column]


def _broken(rules, steps, active, live, result):
    for child, columns, parent in rules.references:
        for key, row in result[child].items():
            target = tuple(row[name] for name in columns)
            if None in target:
                continue
            of_parent = steps.get((parent, target))
            is_replaced = of_parent and of_parent.is_other_row
            if (child, key) in active and active[child, key].columns & {*columns}:
                if target not in result[parent] or (is_replaced and (parent, target) not in active):
                    yield (child, key), columns
            elif is_replaced and (parent, target) in active and live[parent].get(target) != of_parent.wanted:
                yield (parent, target), None
