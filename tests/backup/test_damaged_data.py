"""Backups of a cluster without data checksums, whose tables get damaged and whose own archive_command fails."""

import json
import re
from functools import partial

import pytest

from haop.backup.service import BackupService
from haop.errors import HaopError
from tests import support
from tests.backup.support import await_archived, repository, switch_wal, take_backup, with_repository
from tests.core.postgres.damage import LARGE_ROWS, VALUE, change_files, commands_in, file_of, overwrite

# Planning a query of this table fails without the application's search_path.
INDEX_WITH_FUNCTION = """
CREATE TABLE indexed (v text);
CREATE FUNCTION folded(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1';
CREATE FUNCTION helper(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1';
CREATE INDEX ON indexed (folded(v));
CREATE OR REPLACE FUNCTION folded(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT helper($1)';
"""


@pytest.fixture(scope="module")
def shop(runtime):
    with support.folder() as folder:
        parameters = {"archive_mode": "on", "archive_command": "false"}
        made = support.make_project(folder / "shop", runtime=runtime, parameters=parameters)
        with support.running(with_repository(made, folder / "backups", 'times = []\nkeep = "0min"\nminimum = 1')) as up:
            change_files(up, {node: ["pg_checksums --disable"] for node in ("db1", "db2")})
            yield up


def query(shop, statement):
    return support.sql(shop, support.primary_of(shop), statement, database="shop")


def test_backup_does_not_wait_for_a_failing_archive_command(shop):
    query(shop, INDEX_WITH_FUNCTION)
    taken = take_backup(shop)
    BackupService.of(shop).run("try")
    assert (repository(shop) / "tried").read_text().strip() == taken
    assert query(shop, "SELECT archived_count FROM pg_stat_archiver") == [(0,)]
    query(shop, "DROP TABLE indexed")


def test_check_that_cannot_run_is_no_damage(shop):
    name_of_amcheck = "FUNCTION pg_catalog.bt_index_check(regclass)"
    query(shop, f"CREATE {name_of_amcheck} RETURNS void LANGUAGE sql AS ''")
    take_backup(shop)
    with pytest.raises(HaopError):
        BackupService.of(shop).run("try")
    query(shop, f"DROP {name_of_amcheck}")
    health = BackupService.of(shop).read().health
    assert (health.unsound_backup, "could not be checked" in health.test_error) == (None, True), health


def test_last_backup_that_passed_is_kept_and_restores_a_table_that_no_node_can_read(shop, haop):
    run, service = partial(haop, "-C", str(shop.project.root)), BackupService.of(shop)

    def untested():
        findings = json.loads(run("status", "--json").out)["findings"]
        return [each["message"] for each in findings if each["code"] == "backup-untested"]

    def pruned():
        assert run("backup", "prune", "--yes").code == 0
        return [each.id for each in service.read().backups]

    query(shop, f"CREATE TABLE pages AS {LARGE_ROWS}")
    passed = take_backup(shop)
    service.run("try")
    damage = overwrite(file_of(shop, "pages", toast=True), *VALUE)
    change_files(shop, {"db1": [damage], "db2": [damage]})
    for row in (21, 22):
        query(shop, f"INSERT INTO pages VALUES ({row}, 'later')")
        switch_wal(shop)
        query(shop, "CHECKPOINT")
        await_archived(shop)
        newest = take_backup(shop)

    with pytest.raises(HaopError):
        service.run("try")
    assert untested() == [
        (
            f"a restore test found damaged data: backup {newest}: public.pages of shop cannot be read; "
            f"all WAL since backup {passed} is held until the disk runs low"
        )
    ]
    assert run("drill", "restore", "--yes").code == 3
    assert pruned() == [passed, newest]

    checks = json.loads(run("check", "--contents", "--json").out)["checks"]
    (hint,) = (row["hint"] for row in checks if row["check"] == "contents" and row["hint"])
    done = run(*commands_in(hint)[0], "--yes")
    schema = re.search(r"restored_\w+", done.out)[0]
    assert query(shop, f"SELECT count(*), sum(length(v)) FROM {schema}.pages") == [(22, 20 * 500 * 72 + 10)]

    query(shop, "DROP TABLE public.pages")
    repaired = take_backup(shop)
    assert run("drill", "restore", "--yes").code == 0
    assert [each.id for each in service.read().backups if each.suspect] == [newest]
    assert (untested(), pruned()) == ([], [repaired])
