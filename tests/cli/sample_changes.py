"""A commit as `haop changes` shows it."""

from datetime import UTC, datetime

from haop.backup.changes.model import Change, Kind
from haop.backup.commit import Commit
from haop.model.lsn import Lsn

NOW = datetime(2026, 1, 31, 15).astimezone()

DROP = Change(
    commit=Commit(Lsn(0x7A3F120)),
    timeline=1,
    time=NOW.replace(hour=14, minute=2, second=11).astimezone(UTC),
    kind=Kind.DROPPED,
    database="shop",
    database_oid=16384,
    table=("public", "orders"),
    oid=16390,
)
