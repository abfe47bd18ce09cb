"""What the processes of a node say about its progress."""

import pytest

from haop.core.runtimes import work

KERNEL = "MemTotal:  9000000 kB\nDirty:   1048576 kB\nWriteback:  524288 kB\nWritebackTmp:  7 kB\nnr_written 5\n"


def process(pid: int, title: str, *, read: int = 0, written: int = 0, state: str = "") -> str:
    waits = f"{pid}/status:State:\tD (disk sleep)\n" if state else ""
    return f"{pid}/io:rchar: {read * 2**20}\n{pid}/io:wchar: {written * 2**20}\n{waits}{pid}/cmdline:{title} \n"


@pytest.mark.parametrize(
    ("listing", "expected"),
    [
        (
            process(7, "/pg/bin/pg_basebackup -D x", written=30) + process(8, "pg_basebackup", written=2),
            "clone: 32.0 MiB",
        ),
        (process(7, "pg_rewind -D x", read=90, written=40), "rewind: 90.0 MiB"),
        (process(7, "/pg/bin/postgres --single -D x", read=5), "crash recovery: 5.0 MiB"),
        (process(7, "postgres: db2: startup recovering 00000002000000010000004F"), "recovery: WAL segment 10000004F"),
        (process(7, "postgres: db2: checkpointer", written=3), "checkpoints: 3.0 MiB written"),
        (process(7, "sync -f /data", state="D"), "flush: the machine has 1.5 GiB to write"),
        (process(7, "postgres: db2: startup waiting for 00000002000000010000004F", read=900), ""),
        (process(1, "postgres -D x", read=900, written=900) + process(9, "postgres: db2: logger", written=9), ""),
        (process(7, "postgres: db2: shop shop 10.0.0.1(5) COPY", written=900, state="D"), ""),
        (process(7, "psql -c SELECT"), ""),
    ],
)
def test_work_of_processes(listing: str, expected: str) -> None:
    found = work.of_processes("db2", work.parse(listing + KERNEL), KERNEL)
    assert "; ".join(map(str, found)).replace(" of db2", "") == expected


def test_rewind_does_not_have_to_overtake_its_dry_run() -> None:
    titles = ("pg_rewind -D x --dry-run", "pg_rewind -D x")
    ((dry,), (real,)) = (work.of_processes("db2", work.parse(process(7, each, read=9)), KERNEL) for each in titles)
    assert dry.part != real.part
