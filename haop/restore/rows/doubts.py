"""The queries for the rows that an undo cannot vouch for, although they are no conflicts. Pure.

Each returns the numbers of some changes. It is empty text if the table can have no such row.
"""

from collections.abc import Collection, Mapping

from haop.restore.rows.changes import Action, Changes, any_of
from haop.restore.rows.conflicts import keys_to_parents, with_new_parent
from haop.restore.rows.reuse import deletes_query
from haop.restore.tables.move_back_file import literal


def rows_to_check(changes: Changes, oldest_xid: str, deletes: Mapping[int, str]) -> str:
    """Return the query for the changes that rely on a live row which may be a new one with the key of a deleted row.

    That row was written by `oldest_xid` or later, and its table has counted other `deletes` since. An edited row of
    such a table looks the same in SQL.
    """
    # The first limit leaves out the frozen rows from before a wraparound.
    is_new = f"BETWEEN age(pg_snapshot_xmax(pg_current_snapshot())::xid) AND age({literal(oldest_xid)}::xid)"

    def has_lost(oid: int) -> str:
        return f"(({deletes_query(str(oid))}) = {literal(deletes.get(oid) or '')}) IS NOT TRUE"

    queries = [
        with_new_parent(changes, key, f"age(p.xmin) {is_new}") + f" AND {has_lost(key.parent_root)}"
        for key in keys_to_parents(changes)
    ]
    if changes.has(Action.UPDATE):
        queries.append(
            f"SELECT x.n FROM {changes.with_live()} WHERE x.action = 'update' AND {changes.active()}"
            f" AND age(l.xmin) {is_new} AND {has_lost(changes.table.oid)}"
        )
    return " UNION ".join(queries)


def old_values(changes: Changes, undo_xids: Collection[str]) -> str:
    """Return the query for the updated rows in which later work has given a column its earlier value again.

    A counter that fell with the mistake and rose afterwards is still wrong. The `undo_xids` are those of earlier undos
    of the same commits, whose rows are right.
    """
    if not changes.has(Action.UPDATE):
        return ""
    is_old = any_of(
        f"{changes.sets([each.name])} AND {changes.is_as('b', [each])}"
        for each in changes.compared
        if each.name in changes.updated
    )
    is_later = "".join(f" AND l.xmin <> {literal(xid)}::xid" for xid in undo_xids)
    return (
        f"SELECT x.n FROM {changes.with_live()} WHERE x.action = 'update' AND {changes.active()} AND {is_old}{is_later}"
    )
