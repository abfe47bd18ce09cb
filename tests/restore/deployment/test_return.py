"""One command takes a deployment back. The expected states are those that Docker, psql and the disk have shown."""

import json
import shutil
import time

import pytest

from tests.backup.files import other_databases
from tests.backup.files.application import write
from tests.backup.files.other_databases import MARIADB, in_mariadb
from tests.restore.deployment.shop import BASE, MIGRATION, printed_options, running

pytestmark = pytest.mark.timeout(1500)


@pytest.fixture(autouse=True)
def _classic_builder(monkeypatch):
    monkeypatch.setenv("DOCKER_BUILDKIT", "0")


def commit_all(shop):
    shop.stack.run("git", "add", "--all")
    shop.stack.run("git", "-c", "user.name=owner", "-c", "user.email=owner@example.org", "commit", "--message=next")


@pytest.mark.parametrize("step", ["protect", "adopt"])
def test_update_that_has_migrated_is_taken_back_and_can_come_again(step):
    with running(step) as shop:
        stack = shop.stack
        stack.run("git", "init")
        earlier, earlier_uploads = shop.state(), shop.uploads()
        shop.check_out(2, MIGRATION)
        write(shop.folder / "NEWS", "of the second release")
        commit_all(shop)
        stack.haop("restore-point", "checked-out")  # The last snapshot before the deployment has its checkout.
        earlier_uploads |= {f"/media/{shop.order()}": "in no snapshot"}
        earlier["rows"] = shop.rows()
        shop.deploy(2, MIGRATION)
        last_id = max(shop.order(), shop.order())
        write(shop.folder / "dump.sql", "made in a hurry")
        later, later_uploads = shop.state(), shop.uploads()

        (listed,) = stack.haop("backup", "deployments", "--json")["deployments"]
        refusal = shop.take_back("--yes", code=2)
        assert (listed["schema_changed"], listed["services"][0]["after"]["id"]) == (True, later["image"])
        assert "public.orders in shop: 2 inserted" in refusal
        assert "these keys of .env change: THEME\n" in refusal
        assert "a table's definition has changed" in shop.take_back("--keep-data", "--yes", code=2)
        assert shop.state() == later

        printed = shop.take_back(*printed_options(refusal), "--yes")

        earlier["files"]["dump.sql"] = b"made in a hurry"
        assert shop.state() == earlier
        assert shop.uploads() == later_uploads | {name: earlier_uploads[name] for name in [*earlier_uploads][:3]}
        assert shop.order() > last_id
        stack.sql(f"DELETE FROM orders WHERE id > {last_id}")
        shop.up()
        for options in (printed_options(refusal), ()):
            assert "nothing was changed" in shop.take_back(*options, "--yes")
        assert (shop.state(), len(stack.haop("backup", "deployments", "--json")["deployments"])) == (earlier, 1)

        shop.take_back(*printed_options(printed.partition("to return to the state before")[2]), "--yes")

        assert shop.state() == later
        assert shop.uploads().items() >= later_uploads.items()
        assert stack.problems(None) == []


def test_migration_of_compose_run_is_found_and_a_killed_return_is_cancelled_or_completed():
    with running() as shop:
        earlier = shop.state()
        shop.check_out(2, MIGRATION)
        shop.compose("build")
        shop.order()
        earlier["rows"] = shop.rows()
        shop.compose("run", "--rm", "web", "migrate")
        shop.up()
        shop.order()
        later = shop.state()
        options = (*printed_options(" ".join(shop.take_back("--dry-run", "--json")["plan"])), "--yes")

        shop.kill_after("stop web", *options)
        assert (shop.stack.problems(3), shop.rows()) == (["interrupted"], later["rows"])
        shop.kill_after("put the files into place", *options)
        assert "that is completed" in shop.take_back(*options)

        assert shop.state() == earlier
        assert not [*shop.folder.rglob(".haop-restore")]

        shop.deploy(2, MIGRATION)
        shop.stack.docker("tag", shop.image, f"{shop.stack.name}-web")
        assert "bad-version-back" in shop.stack.problems(3)
        shop.stack.haop("acknowledge")
        assert "bad-version-back" not in shop.stack.problems(None)


def test_update_after_which_nobody_has_written_needs_no_target():
    with running() as shop:
        earlier = shop.state(), shop.uploads()
        shop.deploy(2, MIGRATION)

        shop.take_back("--yes")

        assert (shop.state(), shop.uploads()) == earlier


def test_update_under_a_moving_tag_is_taken_back_after_a_failover():
    with running("adopt") as shop:
        stack, tag = shop.stack, shop.service["image"]
        del shop.service["build"]
        shop.check_out(1)
        shop.up("--force-recreate", "web")
        stack.haop("restore-point", "without-build")
        earlier, earlier_uploads = shop.state(), shop.uploads()
        shop.check_out(2, MIGRATION)
        stack.docker("build", "--tag", tag, str(shop.folder))  # That moves the tag, as a pull does.
        shop.up()
        stack.docker("rmi", earlier["image"])
        shop.order()
        stack.haop("drill", "failover", "--allow-production", "--yes")
        last_id = shop.order()
        later = shop.state()

        printed = shop.take_back(*printed_options(shop.take_back("--yes", code=2)), "--yes")
        shop.up()

        assert (shop.state(), shop.uploads().items() >= earlier_uploads.items()) == (earlier, True)
        assert f"would bring the later {tag}" in printed
        assert shop.order() > last_id

        printed = shop.take_back(*printed_options(printed.partition("to return to the state before")[2]), "--yes")
        assert (shop.state(), "was changed after the target" in printed) == (later, False)


def test_upload_that_was_overwritten_during_a_return_survives_the_way_back():
    with running() as shop:
        shop.deploy(2, MIGRATION)
        upload = shop.stack.volume(f"{shop.stack.name}_media") / "1"
        shop.order()
        options = printed_options(shop.take_back("--yes", code=2))
        with shop.returning_after("save the present state", *options, "--yes") as haop:
            upload.write_text("edited")
            printed = haop.communicate()[0]

        shop.take_back(*printed_options(printed.partition("to return to the state before")[2]), "--yes")

        assert upload.read_text() == "edited"


def test_rows_stay_if_asked_and_a_doubt_or_another_stack_is_refused():
    with running() as shop:
        stack, earlier = shop.stack, shop.state()
        shop.deploy(2)
        shop.order()
        rows, uploads = shop.rows(), shop.uploads()
        other = ("run", "--detach", f"--name={stack.name}-other", f"--network={stack.name}_default")
        for option, reason in (
            ("--env=DATABASE_URL=postgres://db/shop", "the database is also used by"),
            (f"--volume={stack.name}_media:/media", "can write to"),
        ):
            stack.docker(*other, option, BASE, "sleep", "infinity")
            assert reason in shop.take_back("--dry-run", code=2)
            stack.docker("rm", "--force", f"{stack.name}-other")
        assert "--keep-data" in shop.take_back("--yes", code=2)

        shop.take_back("--keep-data", "--yes")

        assert (shop.state(), shop.uploads()) == (earlier | {"rows": rows}, uploads)

        shop.check_out(3)
        shop.compose("build")
        stack.sql("ALTER TABLE orders ADD price int")  # A pipeline may have migrated, or the owner may have worked.
        shop.up()
        doubt = shop.take_back("--yes", code=2)
        assert (doubt.count("--to-time"), "is in doubt" in doubt) == (2, True)
        shop.take_back(*printed_options(doubt), "--yes")
        assert shop.state() == earlier | {"rows": rows}


def test_release_behind_a_link_returns_with_its_other_database_after_its_folder_was_deleted():
    other_databases.build_mariadb()

    def prepare(shop):
        shop.others["wiki"], shop.volumes["wiki"] = {**MARIADB, "volumes": ["wiki:/var/lib/mysql"]}, {}
        shop.service["volumes"].append("./code:/mounted:ro")

    def release(shop, number):
        """Deploy as Capistrano does. A folder's path stays that of the link only for a shell that has entered it."""
        (releases := shop.stack.folder.parent / "releases").mkdir(exist_ok=True)
        (releases / str(number)).mkdir()
        (link := releases.with_name("current")).unlink(missing_ok=True)
        link.symlink_to(f"releases/{number}")
        shop.folder = link
        shop.check_out(number, MIGRATION * (number == 3))
        shop.compose("--project-directory", str(link), "up", "--detach", "--build", "--force-recreate", "web")
        shop.await_web()

    with running(prepare=prepare) as shop:
        wiki = f"{shop.stack.name}-wiki-1"
        release(shop, 2)
        in_mariadb(wiki, "CREATE TABLE pages AS SELECT 'earlier' AS text")
        shop.stack.haop("restore-point", "second")
        earlier = shop.state()
        time.sleep(1)
        release(shop, 3)
        in_mariadb(wiki, "UPDATE pages SET text = 'later'")
        shutil.rmtree(shop.folder.parent / "releases/2")
        later = shop.state()

        plan = shop.take_back("--dry-run", "--json")["plan"]
        outcome = shop.take_back(*printed_options(" ".join(plan)), "--yes", "--json")["outcome"]

        assert any("the database of wiki comes from its dump" in line for line in plan)
        assert (str(shop.folder.readlink()), shop.state()) == ("releases/2", earlier)
        assert shop.stack.docker("exec", shop.web, "cat", "/mounted/release.py") == "2"
        assert in_mariadb(wiki, "SELECT text FROM pages") == "earlier"

        shop.take_back(*printed_options(json.dumps(outcome["notes"][-1])), "--yes")
        assert (shop.state(), in_mariadb(wiki, "SELECT text FROM pages")) == (later, "later")
