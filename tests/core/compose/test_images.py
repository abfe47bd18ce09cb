"""Extension images: their init scripts run as in the official image, and their settings reach every node."""

import os

import pytest

from tests import support
from tests.backup.support import await_archived, cleaned_up, take_backup, with_repository
from tests.core.compose import stacks

SETTINGS = {
    "shared_preload_libraries": "pg_stat_statements",  # from the sample file
    "pg_stat_statements.max": "1234",
    "max_worker_processes": "19",
    "work_mem": "7MB",  # from an included folder
    "extension.text": "it's a \\ in /var/lib/postgresql/data/pgdata",
    "maintenance_work_mem": "90MB",  # haop.toml overrides the image
    "wal_level": "replica",  # haop's own settings override it, too
    "max_wal_senders": "22",
    "default_text_search_config": "pg_catalog.simple",  # not initdb's choice; the same on every runtime
}


def settings(cluster, node, names=SETTINGS):
    return {name: support.sql(cluster, node, f"SHOW {name}")[0][0] for name in names}


@pytest.fixture(scope="module")
def shop():
    with support.folder() as folder:

        def change(made):
            return with_repository(stacks.with_image(made, stacks.build_test_image("extension")), folder / "backups")

        parameters = {"maintenance_work_mem": "90MB"}
        with stacks.up_and_running(folder / "shop", change, postgres=17, parameters=parameters) as cluster:
            yield cluster


def test_init_scripts_have_the_functions_and_variables_of_the_official_image(shop):
    assert dict(support.sql(shop, "db2", "SELECT * FROM seen", database="shop")) == {
        "unset variable": "",
        "after a restart": "19",
        "over loopback": "7MB",
        "option": "with a space",
        "file_env": "from a file, the default",
        "nested": "shop",
        "password": "given",
        "after exit 0": "postgres",
    }
    assert support.sql(shop, "db2", "SELECT 1", database="second") == [(1,)]
    assert "\nlocal   all             all                                     scram-sha-256" in stacks.execute(
        shop, "db1", 'cat "$PGDATA/pg_hba.conf"'
    ), "trust was only for the scripts"


def test_log_warns_of_ignored_image_settings(shop):
    warnings = [line.partition("haop: ")[2] for line in stacks.log(shop, "db1").splitlines() if "is not used" in line]
    assert warnings == [
        "maintenance_work_mem of the image or an init script is not used: set it under [postgres.parameters]",
        "max_wal_senders of the image or an init script is not used: set it under [postgres.parameters]",
        "wal_level of the image or an init script is not used: haop sets it",
    ]


def test_image_settings_survive_rewind_and_clone(shop, haop):
    where = ("-C", str(shop.project.root))
    assert settings(shop, "db1") == settings(shop, "db2") == SETTINGS
    support.sql(
        shop, "db1", "BEGIN; CREATE TABLE prepared (); PREPARE TRANSACTION 'open'"
    )  # recovery needs the setting
    shop.runtime.kill("db1")
    for command in (
        ("failover", "--yes"),
        ("rejoin", "db1", "--yes"),
        ("rebuild", "db1", "--yes"),
        ("switchover", "--yes"),
    ):
        done = haop(*where, *command)
        assert done.code == 0, done.out + done.err
        assert settings(shop, support.primary_of(shop)) == SETTINGS
    support.sql(shop, "db1", "ROLLBACK PREPARED 'open'")
    assert settings(shop, "db2") == SETTINGS


def test_a_copy_has_the_settings_but_does_not_archive(shop, haop):
    take_backup(shop)
    await_archived(shop)
    place = shop.project.root.with_name(f"copy-{os.getpid()}")
    done = haop("-C", str(shop.project.root), "copy", str(place), f"--first-port={support.free_ports(2)}")
    with cleaned_up(place) as copy:
        assert done.code == 0, done.err
        assert settings(copy, "db1") == SETTINGS
        archiving = "SELECT setting FROM pg_file_settings WHERE name = 'archive_command'"
        assert (support.sql(shop, "db1", archiving), support.sql(copy, "db1", archiving)) == ([("false",)], [])
