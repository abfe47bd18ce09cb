"""Other data get provisional backups without any command, and both sets of data can be restored."""

import json
import re
import shutil

import pytest

from haop.system.waiting import wait_until
from tests import support
from tests.backup.files.application import add_application, uploads, write
from tests.backup.store import KEY, KEY_ID, Store
from tests.bridge import docker_bridge
from tests.restore.machine.machines import URL, Lost, remove
from tests.steps.protect.stack import HAOP, plain, protected

pytestmark = pytest.mark.timeout(1200)


def upgrade(stack, *orders):
    """Start PostgreSQL 18 on a new volume, with these orders."""
    stack.docker("compose", "down", "--volumes")
    document = json.loads((stack.folder / "compose.yaml").read_text())
    document["services"]["db"] |= {"image": "postgres:18", "volumes": ["data:/var/lib/postgresql"]}
    (stack.folder / "compose.yaml").write_text(json.dumps(document))
    stack.up()
    stack.sql(
        "CREATE TABLE orders (id serial, note text)",
        *(f"INSERT INTO orders (note) VALUES ('{note}')" for note in orders),
    )


def await_provisional(stack):
    """Wait until the present data have a backup and all their WAL, and return the folder with those."""
    stack.await_archive()
    folder = stack.repository / "former" / (stack.repository / "other_data").read_text().strip()
    wait_until(lambda: [*folder.glob("backups/[0-9]*Z")], deadline=120, pause=1, waiting_for="the first backup")
    return folder


def contents(folder):
    return {path: path.read_bytes() for path in (*folder.glob("wal/*"), *folder.glob("backups/*.info"))}


def notes_in_copy(stack, *options):
    copy = stack.folder.parent / f"{stack.name}-copy"
    try:
        stack.haop("copy", str(copy), *options, "--first-port", str(support.free_ports(4)))
        return stack.haop("-C", str(copy), "psql", "--", "-Atc", "SELECT note FROM orders ORDER BY id").split()
    finally:
        stack.haop("-C", str(copy), "down", "--volumes", "--yes", code=None)
        shutil.rmtree(copy, ignore_errors=True)


def test_upgrade_is_backed_up_at_once_and_the_earlier_backups_go_on_when_their_data_return():
    with protected() as shop:
        shop.await_archive()
        shop.docker("compose", "stop")
        shop.run("cp", "-a", shop.volume(), saved := shop.folder.parent / "saved")
        upgrade(shop, "first")
        provisional, earlier = await_provisional(shop), contents(shop.repository)

        shop.docker("compose", "restart")
        shop.await_server()
        shop.sql("INSERT INTO orders (note) VALUES ('second')")
        assert await_provisional(shop) == provisional
        assert shop.problems(3) == ["other-data"]
        assert f"backed up in the provisional backup history {provisional.name}" in shop.haop("status", code=3)
        assert "no backup expires" in shop.haop("backup", "prune", code=1)
        assert contents(shop.repository) == earlier
        options = re.search(r"haop copy \S+ (--line .*)", shop.haop("backup", "list"))[1].split()
        assert notes_in_copy(shop, *options) == ["first", "second"]
        assert not (provisional / "ended").exists()

        shop.docker("compose", "down", "--volumes")
        shop.edit()
        shop.docker("compose", "create")
        shop.run("cp", "-aT", saved, shop.volume())
        shop.up()
        orders = shop.write()
        shop.await_archive()
        assert (shop.problems(0), (provisional / "ended").exists()) == ([], True)
        assert shop.docker("ps", "--all", "--quiet", "--filter", f"name={shop.project.name}-provisional") == ""

        shop.docker("compose", "down", "--volumes")
        shop.up()
        assert await_provisional(shop) != provisional
        shop.haop("restore", "cluster", "--latest", "--yes")
        assert shop.orders() == orders


def test_accepted_data_keep_their_provisional_backups():
    with protected() as shop:
        upgrade(shop, "kept")
        await_provisional(shop)
        moment = shop.sql("SELECT now()")
        shop.sql("DELETE FROM orders")

        shop.haop("protect", "--accept-data", "--yes")

        shop.haop("restore", "cluster", "--to-time", moment, "--yes")
        assert shop.sql("SELECT note FROM orders") == "kept"
        (earlier,) = shop.haop("backup", "list", "--json")["former"]
        assert len(notes_in_copy(shop, "--line", earlier["line"], "--postgres", "17")) == 1000


@pytest.fixture
def lost():
    """A machine that is lost after an upgrade which its owner has not accepted."""
    with plain() as stack, Store(docker_bridge()).running() as store:
        add_application(stack)
        write(uploads(stack) / "earlier.png", "earlier")
        with pytest.MonkeyPatch.context() as patch:
            for name, value in {"ENDPOINT": store.url, "KEY_ID": KEY_ID, "KEY": KEY}.items():
                patch.setenv(f"OFFSITE_{name}", value)
            stack.protect("--offsite", URL, "--backup-files")
        upgrade(stack, "upgraded")
        write(uploads(stack) / "later.png", "later")
        provisional = await_provisional(stack)

        def is_stored():
            newest, copied = max(provisional.glob("backups/*.info")).stem, provisional / "offsite.backups"
            files = stack.haop("backup", "list", "--json")["files"]
            return copied.exists() and newest in copied.read_text() and files["at"] > upgraded_at

        upgraded_at = stack.sql("""SELECT to_char(pg_postmaster_start_time(), 'YYYY-MM-DD"T"HH24:MI:SS')""")
        wait_until(is_stored, deadline=300, pause=3, waiting_for="the upload")
        # A snapshot may also have seen the uploads' volume while it was empty.
        assert {*stack.problems(3)} - {"file-backup-failed"} == {"other-data"}
        stack.lineage = (provisional / "offsite.line").read_text().split()[0]
        remove(stack)
        saved = stack.folder.rename(stack.folder.with_name("saved"))
        shutil.rmtree(saved.parent / "outside")
        try:
            yield Lost(stack, store, saved)
        finally:
            stack.folder.mkdir(exist_ok=True)


def test_lost_machine_gets_the_earlier_data_and_files_and_by_their_lineage_the_others(lost):
    with lost.new_folder() as new:
        printed = new.haop("restore", "machine", URL, "--yes", code=None)

        assert f"--line {lost.stack.lineage}" in printed
        assert new.docker("compose", "exec", "db", "psql", "-Ushop", "-Atc", "SELECT count(*) FROM orders") == "1000"
        assert [path.name for path in uploads(new).glob("*.png")] == ["earlier.png"]

    with lost.new_folder() as new:
        shutil.rmtree(lost.saved.parent / "outside", ignore_errors=True)
        new.haop("restore", "machine", URL, "--line", lost.stack.lineage, "--yes", code=None)

        assert new.docker("compose", "exec", "db", "psql", "-Ushop", "-Atc", "SELECT note FROM orders") == "upgraded"
        assert (uploads(new) / "later.png").read_text() == "later"


def test_image_with_another_user_id_gets_backups_and_haop_can_be_removed_meanwhile():
    with protected() as shop:
        (shop.folder / "Dockerfile").write_text("FROM postgres:17\nRUN usermod --uid 70 postgres\n")
        shop.docker("compose", "down", "--volumes")
        shop.edit(build=".", image=f"haop-protected-{shop.name}-user")
        shop.up()

        provisional = await_provisional(shop)

        assert provisional.joinpath("wal").stat().st_uid == shop.repository.stat().st_uid != 70
        for command in (("backup",), ("restore-point", "refused")):
            assert shop.run(*HAOP, *command, code=None).returncode
        shop.haop("protect", "--undo", "--yes")
        assert shop.docker("ps", "--all", "--quiet", "--filter", f"name={shop.project.name}") == ""
        assert shop.sql("SELECT count(*) FROM pg_roles WHERE rolname ~ 'haop'") == "0"
