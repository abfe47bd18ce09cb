"""A cluster of `haop init` comes back from its store, with its configuration or without."""

import shutil
from contextlib import ExitStack
from dataclasses import replace
from unittest.mock import Mock

import pytest

from haop.backup import repository
from haop.backup.repository import parse_lineages
from haop.backup.service import OffsiteStore
from haop.core.cluster import Cluster
from haop.core.operations import post_restore, up
from haop.core.project import env_file, load, load_folder, toml_text
from haop.errors import HaopError
from haop.restore.machine import procedure
from tests import support
from tests.backup.offsite import sync_offsite
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.support import archived, cleaned_up, rows, take_backup, write

pytestmark = pytest.mark.timeout(600)
URL, SECRETS = f"s3://{BUCKET}/shop", {"OFFSITE_KEY_ID": KEY_ID, "OFFSITE_KEY": KEY, "OFFSITE_PASSWORD": "to open it"}


def configured(root, table, **keys):
    config = root / "haop.toml"
    config.write_text(toml_text.with_table(config.read_text(), table, keys))
    up.up(Cluster.of(load_folder(root)), support.Quiet(), lambda _plan: True)
    return Cluster.of(load(root))


@pytest.fixture(scope="module")
def stores():
    """The server with the stores of one lost cluster, and that cluster's `.env`. Only `URL` has its configuration."""
    if not shutil.which("rclone"):
        pytest.skip("rclone is not on this machine")
    with Store("127.0.0.1").running() as store:
        with archived("local") as first, ExitStack() as ending:
            ending.callback(first.runtime.stop, "offsite")
            root = first.project.root
            (root / ".env").write_text(env := env_file.with_values((root / ".env").read_text(), SECRETS))
            cluster = configured(root, "postgres.parameters", max_connections=123, work_mem="7MB")
            primary = support.primary_of(cluster)
            for statement in ("CREATE ROLE wiki LOGIN", "CREATE DATABASE pages OWNER wiki"):
                support.sql(cluster, primary, statement)
            support.sql(cluster, primary, "CREATE TABLE page AS SELECT generate_series(1, 100000)", database="pages")
            write(cluster, 1, 10)
            take_backup(cluster)
            for url, consents in ((URL, True), (f"{URL}-data", True), (f"{URL}-data", False)):
                sync_offsite(configured(root, "offsite", store=url, endpoint=store.url, include_configuration=consents))
        yield store, env


@pytest.fixture
def restore(stores, haop, folder, monkeypatch):
    for name, value in {**SECRETS, "OFFSITE_ENDPOINT": stores[0].url}.items():
        monkeypatch.setenv(name, value)
    (folder / "new").mkdir()
    return lambda url, *options: haop("-C", "new", "restore", "machine", url, "--line", "original", *options)


def settings(cluster):
    query = "SELECT current_setting('max_connections'), current_setting('work_mem')"
    return support.sql(cluster, support.primary_of(cluster), query)[0]


@pytest.mark.parametrize(
    ("options", "variables", "code", "words"),
    [
        (["--yes"], {"OFFSITE_PASSWORD": "another"}, 2, "OFFSITE_PASSWORD is wrong"),
        (["--yes", "--to-time", "2020-01-01 12:00"], {}, 2, "--line original has 20"),
        (["--yes", "--backup", "inside"], {}, 2, "shares a folder with the project"),
        (["--yes", "--postgres", "9"], {}, 2, "these are backups of PostgreSQL"),
        ([], {}, 2, "to confirm: --yes"),
        (["--dry-run"], {}, 0, "can be restored: 20"),
    ],
)
def test_refusal_and_dry_run_write_nothing(stores, restore, folder, monkeypatch, *, options, variables, code, words):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    before = stores[0].contents(f"{BUCKET}/shop")

    done = restore(URL, *options)

    assert (done.code, words in " ".join((done.out + done.err).split())) == (code, True), done
    assert [*folder.rglob("*")] == [folder / "new"]
    assert stores[0].contents(f"{BUCKET}/shop") == before


def test_line_without_wal_is_refused_before_anything_is_written(restore, folder, monkeypatch):
    def without_wal(printed):
        return [replace(each, repository=replace(each.repository, segments={})) for each in parse_lineages(printed)]

    monkeypatch.setattr(repository, "parse_lineages", without_wal)  # the objects' names are encrypted

    done = restore(URL, "--yes")

    assert (done.code, "the backup history original lacks its WAL" in " ".join(done.err.split())) == (2, True), done
    assert [*folder.rglob("*")] == [folder / "new"]


def test_cluster_returns_as_a_rehearsal_with_its_settings_and_passwords(stores, restore, haop, folder, monkeypatch):
    done = restore(URL, "--yes")

    with cleaned_up(folder / "new") as cluster:
        assert done.code == 0, done
        assert (rows(cluster), settings(cluster)) == ({*range(1, 11)}, ("123", "7MB"))
        assert cluster.secrets.database_password == env_file.values(stores[1])["DATABASE_PASSWORD"]
        assert "is a rehearsal" in done.out
        with monkeypatch.context() as patch:
            patch.setattr(OffsiteStore, "lineages", Mock(side_effect=HaopError("no answer")))
            unasked = haop("-C", "new", "restore", "machine", "--production")
        assert (unasked.code, "although it may lack later writes?" in " ".join(unasked.err.split())) == (2, True)
        assert haop("-C", "new", "restore", "machine", "--production", "--dry-run").code == 0
        assert "is a rehearsal" in haop("-C", "new", "status").out
        assert haop("-C", "new", "restore", "machine", "--production").code == 0
        assert "is a rehearsal" not in haop("-C", "new", "status").out


def test_store_without_a_configuration_gives_a_new_cluster_for_its_largest_database(restore, folder):
    done = restore(f"{URL}-data", "--yes")

    with cleaned_up(folder / "new") as cluster:
        assert done.code == 0, done
        assert (cluster.project.spec.database, cluster.project.spec.owner) == ("pages", "wiki")
        assert support.sql(cluster, "db1", "SELECT count(*) FROM page", database="pages") == [(100000,)]
        assert settings(cluster) == ("123", "4MB")


@pytest.mark.parametrize(("module", "name"), [(post_restore, "complete"), (procedure, "_verify_application")])
def test_restore_goes_on_after_its_database_has_started(restore, folder, monkeypatch, module, name):
    def interrupted(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(module, name, interrupted)
        first = restore(URL, "--yes")

    with cleaned_up(folder / "new") as cluster:
        assert first.code == 130, first
        write(cluster, 11, 11)
        second = restore(URL, "--yes")
        assert (second.code, rows(cluster)) == (0, {*range(1, 12)}), second
        third = restore(URL, "--yes")
        assert (third.code, "has an earlier restore" in third.err) == (2, True), third
