"""A whole restore names the update whose migration it undoes."""

import json
import time

import pytest

from tests.polling import poll
from tests.restore.access.support import messages
from tests.restore.machine.machines import URL, lost_stack
from tests.steps.protect.stack import plain

pytestmark = pytest.mark.timeout(900)


def build(stack, release):
    (stack.folder / "Dockerfile").write_text(f"FROM postgres:17\nENV RELEASE={release}\n")
    return stack.docker("build", "--quiet", "--tag", f"{stack.name}-web", ".").removeprefix("sha256:")[:12]


def declare(stack, image):
    web = {"image": image, "init": True, "entrypoint": ["sleep", "infinity"], "pull_policy": "never"}
    web |= {"volumes": ["media:/media"], "tmpfs": ["/var/lib/postgresql/data"]}
    document = {"services": {"db": stack.service, "web": web}, "volumes": {"data": {}, "media": {}}}
    (stack.folder / "compose.yaml").write_text(json.dumps(document))


@pytest.fixture
def shop():
    with plain() as stack:
        declare(stack, f"{stack.name}-web")
        stack.images = [build(stack, 1)]
        stack.up()
        try:
            yield stack
        finally:
            stack.docker("compose", "rm", "--stop", "--force", "web")
            stack.docker("rmi", "--force", *stack.images, code=None)


def update_and_migrate(stack):
    """Deploy the second image, whose first step is harmless. Return the options for the state before its second."""
    time.sleep(2)  # Docker and restic record whole seconds
    stack.images.append(build(stack, 2))
    stack.up()
    stack.sql("CREATE TABLE harmless ()")
    stack.haop("restore-point", "between")  # with files, its snapshot has the new image
    stack.sql("UPDATE orders SET note = NULL")

    def commit():
        changes = stack.haop("backup", "changes", "--json")["changes"]
        return next((change["commit"] for change in changes if change["kind"] == "updated"), None)

    # After a restore, only the timeline tells the commit from later WAL at its position.
    return "restore", "cluster", "--before", f"{poll(commit, deadline=60, waiting_for='the commit')}@1", "--json"


def test_image_that_has_migrated_is_named_until_the_earlier_one_is_back(shop):
    shop.protect("--backup-files")
    restore = update_and_migrate(shop)
    first, second = shop.images

    def plan():
        return shop.haop(*restore, "--dry-run")["preflight"]

    shop.docker("compose", "stop", "web")
    outcome = shop.haop(*restore, "--yes", code=3)["outcome"]
    assert second in messages(outcome, "missing").partition("the earlier image is")[0]
    assert first in messages(outcome, "missing").partition("the earlier image is")[2]

    shop.docker("compose", "rm", "--force", "web")
    assert second in messages(plan(), "missing")
    shop.up()
    assert second in messages(plan(), "missing")

    shop.docker("tag", first, f"{shop.name}-web")
    shop.up()
    assert (plan()["missing"], plan()["unknown"]) == ([], [])


def test_without_snapshots_the_image_is_named_as_unknown(shop):
    shop.protect()
    outcome = shop.haop(*update_and_migrate(shop), "--yes", code=3)["outcome"]
    assert shop.images[1] in messages(outcome, "unknown")


def test_image_that_only_compose_run_has_used_is_named_as_unknown(shop):
    shop.protect()
    shop.write()
    shop.haop("restore-point", "before")
    shop.write()
    shop.images.append(build(shop, 2))
    first, second = shop.images
    restore = ("restore", "cluster", "--to-name", "before", "--json")
    assert second in messages(shop.haop(*restore, "--dry-run")["preflight"], "unknown")

    shop.docker("tag", second, f"{shop.name}-web:2")
    shop.docker("rmi", f"{shop.name}-web")
    declare(shop, f"{shop.name}-web:2")
    new, _, earlier = messages(shop.haop(*restore, "--yes", code=3)["outcome"], "unknown").partition("the earlier")
    assert (second in new, first in earlier) == (True, True)


def test_lost_machine_does_not_start_the_image_that_has_migrated():
    def change(stack):
        declare(stack, f"{stack.name}-web")
        stack.images = [build(stack, 1)]
        stack.up()
        stack.haop("protect", "db", "--backup-files", "--exclude", "image of db", "--yes")
        stack.haop("restore-point", "first")  # it waits for a snapshot
        update_and_migrate(stack)

    with lost_stack(["protect"], change) as lost, lost.new_folder() as new:
        try:
            options = ("--line=original", "--to-name=between", "--production", "--yes", "--json")
            outcome = new.haop("restore", "machine", URL, *options, code=3)["outcome"]
            later, _, earlier = messages(outcome, "missing").partition("the earlier image is")
            assert (new.images[1] in later, new.images[0] in earlier) == (True, True)
            assert new.docker("compose", "ps", "--all", "--services").split() == ["db"]
        finally:
            new.docker("rmi", "--force", *new.images, code=None)
