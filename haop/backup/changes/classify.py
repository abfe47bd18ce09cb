"""Names the changes of WAL that was read, and selects those of a query.

`definitions.py` does that for drops, truncations and columns, and `rows.py` for rows. Both get the names from
`subjects.py`.
"""

import heapq
from collections.abc import Iterator
from dataclasses import replace
from itertools import chain

from haop.backup.changes import definitions, row_counts
from haop.backup.changes.model import Addition, Change, Query
from haop.backup.changes.reading import Reading
from haop.backup.changes.rows import RowChanges
from haop.backup.changes.subjects import Locate, Subjects
from haop.backup.changes.tables import UNKNOWN
from haop.model.lsn import Lsn


class Classifier:
    """Turns the transactions that were read from the WAL into named changes."""

    def __init__(self, reading: Reading, query: Query, locate: Locate) -> None:
        self._reading, self._locate = reading, locate
        self._subjects = Subjects(reading, query)

    def changes(self) -> Iterator[Change]:
        """Yield the changes of definitions and rows that the query asks for, in commit order."""
        defined = self._definitions()
        self._reading.rows.seek(0)
        rows = RowChanges(self._subjects, self._locate, defined).of(row_counts.parse(self._reading.rows))
        for change in heapq.merge(chain.from_iterable(defined.values()), rows, key=_position):
            yield replace(change, is_repair=True) if _position(change) in self._subjects.repairs else change

    def additions(self) -> Iterator[Addition]:
        """Yield the commits that have created or renamed a table or an index, except in haop's own database."""
        for effects in self._reading.additions:
            location = self._locate(Lsn(effects.position), effects.time)
            if location and self._subjects.subject(effects.database, UNKNOWN, effects.position):
                yield Addition(location.commit, effects.time, location.undone, effects.has_rename)

    def _definitions(self) -> dict[int, list[Change]]:
        """Return the changes of definitions, by the position of their commit."""
        found: dict[int, list[Change]] = {}
        for effects in self._reading.transactions:
            if location := self._locate(Lsn(effects.position), effects.time):
                for change in definitions.changes(self._subjects, effects, location):
                    found.setdefault(effects.position, []).append(change)
        return found


def _position(change: Change) -> int:
    return change.commit.lsn.position
