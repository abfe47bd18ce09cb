"""No restore fills the disk of production, also if its recovered copy lies on another disk."""

import os
import re
import shutil

import pytest

from tests import disks
from tests.steps.protect.stack import DATA, plain

MEGABYTE = 2**20
SMALL_WAL = ["postgres", "-cmax_wal_size=32MB", "-cmin_wal_size=32MB"]
SCRATCH = "SELECT count(*) FROM pg_namespace WHERE nspname ~ '^restored'"


@pytest.mark.timeout(600)
def test_restore_that_would_fill_the_disk_of_the_database_is_refused(folder):
    if reason := disks.skip_reason():
        pytest.skip(reason)
    disk = folder / "disk"
    with disks.small_folder(disk), plain(volumes=[f"{disk}/data:{DATA}"], command=SMALL_WAL) as shop:
        shop.sql(
            "CREATE TABLE pages (id int PRIMARY KEY, body text) WITH (autovacuum_enabled = off)",
            "INSERT INTO pages SELECT id, repeat('x', 1000) FROM generate_series(1, 30000) AS id",
        )
        shop.protect()
        shop.sql("DELETE FROM pages WHERE id > 100", "CHECKPOINT")
        (commit,) = re.findall(r"(?m)^ *(\S+) .* deleted", shop.haop("backup", "changes"))
        # One copy of the table would fit, but neither two nor one with its WAL.
        with (disk / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk).free - 70 * MEGABYTE)

        for command in (
            ("undo", commit, "--dry-run"),
            ("undo", commit),
            ("restore", "table", "pages", "--before", commit),
            ("restore", "cluster", "--before", commit),
        ):
            assert "the database's disk would fill" in shop.haop(*command, "--yes", code=2), command
            assert shop.sql(SCRATCH, "SELECT count(*) FROM pages").split() == ["0", "100"]

        (disk / "filler").unlink()
        shop.haop("undo", commit, "--yes")
        assert shop.sql("SELECT count(*) FROM pages") == "30000"
