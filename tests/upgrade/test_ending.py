"""Upgrades, returns and restores end with a working application, whatever has changed or failed meanwhile."""

import json
import re
from contextlib import contextmanager
from pathlib import Path

import pytest

from haop.upgrade import major, record, rehearsal
from haop.upgrade.conversion import Target
from tests import support
from tests.guard.conftest import await_healthy, await_primary, await_watching
from tests.hints import follow_hints
from tests.logical.support import LOGICAL, eventually
from tests.pooler.support import pooler_table
from tests.upgrade.support import current, haop, old_cluster, programs, sql, to, upgrade


@pytest.fixture(scope="module")
def shared(runtime):
    with support.folder() as folder:
        (repository := folder / "backups").mkdir()
        backup = f'[backup]\nrepository = "{repository}"\naccept_same_disk = true\ntimes = []\ntest_every = "0s"\n'
        tables = pooler_table(runtime) + backup
        with old_cluster(runtime, 16, guard=True, endpoint=True, parameters=LOGICAL, tables=tables) as cluster:
            haop(cluster, "backup")
            yield cluster


@pytest.fixture
def shop(shared):
    yield shared
    if record.read(shared.project):
        upgrade(shared, "--back")
        upgrade(shared, "--finish")
    await_healthy(current(shared))


def findings(cluster, code):
    return {each["code"]: each for each in json.loads(haop(cluster, "status", "--json", code=code).stdout)["findings"]}


def append(path, text):
    path.write_text(f"{path.read_text()}\n{text}\n")


@contextmanager
def unmounted(cluster):
    repository = cluster.project.spec.sidecars["backup"].repository
    folder = Path(repository)
    folder.rename(away := folder.with_name("away"))
    folder.mkdir(mode=0o755)
    try:
        yield
    finally:
        folder.rmdir()
        away.rename(folder)


def test_return_has_the_passwords_roles_and_sidecars_of_today(shop, runtime):
    upgrade(shop, *to(runtime, 17))
    assert "restart-needed" not in haop(shop, "up", "--json").stdout
    env = shop.project.root / ".env"
    env.write_text(re.sub(r"(?m)^(\w+_PASSWORD)=.*", r"\1=new-\1", env.read_text()))
    append(env, "ROLE_WIKI_PASSWORD=of-the-wiki")
    append(shop.project.root / "haop.toml", '[[databases]]\nname = "wiki"\nowner = "wiki"')
    haop(shop, "up", "--yes")
    env.write_text(env.read_text().replace("=new-POSTGRES", "=not-applied-POSTGRES"))

    assert upgrade(shop, "--back")["warnings"] == []
    assert sql(shop, "SELECT current_setting('server_version_num')::int / 10000", "wiki") == [(16,)]
    assert findings(shop, 0).keys() <= {"backup-disk", "guard-not-installed", "upgrade-data-kept", "disk-filling"}


def test_missing_backup_disk_is_refused_first_and_later_blocks_nothing(shop, runtime):
    with unmounted(shop):
        assert "mount its disk" in haop(shop, "upgrade", *to(runtime, 17), "--yes", code=2).stderr
    plan = rehearsal.rehearse(current(shop), Target(programs(runtime, 17)), support.Quiet())
    with unmounted(shop):
        assert not major.upgrade(plan.conversion, support.Quiet(), update_extensions=True).assessment.refused_writes
        await_watching(new := current(shop))
        assert len(new.engine.observe().standbys) == 1
        haop(shop, "up", code=3)
        assert "mount its disk" in findings(shop, 3)["step-failed"]["hint"]
    assert follow_hints(shop.project.root) == ["up"]


def test_names_that_are_not_utf8_stop_nothing(shop, runtime):
    sql(shop, "CREATE DATABASE legacy TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'")
    create = "format('CREATE TABLE %I AS SELECT 1 AS n', convert_from('\\x61f16f', 'SQL_ASCII'))"
    sql(shop, f"DO $$ BEGIN EXECUTE {create}; END $$", "legacy")
    for options in ((), ("--by-dump",)):
        assert upgrade(shop, *to(runtime, 17), *options)["warnings"] == []
        assert sql(shop, "SELECT count(*) FROM pg_stats WHERE schemaname = 'public'", "legacy") == [(1,)]
        haop(shop, "status")
        upgrade(shop, "--back")
        upgrade(shop, "--finish")
    sql(shop, "DROP DATABASE legacy")


@pytest.mark.parametrize("command", ["upgrade", "restore"])
def test_subscription_of_older_data_is_disabled_and_named(shop, runtime, command):
    """Its publisher need not answer."""
    subscription = "CREATE SUBSCRIPTION feed CONNECTION 'host=127.0.0.1 port=1' PUBLICATION all_rows"
    sql(shop, f"{subscription} WITH (connect = false)")
    sql(shop, "ALTER SUBSCRIPTION feed ENABLE")
    if command == "upgrade":
        upgrade(shop, *to(runtime, 17))
        assert "the subscription feed is disabled" in upgrade(shop, "--back")["warnings"][0]
    else:
        haop(shop, "restore-point", "earlier")
        assert "subscription feed" in haop(shop, "restore", "--to-name", "earlier", "--yes", code=3).stdout
    assert sql(shop, "SELECT subenabled FROM pg_subscription") == [(False,)]
    haop(shop, "up", code=3)
    assert "subscription-disabled" in findings(shop, 3)
    assert "feed" in haop(shop, "acknowledge").stdout
    haop(shop, "status")
    sql(shop, "ALTER SUBSCRIPTION feed SET (slot_name = NONE)")
    sql(shop, "DROP SUBSCRIPTION feed")


def test_upgrade_goes_on_from_the_primary_after_a_failover_during_the_rehearsal(shop, runtime):
    await_watching(old := current(shop))
    plan = rehearsal.rehearse(old, Target(programs(runtime, 17)), support.Quiet())
    old.runtime.kill(plan.conversion.node)
    primary = await_primary(old, but=plan.conversion.node)
    major.upgrade(plan.conversion, support.Quiet(), update_extensions=True)
    assert support.primary_of(current(shop)) == primary


def test_question_before_a_return_never_understates_the_loss(shop, runtime):
    def question():
        return " ".join(haop(shop, "upgrade", "--back", code=2).stderr.split())

    sql(shop, "CREATE TABLE orders AS SELECT 1 AS id")
    upgrade(shop, *to(runtime, 17))
    sql(shop, "TRUNCATE orders")
    assert "the number of changed rows is unknown" in question()
    sql(shop, "INSERT INTO orders SELECT generate_series(1, 5000)")
    eventually(lambda: "at least these changed rows: 5000 in public.orders" in question(), "the counters")
    haop(shop, "switchover", "--yes")
    sql(shop, "INSERT INTO orders VALUES (1)")
    assert "the number of changed rows is unknown" in question()


def test_exit_code_is_not_0_if_the_application_cannot_write(shop, runtime):
    sql(shop, "ALTER ROLE shop CONNECTION LIMIT 0")
    try:
        said = " ".join(haop(shop, "upgrade", *to(runtime, 17), "--yes", code=3).stderr.split())
        assert "the cluster has PostgreSQL 17" in said
        assert "but shop cannot write" in said
        haop(shop, "upgrade", "--back", "--yes", code=3)
    finally:
        sql(shop, "ALTER ROLE shop CONNECTION LIMIT -1")
