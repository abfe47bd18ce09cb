"""The listing of a repository."""

from datetime import UTC, datetime, timedelta

from haop.model.lsn import Lsn

NOW = datetime(2026, 12, 21, 12, tzinfo=UTC)
SIZE = 2**24


def seconds(hour: int) -> int:
    return int((NOW + timedelta(hours=hour)).timestamp())


def backup(hour, timeline, parent="-", end=1):
    """The listing of a backup that began at that hour, in the WAL segment of that number."""
    name = f"{NOW + timedelta(hours=hour):%Y%m%dT%H%M%SZ}"
    info = f"{name} {parent} {timeline} {Lsn(hour * SIZE)} {Lsn(hour * SIZE + end)} 100 {seconds(hour) + 60}"
    return [f"text backups/{name}.info {info}", f"file backups/{name}/base.tar.zst 9 {seconds(hour)}"]


def segments(timeline, numbers, folder="wal", form=".zst"):
    return [f"file {folder}/{Lsn(n * SIZE).segment(timeline, SIZE)}{form} 9 {seconds(n + 1)}" for n in numbers]


FIRST, CHANGES, LAST = "20261221T130000Z", "20261221T140000Z", "20261221T180000Z"
FORK = Lsn(4 * SIZE + 100)


def listing(*more):
    """A WAL segment an hour, 0 to 9 without 5; a failover in 4; full backups at 1 and 6, an incremental at 2."""
    return [
        f"current {seconds(10)}",
        *backup(1, 1),
        *backup(2, 1, FIRST),
        *backup(6, 2),
        *segments(1, range(4)),
        *segments(1, [4], form=".partial"),
        *segments(2, [4, 6, 7, 8]),
        *segments(2, [9], form=".partial"),
        f"text wal/00000002.history 1\t{FORK}\tno recovery target specified",
        f"text points {Lsn(3 * SIZE)} {seconds(3)} early 1",
        "text points torn",
        "something else",
        *more,
    ]
