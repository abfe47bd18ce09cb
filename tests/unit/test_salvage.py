"""The summary of a salvage."""

from dataclasses import replace

from haop.core.engines.base import Salvage
from haop.model.lsn import Lsn

ALL = Salvage(
    node="db1", standby="db2", begin=Lsn(0x3000000), end=Lsn(0x3000100), reached=Lsn(0x3000100), seconds=0.125
)


def test_complete_salvage() -> None:
    assert (ALL.complete, ALL.bytes, ALL.missing_bytes) == (True, 256, 0)
    assert ALL.summary == "salvaged 256 bytes of WAL of db1, 0/3000000 to 0/3000100, in 0.12 s"


def test_salvage_with_nothing_to_copy() -> None:
    none = replace(ALL, end=Lsn(0x2FFFFF8), reached=ALL.begin)
    assert (none.complete, none.bytes, none.missing_bytes) == (True, 0, 0)
    assert none.summary == "db2 already had all WAL of db1"


def test_partial_salvage_names_the_missing_wal() -> None:
    part = replace(ALL, reached=Lsn(0x3000040), trouble="no progress in 15 s")
    assert (part.complete, part.bytes, part.missing_bytes) == (False, 64, 192)
    assert part.summary == (
        "salvaged 64 bytes of WAL of db1, 0/3000000 to 0/3000040, in 0.12 s; 192 bytes of WAL, 0/3000040 to "
        "0/3000100, are missing on db2 (they are in pg_wal of db1): no progress in 15 s"
    )


def test_salvage_with_unknown_end_of_wal() -> None:
    unread = replace(ALL, end=None, reached=ALL.begin, trouble="it is gone")
    assert (unread.complete, unread.bytes, unread.missing_bytes) == (False, 0, None)
    assert unread.summary == "WAL after 0/3000000 may be missing on db2 (it would be in pg_wal of db1): it is gone"
    without_node = replace(unread, node=None)
    assert without_node.summary == "WAL after 0/3000000 may be missing on db2: it is gone"
