"""Picks the likely mistakes from any number of changes, in constant memory. Pure."""

import heapq
from collections import defaultdict, deque
from collections.abc import Iterable

from haop.backup.changes.model import FEW_ROWS, Change

_OF_EACH_SORT = 3


def is_small(change: Change) -> bool:
    """Return whether a change affects so few rows that it looks like the ordinary work of an application."""
    return change.rows is not None and change.rows < FEW_ROWS


def shortlist(changes: Iterable[Change]) -> tuple[list[Change], int]:
    """Return the largest changes and the last of each sort, the oldest first; and the number of all changes.

    The application goes on after a mistake, so the last changes alone would soon be its single rows.
    """
    last: dict[object, deque[tuple[int, Change]]] = defaultdict(lambda: deque(maxlen=_OF_EACH_SORT))
    largest: list[tuple[bool, int, int, Change]] = []
    number = 0
    for number, change in enumerate(changes, 1):
        has_name = change.table is not None
        last[change.kind, is_small(change), has_name].append((number, change))
        if change.rows:
            heapq.heappush(largest, (has_name, change.rows, number, change))
            if len(largest) > _OF_EACH_SORT:
                heapq.heappop(largest)
    kept = {position: change for _, _, position, change in largest}
    for sort in last.values():
        kept.update(sort)
    return [kept[position] for position in sorted(kept)], number
