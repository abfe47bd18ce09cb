"""Adoptions of a protected container that do not succeed at once, the way back from a cluster, and a lost machine."""

import shutil
import subprocess

import pytest

from haop.errors import HaopError
from haop.steps.adoption import verification
from haop.system.waiting import wait_until
from tests import support
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.bridge import docker_bridge
from tests.failure_points import interrupt
from tests.steps.protect.stack import HAOP, plain, protected

pytestmark = pytest.mark.timeout(1800)
ROLES = "SELECT string_agg(rolname, ' ' ORDER BY rolname) FROM pg_roles WHERE rolname !~ '^pg_'"


def adoption(reference="db"):
    return "adopt", reference, "--yes", "--first-port", str(support.free_ports(3))


def test_failed_adoptions_leave_the_container_protected(haop, monkeypatch):
    def fail(*_):
        raise HaopError("it was made to fail")

    with protected() as shop:
        config, roles = (shop.project / "haop.toml").read_text(), shop.sql(ROLES)
        with (shop.project / ".env").open("a") as env:
            env.write("OFFSITE_PASSWORD=to open it\n")
        assert "--yes" in shop.haop("adopt", "db", code=2)
        assert "keeps both" in shop.haop(*adoption(), "--name", "other", code=2)
        for step, code in (("rehearse", 2), ("verify", 1)):
            with monkeypatch.context() as patch:
                patch.setattr(verification, step, fail)
                done = haop("-C", str(shop.folder), *adoption())
            assert (done.code, "made to fail" in done.err, "protected as before" in done.err) == (code, True, True), (
                done
            )
            shop.write()
            shop.await_archive()
            assert shop.problems(0) == []
            assert sorted(shop.folder.iterdir()) == [shop.folder / "compose.yaml", shop.project]
            assert ((shop.project / "haop.toml").read_text(), shop.sql(ROLES)) == (config, roles)
            assert "to open it" in (shop.project / ".env").read_text()
            assert shop.sql("SELECT slot_name FROM pg_replication_slots WHERE NOT temporary") == ""


def test_container_starts_on_a_backup_of_its_upgraded_cluster():
    with plain(image="postgres:15") as shop:
        shop.haop(*adoption(), "--backup", str(shop.repository))
        shop.haop("upgrade", "--to", "17", "--by-dump", "--image", "postgres:17", "--yes")
        orders = shop.write()
        shop.haop("restore-point", "cluster")
        shop.write()
        shop.edit(image="postgres:17")
        assert "has old data" in shop.haop("adopt", "--undo", "--yes")

        shop.docker("compose", "down", "--volumes")
        shop.haop("restore", "cluster", "--to-name", "cluster", "--yes")

        over_network = ("psql", "postgres://shop:the-secret-of-shop@db", "-Atc", "SELECT count(*) FROM orders")
        assert shop.docker("exec", shop.container, *over_network) == str(orders)
        shop.haop("protect", "--undo", "--yes")
        assert shop.sql(ROLES) == "shop"


def test_undo_that_is_killed_again_and_again_ends_with_the_same_backups():
    with plain() as shop:
        shop.haop(*adoption(), "--backup", str(shop.repository))
        shop.haop("backup")
        assert "PASSED" in shop.haop("drill", "restore", "--yes")
        assert "--allow-production" in shop.haop("drill", "failover", "--yes", code=2)
        orders = shop.write()
        shop.haop("restore-point", "cluster")
        assert "go on with the same backups" in shop.haop("adopt", "--undo", "--dry-run")
        undo = ("-C", shop.folder, "adopt", "--undo", "--yes")
        ladder = "haop.steps.protect.ladder"
        for point in (f"before {ladder}._write_config", f"after {ladder}._write_config", "after apply the config"):
            interrupt(undo, point)
            assert shop.orders() == orders
        for _ in range(2):
            assert shop.haop(*map(str, undo), "--json")["protected"]

        shop.write()
        shop.await_archive()
        assert (shop.problems(0), sorted(shop.folder.iterdir())) == ([], [shop.folder / "compose.yaml", shop.project])
        shop.haop("restore", "cluster", "--to-name", "cluster", "--yes")
        assert shop.orders() == orders
        shop.haop("protect", "--undo", "--yes")
        assert "was not made by haop adopt" in shop.haop("adopt", "--undo", "--yes", code=2)
        assert shop.sql(ROLES) == "shop"


def test_undo_says_so_if_the_container_cannot_be_protected():
    with plain() as shop:
        shop.haop(*adoption(), "--backup", str(shop.repository))
        shop.haop("backup")
        shop.edit(command="postgres -c wal_level=minimal -c max_wal_senders=0")
        printed = " ".join(shop.haop("adopt", "--undo", "--yes", code=3).split())
        assert ("backups and alerts have ended" in printed, "then: haop protect db" in printed) == (True, True)

        shop.edit(command="postgres")
        shop.up()
        shop.haop("protect", "db", "--yes")
        shop.write()
        shop.await_archive()


def await_upload(shop):
    newest, copied = max(shop.repository.glob("backups/*.info")).stem, shop.repository / "offsite.backups"
    wait_until(lambda: copied.exists() and newest in copied.read_text(), deadline=240, waiting_for="the upload")


@pytest.fixture(scope="module")
def with_store():
    """Its tests come last, so that the store runs only for them."""
    with plain() as shop, Store(docker_bridge()).running() as store:
        shop.project = shop.folder / f"{shop.name}-safe"
        shop.protect("--name", shop.project.name)
        with (shop.project / "haop.toml").open("a") as config, (shop.project / ".env").open("a") as env:
            config.write(f'\n[offsite]  # ask Ana\nstore = "s3://{BUCKET}/shop"\nendpoint = "{store.url}"\n')
            env.write(f"OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=to open it\n")
        shop.haop("up")
        await_upload(shop)
        yield shop


def test_killed_adoption_by_name_goes_on_and_its_undo_keeps_the_store(with_store):
    shop, project = with_store, with_store.project
    command = adoption(shop.container)
    with subprocess.Popen((*HAOP, *command), cwd=shop.folder, stderr=subprocess.PIPE, text=True) as killed:
        assert any("apply the configuration" in line for line in killed.stderr)
        killed.kill()
    assert "no backups and alerts" in shop.haop("-C", project.name, "backup", code=2)
    orders = shop.write()
    assert shop.sql("SELECT slot_name FROM pg_replication_slots WHERE NOT temporary") == ""

    done = shop.haop(*command, "--json")
    assert (done["done"], done["folder"]) == (True, str(project))
    assert shop.haop("-C", project.name, "adopt", "--undo", "--yes", "--json")["protected"]
    assert shop.orders() == orders

    await_upload(shop)
    assert (shop.repository / "offsite.line").read_text().split()[0] == "original"
    assert shop.haop("backup", "list").count("can be restored") == 1
    assert "ask Ana" in (project / "haop.toml").read_text()
    assert shop.haop("events").count("protect db done") == 2


def test_lost_machine_comes_back_from_the_offsite_store(with_store):
    shop = with_store
    orders = shop.write()
    shop.haop("backup", "--full")
    shop.docker("restart", f"{shop.project.name}-offsite-1")  # it begins with an upload
    await_upload(shop)

    shop.remove()
    for lost in (shop.repository, shop.project / ".haop"):
        shutil.rmtree(lost)
    shop.repository.mkdir()
    shop.up()
    assert "in the offsite store" in shop.haop("restore", "cluster", "--latest", "--dry-run")
    shop.haop("restore", "cluster", "--latest", "--yes")

    assert shop.orders() == orders
    assert "OFFSITE_PASSWORD" in shop.haop("protect", "--undo", "--yes")
    assert "to open it" in (shop.project / ".env").read_text()
