"""A command and the guard may collect the discarded WAL of a node at the same time."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from haop.core.engines import discarded_wal
from haop.system.programs import run
from tests import support

_SEGMENTS = 4


def test_concurrent_collection_of_discarded_wal_is_complete(folder: Path) -> None:
    cluster = support.make_project(folder / "shop")
    discarded = cluster.project.dot_haop / "local" / "db1" / "data.discarded"
    store = support.streaming(cluster).data
    for round_ in range(10):
        name = f"1-0_3041650-0_304A070-20261127T2046{round_:02d}Z"
        (discarded / name).mkdir(parents=True)
        for number in range(_SEGMENTS):
            (discarded / name / f"00000001000000000000000{number}").write_bytes(bytes([number]) * 2**20)
        (interrupted := cluster.project.dot_haop / "salvage" / ".making-db1" / name).mkdir(parents=True)
        (interrupted / "00000001000000000000000F").write_bytes(b"of a copy that was killed")
        owner = support.local(cluster).run_as
        run(("chown", "-R", f"{owner.uid}:{owner.gid}", str(cluster.project.dot_haop / "local")))
        with ThreadPoolExecutor(max_workers=3) as pool:
            summaries = list(pool.map(lambda _: discarded_wal.collect(cluster.project, store), range(3)))
        assert not any("stays beside" in each for each in summaries), summaries
        assert sum(name in each for each in summaries) == 1, "one of them says so"
        kept = cluster.project.dot_haop / "salvage" / f"db1-{name}"
        segments = sorted(kept.glob("0*"))
        assert [file.read_bytes() for file in segments] == [bytes([number]) * 2**20 for number in range(_SEGMENTS)]
        assert not (discarded / name).exists()
