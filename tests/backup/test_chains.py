"""Restores from incremental backups, also of a minor version whose incremental backups have stale visibility maps."""

import subprocess
from functools import partial

import pytest

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.core.cluster import Cluster, sessions
from haop.core.project import load
from haop.errors import HaopError
from haop.restore.standby import seed_standby
from haop.system.waiting import wait_until
from tests import support
from tests.backup.by_readme import rows_by_readme
from tests.backup.support import (
    await_archived,
    cleaned_up,
    repository,
    restored_rows,
    rows,
    switch_wal,
    take_backup,
    with_repository,
    write,
)
from tests.conftest import require_bindir
from tests.support import Quiet
from tests.tiers.versions import NEWEST, STALE_MAPS_BINDIR

_INDEX_ONLY = "SET enable_seqscan = off; SET enable_bitmapscan = off"
_SEQUENTIAL = "SET enable_indexscan = off; SET enable_bitmapscan = off"
_COUNT = "SELECT count(*) FROM public.ledger WHERE id > 0"
_MAP = "SELECT pg_relation_size('public.ledger', 'vm') > 0"


def query(cluster, statement):
    return support.sql(cluster, support.primary_of(cluster), statement, database="shop")


def counts(cluster):
    """The number of rows by an index-only scan, and by a sequential one. Other index scans would hide a stale map."""
    with sessions.on_primary(cluster, "shop") as link:
        link.execute(_INDEX_ONLY)
        assert "Index Only Scan" in str(link.execute(f"EXPLAIN {_COUNT}").fetchall())
        ((by_index,),) = link.execute(_COUNT)
        link.execute(f"RESET enable_seqscan; {_SEQUENTIAL}")
        ((sequential,),) = link.execute(_COUNT)
    return by_index, sequential


def is_all_visible(cluster):
    query(cluster, "VACUUM (FREEZE, ANALYZE) public.ledger")
    return query(cluster, "SELECT relallvisible = relpages FROM pg_class WHERE oid = 'public.ledger'::regclass")[0][0]


def chain_with_deleted_rows(cluster):
    """Take a full and an incremental backup, between which 10 of 5,000 rows of a vacuumed table are deleted."""
    query(cluster, "DROP TABLE IF EXISTS public.ledger")
    query(cluster, "CREATE TABLE public.ledger (id int PRIMARY KEY) WITH (autovacuum_enabled = off)")
    query(cluster, "INSERT INTO public.ledger SELECT generate_series(1, 5000)")
    wait_until(partial(is_all_visible, cluster), deadline=60, pause=0.5, waiting_for="the standby's feedback")
    query(cluster, "CHECKPOINT")
    full = take_backup(cluster, full=True)
    query(cluster, "DELETE FROM public.ledger WHERE id % 500 = 0")
    changes = backup.take(cluster, Quiet(), full=False)
    assert changes.parent == full
    switch_wal(cluster)
    await_archived(cluster)
    return full, changes.id


def running(postgres, bindir, **parameters):
    with support.folder() as folder:
        made = support.make_project(folder / "shop", postgres=postgres, bindir=bindir, parameters=parameters)
        more = "times = []\naccept_same_disk = true"
        with support.running(with_repository(made, folder / "backups", more)) as cluster:
            yield cluster


@pytest.fixture(scope="module")
def faulty():
    if not STALE_MAPS_BINDIR.is_dir():
        pytest.skip("PostgreSQL 17.10 is not on this machine (.ci/more-postgres installs it)")
    assert " 17.10" in subprocess.check_output((STALE_MAPS_BINDIR / "postgres", "--version"), text=True)
    yield from running(17, STALE_MAPS_BINDIR, full_page_writes="on")


@pytest.fixture(scope="module")
def mended():
    yield from running(NEWEST, require_bindir(NEWEST), full_page_writes="off")


def test_recipe_without_haop_revives_no_deleted_row(faulty, folder):
    ids = chain_with_deleted_rows(faulty)
    by_index = f"{_INDEX_ONLY}; SELECT id FROM public.ledger WHERE id > 0"
    assert rows_by_readme(faulty, repository(faulty), ids, folder, by_index) == rows(faulty)


def test_copy_and_restore_revive_no_deleted_row_and_get_new_maps(faulty, haop):
    chain_with_deleted_rows(faulty)
    root, place = str(faulty.project.root), faulty.project.root.with_name("copy")
    recovery = Recovery.plan_for_running(faulty, Target(), Quiet())
    assert recovery.audit("shop", f"{_INDEX_ONLY}; {_COUNT}", lambda _: None).lines == ("4990",)

    haop("-C", root, "copy", str(place), f"--first-port={support.free_ports(2)}")
    assert haop("-C", root, "restore", "--latest", "--yes").code == 0
    with cleaned_up(place) as copy:
        for cluster in (copy, Cluster.of(load(faulty.project.root))):
            assert counts(cluster) == (4990, 4990)
            wait_until(lambda: query(cluster, _MAP) == [(True,)], deadline=60, waiting_for="the vacuum")  # noqa: B023
    assert backup.take(faulty, Quiet(), full=False).parent is None, "the first backup after a restore is full"
    assert backup.take(faulty, Quiet(), full=False).parent is not None


def test_maps_stay_only_if_one_run_of_a_mended_server_has_written_the_chain(mended):
    def keeps_maps():
        catalog = "SELECT pg_relation_size('pg_description', 'vm') > 0"
        found = Recovery.plan_for_running(mended, Target(), Quiet()).audit(
            "shop", f"{_INDEX_ONLY}; {_COUNT}; {catalog}", lambda _: None
        )
        assert int(found.lines[0]) == len(rows(mended))
        return found.lines[1] == "t"

    chain_with_deleted_rows(mended)
    assert keeps_maps()
    mended.runtime.stop("db1")  # another minor version may run meanwhile
    mended.runtime.start(mended.services()["db1"])
    wait_until(lambda: mended.engine.observe().primary, deadline=60, waiting_for="the primary")
    await_archived(mended)
    wait_until(partial(is_all_visible, mended), deadline=60, pause=0.5, waiting_for="the standby's feedback")
    assert backup.take(mended, Quiet(), full=False).parent
    query(mended, "CHECKPOINT")
    query(mended, "DELETE FROM public.ledger WHERE id % 499 = 0")  # its WAL needs a page of the map
    assert not keeps_maps()
    (warning,) = seed_standby(mended, "db2", Quiet())
    assert "its visibility maps may be stale" in warning
    assert "copied the primary" not in warning, "the full backup serves"


def test_chain_that_cannot_be_combined_gives_way_to_an_older_backup(mended):
    other = take_backup(mended, full=True)
    full, changes = chain_with_deleted_rows(mended)
    info = repository(mended) / f"backups/{changes}.info"
    info.write_text(info.read_text().replace(full, other))  # both are intact, and pg_combinebackup refuses the pair
    write(mended, 6000, 6000)

    assert restored_rows(mended, Target()) == rows(mended)
    with pytest.raises(HaopError):
        BackupService.of(mended).run("try")
    assert "cannot be combined" in backup.health(mended).test_error
    assert backup.take(mended, Quiet(), full=False).parent is None
