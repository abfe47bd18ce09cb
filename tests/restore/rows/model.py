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


def undo(rules, before, after, live, *, truncated, doubtful):
    """Return the state after an undo that skips its conflicts, and the conflicts as pairs of table and key.

    The `doubtful` tables had deletes, inserts and updates.
    """
    steps, skipped = {}, set()
    for table in live:
        for key in {*before[table], *after[table]}:
            old, new, now = (state[table].get(key) for state in (before, after, live))
            if old == new:
                continue
            if old and new and table not in {*truncated, *doubtful}:
                columns = {name for name in old if old[name] != new[name]}
                steps[table, key] = Step(now and now | {name: old[name] for name in columns}, columns, False)
                is_conflict = not now or any(now[name] not in {old[name], new[name]} for name in columns)
                references = [{*each.columns} for each in rules.references if each.child == table]
                rest = {name for names in references if names & columns for name in names - columns}
                is_conflict = is_conflict or any(now[name] != old[name] for name in rest)
            else:
                steps[table, key] = Step(old, {*(old or new)}, True)
                is_conflict = now not in (old, new) if now else bool(old and new and table in doubtful)
            if is_conflict:
                skipped.add((table, key))
    while True:
        active = {place: step for place, step in steps.items() if place not in skipped}
        result = {table: dict(rows) for table, rows in live.items()}
        for (table, key), step in active.items():
            result[table].pop(key, None)
            if step.wanted:
                result[table][key] = step.wanted
        if not (found := {*_taken(rules, active, result), *_broken(rules, steps, active, live, result)}):
            return result, skipped
        skipped |= found


def _taken(rules, active, result):
    for (table, key), step in active.items():
        for column in step.columns & {column for name, column in rules.unique if name == table}:
            value = step.wanted and step.wanted[column]
            if value is not None and any(row[column] == value for other, row in result[table].items() if other != key):
                yield table, key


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
                    yield child, key
            elif is_replaced and (parent, target) in active and live[parent].get(target) != of_parent.wanted:
                yield parent, target
