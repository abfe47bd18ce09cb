"""Size of the repository: files are compressed, and a kept backup retains only its own WAL."""

import json
import subprocess

import pytest

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.service import BackupService
from haop.errors import Refused
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import (
    archived,
    await_compressed,
    decompressed,
    repository,
    restored_rows,
    rows,
    switch_wal,
    take_backup,
    time_between_commits,
    write,
)


@pytest.fixture(scope="module")
def shared(runtime):
    with archived(runtime, more='times = []\nkeep = "0s"\nminimum = 1') as cluster:
        write(cluster, 1, 10)
        yield cluster


def test_backups_and_wal_segments_are_compressed_with_zstd(shared):
    fill = "CREATE TABLE bulk AS SELECT n, md5(n::text) FROM generate_series(1, 300000) AS n"
    support.sql(shared, support.primary_of(shared), fill, database="shop")
    take_backup(shared)
    write(shared, 11, 11)
    last = switch_wal(shared)
    write(shared, 12, 12)
    home = repository(shared)
    wait_until(
        lambda: not any(home.glob("wal/" + "?" * 24)), deadline=60, waiting_for="all finished segments to be compressed"
    )
    assert await_compressed(shared, last).suffix == ".zst"
    files = [path for path in (*home.glob("wal/*"), *home.glob("backups/*/*")) if path.suffix != ".partial"]
    whole = subprocess.run(
        ("zstd", "-3"), input=b"".join(map(decompressed, files)), capture_output=True, check=True
    ).stdout
    assert sum(path.stat().st_size for path in files) <= 1.5 * len(whole)
    assert restored_rows(shared, Target()) == rows(shared)


def test_a_kept_backup_keeps_only_its_own_wal(shared, haop):
    service, first = BackupService.of(shared), max(rows(shared))
    kept, expected = take_backup(shared), rows(shared)
    service.run("keep", kept)
    later = []
    for row in range(first + 1, first + 4):
        write(shared, row, row)
        between = time_between_commits()
        later.append(switch_wal(shared))
    # A standby's backup starts at its last restartpoint.
    for node in (support.primary_of(shared), support.standby_of(shared)):
        support.sql(shared, node, "CHECKPOINT")
    take_backup(shared)
    (repository(shared) / "segment_size").write_text("1677")  # truncated; pruning must not trust it
    backup.prune([service], lambda _: None)
    assert [name for name in later[1:] if any(repository(shared).glob(f"wal/{name}*"))] == []

    where = ("-C", str(shared.project.root))
    listed = {each["id"]: each for each in json.loads(haop(*where, "backup", "list", "--json").out)["backups"]}
    assert (listed[kept]["kept"], listed[kept]["drilled"]) == (True, False)
    assert listed[kept]["later_wal"] is False
    assert f"without the WAL after it: --to-name {kept}" in haop(*where, "backup", "list").out
    assert haop(*where, "backup", "verify").code == 0
    assert restored_rows(shared, Target(name=kept)) == expected
    assert restored_rows(shared, Target()) == rows(shared)
    with pytest.raises(Refused, match="is missing"):
        restored_rows(shared, Target(time=between))
