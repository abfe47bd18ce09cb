"""No command in a copy of the project's folder acts on the original's cluster."""

import re
import shutil
from pathlib import Path

import pytest

from haop.application import releases
from haop.cli.policy import Policy
from haop.core.project import load, project_folder
from tests import support
from tests.backup.support import with_repository
from tests.cli.runnable import RUNNABLE
from tests.copies import assert_refused, copy_of

pytestmark = pytest.mark.quick

REFUSED = (
    "protect --undo", "protect --accept-data",
    "adopt --afresh", "adopt --undo", "adopt --use-files", "adopt --discard-files", "backup prune", "backup unkeep x",
    "down --volumes", "drill failover", "drill run null", "drill suite", "follow --stop", "move elsewhere",
    "move --back", "rebuild db2", "rejoin db2",
    "undo 0/1", "restore rows a --where b",
    "restore table orders --latest", "restore file a", "restore cluster --latest",
    "restore machine --production", "restore deployment",
    "salvage remove x", "up", "upgrade", "upgrade --to 19", "upgrade --back", "upgrade --finish",
)  # fmt: skip
ACTING = (
    "psql", "dsn", "down", "restart db1", "switchover", "failover", "render", "backup", "backup keep x",
    "restore-point x", "acknowledge", "doctor --fix", "drill heal", "drill restore", "guard pause", "guard resume",
    "guard stop", "guard uninstall", "promote",
)  # fmt: skip
PROBE = "salvage remove --older 1d --yes"


def started(folder, runtime):
    """A project with backups, and the records of a first start."""
    project = with_repository(support.make_project(folder / "shop", runtime=runtime), folder / "backups").project
    (project.dot_haop / "local").mkdir(exist_ok=True)
    project_folder.claim(project)
    return project.root


@pytest.fixture
def shop(folder):
    return started(folder, "local")


def edit(path, pattern, new):
    path.write_text(re.sub(pattern, new, path.read_text()))


def test_every_destructive_command_is_tried_here():
    destructive = [name for name, command in RUNNABLE.items() if Policy.of(command.callback).destroys]
    assert [name for name in destructive if not any(each.startswith(name) for each in REFUSED)] == []


def test_commands_that_act_on_the_cluster_are_refused_in_a_copy(shop):
    copy = copy_of(shop)
    for command in (*REFUSED, *ACTING):
        assert_refused(copy, shop, command)


@pytest.mark.parametrize("command", ["psql", "dsn", "down"])
def test_a_command_runs_in_the_main_folder_and_after_a_take_over(shop, haop, command):
    copy = copy_of(shop)
    assert "is a copy" not in haop("-C", "shop", command).err
    assert haop("-C", str(copy), "join", "--take-over").code == 0
    assert "is a copy" not in haop("-C", str(copy), command).err


def test_the_former_folder_is_refused_after_a_take_over_until_it_takes_over_again(shop, haop):
    copy = copy_of(shop)
    assert haop("-C", str(copy), "join", "--take-over").code == 0
    assert_refused(shop, copy, PROBE)
    assert haop("-C", "shop", "join", "--take-over").code == 0
    assert_refused(copy, shop, PROBE)


def test_the_own_folder_may_be_renamed_moved_or_reached_by_a_link(shop, folder, haop):
    copy, renamed = copy_of(shop), shop.rename(folder / "renamed")
    edit(renamed / ".env", "^", "# edited\n")
    assert_refused(copy, renamed, PROBE)
    assert haop("-C", "renamed", *PROBE.split()).code == 0
    (folder / "disk").mkdir()
    renamed.symlink_to(moved := renamed.rename(folder / "disk/shop"))
    assert haop("-C", "renamed", *PROBE.split()).code == 0
    assert_refused(copy, moved, PROBE)


@pytest.mark.parametrize("why", ["original is gone", "nothing is shared", "taken over"])
def test_a_copy_may_delete_if(shop, haop, why):
    copy = copy_of(shop)
    if why == "original is gone":
        shutil.rmtree(shop)
    elif why == "nothing is shared":
        edit(copy / "haop.toml", '/backups"', '/others"')
    else:
        assert haop("-C", str(copy), "join", "--take-over").code == 0
    assert project_folder.find(load(copy)) == (copy if why == "taken over" else None)


def test_damaged_record_refuses_only_what_deletes(shop, haop):
    (shop / ".haop" / "folder.json").write_text("{")
    assert (haop("-C", "shop", *PROBE.split()).code, haop("-C", "shop", "down").code) == (2, 0)


def test_an_original_with_a_typo_is_protected(shop):
    copy = copy_of(shop)
    (shop / "haop.toml").write_text("[")
    assert_refused(copy, shop, PROBE)


@pytest.mark.parametrize("runtime", ["compose", "hosts"])
def test_a_copy_neither_starts_nor_stops_nor_queries_containers(folder, runtime):
    copy = copy_of(shop := started(folder, runtime))
    for command in ("up", "restart db2", "down", "psql"):
        assert_refused(copy, shop, command)


def test_a_copy_with_another_id_does_not_write_into_the_backups(folder):
    copy = copy_of(shop := started(folder, "compose"))
    edit(copy / ".env", "CLUSTER_ID=", "CLUSTER_ID=0")
    assert_refused(copy, shop, "up")


@pytest.mark.parametrize(
    ("newest_first", "expected"),
    [
        ([], None),
        ([("running", "/srv/2"), ("running", "/srv/1")], "/srv/2"),
        ([("created", "/srv/copy"), ("running", "/srv/1")], "/srv/1"),
        ([("exited", "/srv/2"), ("exited", "/srv/1")], "/srv/2"),
    ],
)
def test_a_stack_runs_from_the_folder_of_its_newest_container(newest_first, expected):
    label = "com.docker.compose.project.working_dir"
    containers = [{"State": state, "Labels": {label: folder}} for state, folder in newest_first]
    assert releases.last_deployed(containers) == (expected and Path(expected))
