"""Divides an undo into transactions whose locks fit into the server's lock table. Pure.

All sessions share that table: once it is full, the application's statements fail, and so does every new login.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter

from haop.errors import Refused
from haop.restore.rows.changes import Action, Changes

# The live table with its indexes, and the undo's own tables with their types and TOAST tables.
_LOCKS_PER_TABLE = 30
_SHARE = 3  # a transaction takes a third of the lock table at most, unless foreign keys force it to take more


def split(everything: Sequence[Changes], locks: int) -> list[list[Changes]]:
    """Return the tables of each transaction, for a lock table of that size. Foreign keys hold after each of them.

    Raises:
        Refused: too many tables can only change together.
    """
    most = locks // (_LOCKS_PER_TABLE * _SHARE)
    if len(everything) <= most:
        return [[*everything]]
    parts: list[list[Changes]] = []
    for related in _related_tables(everything):
        # Within one transaction, the trial also sees which rows a skipped one takes along.
        for group in [related] if len(related) <= most else _ordered_groups(related, locks // _LOCKS_PER_TABLE):
            if parts and len(parts[-1]) + len(group) <= most:
                parts[-1] += group
            else:
                parts.append(group)
    return parts


def by_parent(everything: Sequence[Changes]) -> Mapping[int, Sequence[Changes]]:
    """Return the changes by each OID under which a foreign key may refer to their table."""
    found = defaultdict[int, list[Changes]](list)
    for changes in everything:
        for oid in changes.table.referred_as:
            found[oid].append(changes)
    return found


def _related_tables(everything: Sequence[Changes]) -> list[list[Changes]]:
    """Return the sets of tables that foreign keys or partitions connect."""
    leaders: dict[int, int] = {}

    def leader(oid: int) -> int:
        while (above := leaders.get(oid, oid)) != oid:
            leaders[oid], oid = leaders.get(above, above), above
        return oid

    for changes in everything:
        for oid in (*changes.table.referred_as, *(key.parent_oid for key in changes.table.parents)):
            leaders[leader(oid)] = leader(changes.table.oid)
    related = defaultdict[int, list[Changes]](list)
    for changes in everything:
        related[leader(changes.table.oid)].append(changes)
    return [*related.values()]


def _ordered_groups(everything: Sequence[Changes], most: int) -> list[list[Changes]]:
    """Return the tables in an order that foreign keys allow. The tables of a cycle are one group."""
    edges = {*_edges(everything)}
    groups: dict[Hashable, list[Changes]] = {changes.table.oid: [changes] for changes in everything}
    while True:
        sorter = TopologicalSorter[Hashable](dict.fromkeys(groups, ()))
        for earlier, later in edges:
            if earlier != later:
                sorter.add(later, earlier)
        try:
            return [groups[node] for node in sorter.static_order() if groups.get(node)]
        except CycleError as error:
            cycle = dict.fromkeys(error.args[1], merged := error.args[1][0])
        groups[merged] = [changes for node in cycle for changes in groups.pop(node, ())]
        edges = {(cycle.get(earlier, earlier), cycle.get(later, later)) for earlier, later in edges}
        if len(groups[merged]) > most:
            raise Refused(
                f"foreign keys tie {groups[merged][0].table} to so many changed tables or partitions that their undo "
                "would fill the server's lock table",
                hint="drop those foreign keys for the time of the undo, or raise max_locks_per_transaction",
            )


def _edges(everything: Sequence[Changes]) -> Iterator[tuple[Hashable, Hashable]]:
    """Yield what must come before what. Parents get their rows before their children, and lose them afterwards.

    The partitions of both sides meet in one node, so that the number of edges is their sum and not their product.
    """
    parents, seen = by_parent(everything), set[Hashable]()
    for child in everything:
        for key in child.table.parents:
            members = parents.get(key.parent_oid, ())
            if not members or (len(members) == 1 and members[0] is child):
                continue
            own, referred = [term.right for term in key.terms], tuple(term.left for term in key.terms)
            arrival, departure = ("arrival", key.parent_oid, referred), ("departure", key.parent_oid, referred)
            if child.may_set(own):
                yield arrival, child.table.oid
            if child.may_take_away(own) or child.has(Action.REPLACE):
                yield child.table.oid, departure
            if arrival in seen:
                continue
            seen.add(arrival)
            for parent in members:
                if parent.may_set(referred):
                    yield parent.table.oid, arrival
                if parent.may_take_away(referred) or parent.has(Action.REPLACE):
                    yield departure, parent.table.oid
