"""`haop backup changes` does not list haop's own work, also if its tables exist only for seconds."""

import json
import time
from datetime import UTC, datetime

import pytest

from haop.backup.changes import names
from haop.backup.changes.listing import find
from haop.backup.changes.model import Kind, Query
from tests import support
from tests.backup.support import archived, repository, take_backup, write
from tests.conftest import MAJORS, require
from tests.restore.rows.support import SKIP, Database, Prepared
from tests.support import Quiet
from tests.tiers.versions import NEWEST


@pytest.fixture(scope="module", params=MAJORS, ids="pg{}".format)
def shared(runtime, request):
    with archived(
        runtime, postgres=require(request.param, runtime), more="times = []\naccept_same_disk = true"
    ) as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        yield cluster


def query(cluster, statement):
    support.sql(cluster, support.primary_of(cluster), statement, database="shop")


def postpone_periodic_names(cluster):
    state = repository(cluster) / "names/state"
    state.write_text(f"{state.read_text().rpartition(' ')[0]} {time.time() + 600:.0f}\n")


@pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")
@pytest.mark.parametrize(
    "commands",
    [
        ["drill failover --yes"],
        ["drill restore --yes"],
        ["check", "switchover --yes", "up --yes", "backup verify", "restore-point mark"],
    ],
    ids=lambda commands: commands[0],
)
def test_only_the_table_of_the_user_is_listed(shared, haop, commands):
    since = datetime.now(UTC)
    query(shared, "CREATE SCHEMA haop_drills; CREATE TABLE haop_drills.writes (id int)")
    names.record(shared)
    postpone_periodic_names(shared)
    for command in commands:
        done = haop("-C", str(shared.project.root), *command.split())
        assert done.code == 0, done
    query(shared, "DROP SCHEMA haop_drills CASCADE")
    with find(shared, Query(since=since), Quiet()) as listing:
        assert [(each.kind, each.table) for each in listing.changes] == [(Kind.DROPPED, ("haop_drills", "writes"))]


def listed(shop, since, *options):
    printed = shop.haop("backup", "changes", "--json", f"--since={since.isoformat()}", *options)
    return json.loads(printed[printed.index("{") :])["changes"]


def summary(changes):
    return [(each["kind"], each["table"], each["repair"]) for each in changes]


def test_an_undo_is_labelled_and_its_scratch_tables_are_not_listed(shared):
    shop = Database(shared, "shop", "shop")
    shop.write("CREATE TABLE prices (id int PRIMARY KEY, price int); CREATE TABLE audit (line text)")
    shop.write("INSERT INTO prices SELECT n, n FROM generate_series(1, 1200) AS n")
    names.record(shared)
    since = datetime.now(UTC)
    mistake = shop.commit("UPDATE prices SET price = 0")
    shop.write("UPDATE prices SET price = 7 WHERE id = 1")
    prepared = shop.prepare(mistake)
    postpone_periodic_names(shared)
    assert "which is final" in prepared.run(code=1)
    prepared.run(code=1)
    skipping = prepared.run(*SKIP)
    later = shop.commit("UPDATE prices SET price = -1 WHERE id > 100")
    again = prepared.run(code=3)
    shop.sql(f"DROP SCHEMA {prepared.schema} CASCADE")

    assert "only copy of the skipped rows" in skipping
    assert "skipped, and are still not undone: 1" in again
    assert f"from: {prepared.schema}.prices_conflicts" in again
    changes = listed(shop, since)
    assert summary(changes) == [("updated", "prices", is_repair) for is_repair in (False, True, False)]
    assert listed(shop, since, "--table", "audit") == []
    repair = changes[1]["commit"]
    assert f"{repair} is haop's own undo" in shop.refusal(f"{repair}..{later}")
    assert f"{repair} is haop's own undo" in shop.haop("undo", "--sql-only", repair, "--dry-run")


def test_a_refused_undo_and_a_move_back_leave_no_mistake(shared):
    shop = Database(shared, "shop", "shop")
    shop.write("CREATE TABLE notes (id int PRIMARY KEY, old int); INSERT INTO notes VALUES (1)")
    mistake = shop.commit("DELETE FROM notes")
    shop.write("ALTER TABLE notes DROP id, ADD new int PRIMARY KEY")
    shop.write("CREATE TABLE tags (id serial PRIMARY KEY); CREATE TABLE links (tag int REFERENCES tags)")
    names.record(shared)
    drop = shop.commit("DROP TABLE tags CASCADE")
    since = datetime.now(UTC)
    postpone_periodic_names(shared)
    assert "did not have the column new of today's key" in shop.refusal(mistake)
    Prepared(shop, shop.haop("restore", "table", "--sql-only", "tags", "--before", drop)).run()
    assert listed(shop, since) == []


def test_a_migration_with_a_scratch_schema_is_no_repair(shared):
    shop = Database(shared, "shop", "shop")
    shop.write("CREATE TABLE stock AS SELECT generate_series(1, 1200) AS id")
    since = datetime.now(UTC)
    shop.write("""
        CREATE SCHEMA work; CREATE MATERIALIZED VIEW work.ids AS TABLE stock;
        DELETE FROM stock WHERE id IN (TABLE work.ids); DROP SCHEMA work CASCADE""")
    assert summary(listed(shop, since)) == [("deleted", "stock", False)]
