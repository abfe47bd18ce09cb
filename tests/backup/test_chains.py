"""Restores of the incremental backups that 0.6.0 took, with versions of PostgreSQL that leave wrong rows in them."""

import json
import re
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

import pytest

from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService
from haop.core.cluster import Cluster, sessions
from haop.core.project import load
from haop.restore.standby import seed_standby
from haop.system.waiting import wait_until
from tests import support
from tests.backup.by_readme import rows_by_readme
from tests.backup.support import await_archived, cleaned_up, record_of, repository, switch_wal
from tests.conftest import require_bindir
from tests.releases.versions import CURRENT, LAST, append, project_of, released
from tests.support import Quiet
from tests.tiers.versions import STALE_MAPS_BINDIR

QUEUES = [f"public.q{number}" for number in range(1, 13)]
_INDEX_ONLY = "SET enable_seqscan = off; SET enable_bitmapscan = off"
_IDS = "SELECT id FROM public.ledger WHERE id > 0"


@dataclass
class Chain:
    cluster: Cluster
    full: str
    incremental: str
    contents: dict  # as the server had them at the incremental backup
    between: str  # a WAL segment that neither backup needs

    def run(self, *arguments, code=0):
        return CURRENT.run(self.cluster.project.root, *arguments, code=code)

    @contextmanager
    def without_wal(self):
        home = repository(self.cluster)
        (segment,) = wait_until(
            lambda: [*home.glob(f"wal/{self.between}.*z*")], deadline=90, waiting_for="the compression"
        )
        aside = segment.rename(home.parent / segment.name)
        try:
            yield
        finally:
            aside.rename(segment)

    @contextmanager
    def copied(self, name, code):
        place = self.cluster.project.root.with_name(name)
        port = f"--first-port={support.free_ports(2)}"
        done = self.run("copy", str(place), port, "--to-name", self.incremental, "--json", code=None)
        with cleaned_up(place) as copy:
            assert done.code == code, done
            yield copy, json.loads(done.out)["outcome"]


def query(cluster, statement):
    return support.sql(cluster, support.primary_of(cluster), statement, database="shop")


def contents(cluster):
    with sessions.on_primary(cluster, "shop") as link:
        link.execute("SET enable_indexscan = off; SET enable_bitmapscan = off")
        return {table: link.execute(f"SELECT count(*), sum(id) FROM {table}").fetchall() for table in QUEUES}


def is_all_visible(cluster, table):
    query(cluster, f"VACUUM (FREEZE, ANALYZE) {table}")
    return query(cluster, f"SELECT relallvisible = relpages FROM pg_class WHERE oid = '{table}'::regclass")[0][0]


def vacuum(cluster, table):
    wait_until(partial(is_all_visible, cluster, table), deadline=60, pause=0.2, waiting_for="the standby's feedback")
    query(cluster, "CHECKPOINT")


@contextmanager
def stored_chain(postgres):
    """Between the two backups, each queue shrinks and grows again, and a vacuumed table loses ten rows."""
    with released(LAST) as old, project_of(old, "local", postgres) as project:
        append(project / "haop.toml", "accept_same_disk = true")
        old.run(project, "up", "--yes", code=None)
        old.run(project, "backup")
        cluster = Cluster.of(load(project))
        fill = "INSERT INTO {} SELECT id, md5(id::text) FROM generate_series({}, {}) AS id"
        for table in ("public.ledger", *QUEUES):
            query(cluster, f"CREATE TABLE {table} (id int PRIMARY KEY, note text) WITH (autovacuum_enabled = off)")
            query(cluster, fill.format(table, 1, 8000))
        vacuum(cluster, "public.ledger")
        full = old.run(project, "backup", "--full").out.split()[1].rstrip(":")
        switch_wal(cluster)
        query(cluster, "DELETE FROM public.ledger WHERE id % 800 = 0")
        between = switch_wal(cluster)
        for table in QUEUES:
            query(cluster, f"DELETE FROM {table} WHERE id > 6000")
        for table in QUEUES:
            vacuum(cluster, table)
            query(cluster, fill.format(table, 30001, 32000))
            query(cluster, f"VACUUM {table}")
            query(cluster, "CHECKPOINT")
        taken = old.run(project, "backup").out
        assert f"changes since {full}" in taken
        await_archived(cluster)
        yield Chain(cluster, full, taken.split()[1].rstrip(":"), contents(cluster), between)


@pytest.fixture(scope="module", params=["18.6", "17.10"])
def chain(request):
    """A stored chain after `haop up` with this release."""
    major = int(request.param.partition(".")[0])
    if major == 17 and not STALE_MAPS_BINDIR.is_dir():
        pytest.skip("PostgreSQL 17.10 is not on this machine (.ci/more-postgres installs it)")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HAOP_PG_BINDIR", str(STALE_MAPS_BINDIR if major == 17 else require_bindir(major)))
        with stored_chain(major) as stored:
            assert query(stored.cluster, "SHOW server_version")[0][0].split()[0] == request.param
            stored.run("up", "--yes")
            stored.cluster = Cluster.of(load(stored.cluster.project.root))
            yield stored


def test_restore_before_the_first_up_starts_from_the_full_backup():
    require_bindir(18)
    with stored_chain(18) as stored:
        done = stored.run("restore", "cluster", "--latest", "--yes")
        assert contents(Cluster.of(load(stored.cluster.project.root))) == stored.contents
        assert f"from backup {stored.full}" in done.out


def test_up_takes_one_full_backup_after_the_chain(chain):
    chain.run("up", "--yes")
    parents = [backup.parent for backup in BackupService.of(chain.cluster).read().backups]
    assert parents == [None, None, chain.full, None]
    assert query(chain.cluster, "SHOW summarize_wal") == [("off",)]


def test_restore_replays_the_wal_from_the_full_backup(chain):
    with chain.copied("replayed", code=0) as (copy, outcome):
        assert contents(copy) == chain.contents
        assert f"from backup {chain.full}" in str(outcome["restored"])


def test_chain_without_its_wal_is_combined_and_names_its_wrong_tables(chain):
    with chain.without_wal(), chain.copied("combined", code=3) as (copy, outcome):
        wrong = {table for table, content in contents(copy).items() if content != chain.contents[table]}
        assert wrong, "PostgreSQL's fault did not show"
        (missing,) = outcome["missing"]
        named, more = re.findall(r"(\S+) in shop", missing["message"]), re.findall(r"(\d+) more", missing["message"])
        assert ({*named} <= wrong, len(named) + sum(map(int, more))) == (True, len(wrong))
        assert "is incremental" in outcome["unknown"][0]["message"]
        assert query(copy, "SELECT FROM pg_extension WHERE extname = 'amcheck'") == []
        with sessions.on_primary(copy, "shop") as link:
            link.execute(_INDEX_ONLY)
            assert "Index Only Scan" in str(link.execute(f"EXPLAIN {_IDS}").fetchall())
            assert len(link.execute(_IDS).fetchall()) == 7990
        has_map = "SELECT pg_relation_size('public.ledger', 'vm') > 0"
        wait_until(lambda: query(copy, has_map) == [(True,)], deadline=60, waiting_for="the vacuum")


def test_recipe_without_haop_revives_no_deleted_row(chain, folder):
    ids, by_index = [chain.full, chain.incremental], f"{_INDEX_ONLY}; {_IDS}"
    live = {number for (number,) in query(chain.cluster, _IDS)}
    assert rows_by_readme(chain.cluster, repository(chain.cluster), ids, folder, by_index) == live


@contextmanager
def only_the_chain(chain):
    """Hide the later backups, and the WAL between the two of the chain."""
    backups = BackupService.of(chain.cluster).read().backups
    marks = [repository(chain.cluster) / f"backups/{backup.id}.unusable" for backup in backups[3:]]
    for mark in marks:
        mark.touch()
    try:
        with chain.without_wal():
            yield
    finally:
        for mark in marks:
            mark.unlink()


def test_no_rows_and_no_standby_come_from_a_chain_without_a_word(chain):
    commit = str(record_of(chain.cluster, "DELETE FROM public.ledger WHERE id = 1").lsn)
    commands = (
        ("restore", "table", "ledger", "--before", commit),
        ("restore", "rows", "ledger", "--where", "id = 1", "--before", commit, "--sql-only"),
        ("undo", commit),
    )
    with only_the_chain(chain):
        for command in commands:
            done = chain.run(*command, "--yes", code=3)
            assert "is incremental" in done.err
            assert "differ from their indexes" in done.err
        (warning,) = seed_standby(chain.cluster, "db2", Quiet())
    assert "copied the primary, not a backup" in warning


def test_chain_that_cannot_be_combined_leaves_what_its_full_backup_reaches(chain):
    first = BackupService.of(chain.cluster).read().backups[0].id
    info = repository(chain.cluster) / f"backups/{chain.incremental}.info"
    text = info.read_text()
    with only_the_chain(chain):
        info.write_text(text.replace(chain.full, first))  # Both are intact, and pg_combinebackup refuses the pair.
        try:
            recovery = Recovery.plan_for_running(chain.cluster, Target(), Quiet(), accept_loss=True)
            assert recovery.audit("shop", "SELECT count(*) FROM public.ledger", lambda _: None).lines == ("8000",)
        finally:
            info.write_text(text)
    assert recovery.choice.backup.id == chain.full
    assert "cannot be combined" in " ".join(recovery.remarks)
