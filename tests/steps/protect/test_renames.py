"""A renamed stack keeps its backups, a copy of it gets none, and data in a former volume are named first."""

import time

import pytest

from haop.system.waiting import wait_until
from tests.backup.files.snapshots import newest_paths, restored
from tests.steps.protect.stack import DATA, plain, protected

pytestmark = pytest.mark.timeout(900)
_SENDERS = "SELECT count(*) FROM pg_stat_replication"


def move(stack, folder):
    """Direct the test's commands at the stack in another folder."""
    stack.folder, stack.project, stack.container = folder, folder / stack.project.name, f"{folder.name}-db-1"


def is_in_snapshot(stack, path):
    return path in newest_paths(stack) and not stack.docker("ps", "-qf", f"name={stack.project.name}-file")


def first_hint(stack, code):
    return stack.haop("status", "--json", code=code)["findings"][0]["hint"]


def test_backups_follow_a_renamed_folder_and_not_a_copy_of_it():
    with plain(volumes=[f"./pg:{DATA}"]) as shop:
        shop.protect("--backup-files")
        shop.await_archive()
        shop.docker("compose", "down")
        original, staging = shop.folder, shop.folder.with_name(f"{shop.name}staging")
        shop.run("cp", "-a", original, staging)
        move(shop, staging)
        shop.up()
        time.sleep(15)  # The guard looks three times.
        assert shop.sql(_SENDERS) == "0"
        shop.docker("compose", "down")

        move(shop, original.rename(f"{original}x"))
        (shop.folder / "invoice.pdf").write_text("paid")
        shop.up()
        orders = shop.write()

        shop.await_archive()
        wait_until(lambda: is_in_snapshot(shop, "x/invoice.pdf"), deadline=180, pause=5, waiting_for="a snapshot")
        assert f"protects the service db of {shop.name}x" in shop.haop("status")
        (shop.folder / "invoice.pdf").unlink()
        assert restored(shop, "./invoice.pdf").read_text() == "paid"
        shop.docker("compose", "down")
        shop.run("rm", "-r", "pg")
        shop.up()
        shop.haop("restore", "cluster", "--latest", "--yes")
        assert shop.orders() == orders


def test_first_hint_names_the_volume_in_which_a_rename_has_left_the_data():
    with protected() as shop:
        shop.docker("compose", "down")
        assert first_hint(shop, 4).startswith("start it")
        move(shop, shop.folder.rename(f"{shop.folder}x"))
        shop.up()
        left = f"the data of the backups are still in {shop.name}_data"
        assert first_hint(shop, 4).startswith(left)

        assert left in shop.haop("protect", "db", "--yes", code=3)
        assert [path.parent for path in shop.folder.glob("*/haop.toml")] == [shop.project]

        assert f"write COMPOSE_PROJECT_NAME={shop.name} into .env" in first_hint(shop, 3)
        shop.docker("compose", "down")
        (shop.folder / ".env").write_text(f"COMPOSE_PROJECT_NAME={shop.name}\n")
        shop.container = f"{shop.name}-db-1"
        shop.up()
        shop.await_archive()
        assert (shop.orders(), shop.problems(0)) == (1000, [])
