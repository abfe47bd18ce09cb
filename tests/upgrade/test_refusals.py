"""What an upgrade refuses before anything changes."""

from dataclasses import replace

import pytest

from haop.core.cluster import Cluster
from haop.core.runtimes.compose.runtime import ComposeRuntime
from haop.errors import Refused
from haop.upgrade import rehearsal
from haop.upgrade.conversion import Target
from haop.upgrade.records import Programs
from tests import support
from tests.upgrade.support import fill, haop, old_cluster, sql

pytestmark = pytest.mark.runtimes("compose")


@pytest.fixture(scope="module")
def shared(runtime):
    with old_cluster(runtime, 15, parameters={"max_prepared_transactions": "2"}) as cluster:
        fill(cluster, tables=1)
        yield cluster


@pytest.fixture
def shop(shared):
    def state():
        files = support.run_shell_on_node(shared, "db1", 'ls "$PGDATA/.." | grep -v lock')
        return (shared.project.root / "haop.toml").read_text(), sql(shared, "SELECT pg_postmaster_start_time()"), files

    before = state()
    yield shared
    assert state() == before


def refusal(cluster: Cluster, *options):
    return " ".join(haop(cluster, "upgrade", "--to", "18", *options, "--yes", code=2).stderr.split())


def test_missing_image(shop):
    assert "cannot pull the image" in refusal(shop, "--image", "127.0.0.1:1/postgres:18")


def test_image_of_another_version(shop):
    assert "has PostgreSQL 17, not 18" in refusal(shop, "--image", "postgres:17")
    assert "has no PostgreSQL" in refusal(shop, "--image", "debian:bookworm-slim")


def test_missing_extension(shop):
    sql(shop, "CREATE EXTENSION adminpack")  # 17 removed it
    assert "PostgreSQL 18 lacks the extension adminpack" in refusal(shop)
    sql(shop, "DROP EXTENSION adminpack")


def test_too_little_disk(shop, monkeypatch):
    disk = ComposeRuntime.disk
    monkeypatch.setattr(ComposeRuntime, "disk", lambda self, name: replace(disk(self, name), free_bytes=10**8))
    with pytest.raises(Refused, match=r"needs .* on the disk of db1, db2"):
        rehearsal.rehearse(shop, Target(Programs(18)), support.Quiet())


def test_collation_of_another_c_library(shop):
    sql(shop, 'CREATE TABLE public.sorted (name text COLLATE "en_US" PRIMARY KEY)')
    said = refusal(shop)
    assert "indexes on text would be wrong" in said
    assert "--by-dump" in said
    sql(shop, "DROP TABLE public.sorted")


def test_type_that_pg_upgrade_rejects_is_named(shop):
    sql(shop, "CREATE TABLE public.handlers (handler regproc)")
    said = refusal(shop)
    assert "public.handlers.handler" in said
    assert "reg* data types" in said
    sql(shop, "DROP TABLE public.handlers")


def test_prepared_transaction_that_a_dump_would_lose(shop):
    sql(shop, "BEGIN; INSERT INTO public.t1 (name) VALUES ('x'); PREPARE TRANSACTION 'open'")
    assert "prepared transactions" in refusal(shop, "--by-dump")
    sql(shop, "ROLLBACK PREPARED 'open'")


def test_changed_version_in_haop_toml_names_the_command(shop):
    config = shop.project.root / "haop.toml"
    before = config.read_text()
    config.write_text(before.replace("postgres = 15", "postgres = 17").replace('"postgres:15"', '"postgres:17"'))
    try:
        assert "haop upgrade --to 17" in " ".join(haop(shop, "status").stdout.split())
        for command in (("up", "--yes"), ("upgrade", "--to", "17")):
            assert "haop upgrade --to 17" in " ".join(haop(shop, *command, code=2).stderr.split())
    finally:
        config.write_text(before)
