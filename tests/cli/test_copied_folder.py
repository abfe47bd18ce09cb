"""No command in a copy of the project's folder deletes or replaces the original's data or backups."""

import re
import shutil

import pytest

from haop.cli.commands.cluster import up
from haop.cli.copied_folder import require_project_folder
from haop.cli.policy import Policy
from haop.core.cluster import Cluster
from haop.core.project import applied, audit, load, project_folder
from haop.core.state.records import replacement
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
    "restore machine --production",
    "salvage remove x", "up", "upgrade", "upgrade --to 19", "upgrade --back", "upgrade --finish",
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


def test_destructive_commands_are_refused_in_a_copy(shop):
    copy = copy_of(shop)
    for command in (*REFUSED, "restart db1", "switchover", "failover"):  # they would start the copy's stale data
        assert_refused(copy, shop, command)


@pytest.mark.parametrize("command", ["psql", "dsn", "down"])
def test_a_command_in_a_copy_says_that_it_uses_the_original(shop, haop, command):
    copy = copy_of(shop)
    assert f"is a copy of {shop}, so haop {command} uses that cluster" in haop("-C", str(copy), command).err
    assert "is a copy" not in haop("-C", "shop", command).err
    assert haop("-C", str(copy), "join", "--take-over").code == 0
    assert "is a copy" not in haop("-C", str(copy), command).err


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


@pytest.mark.parametrize(
    ("file", "pattern", "new"),
    [
        (".env", "CLUSTER_ID=", "CLUSTER_ID=0"),
        ("haop.toml", r"(?m)^times = \[\]", 'keep = "1d"'),
        ("haop.toml", r"(?m)^times = \[\]", "minimum = 1"),
    ],
)
def test_up_in_a_copy_does_not_endanger_the_backups(folder, file, pattern, new):
    copy = copy_of(shop := started(folder, "compose"))
    edit(copy / file, pattern, new)
    assert_refused(copy, shop, "up")
    assert_refused(copy, shop, "restart db2")


@pytest.mark.parametrize("change", ["ports", "retention", "records"])
def test_up_in_a_copy_over_hosts_neither_moves_nor_empties_the_original(folder, change):
    copy = copy_of(shop := started(folder, "hosts"))
    if change == "records":
        replacement.begin(load(copy), "restore", are_older=True, is_other_cluster=False)
    elif change == "ports":
        edit(copy / "haop.toml", rf"port = {load(copy).spec.nodes[0].port}\b", "port = 15432")
    else:
        edit(copy / "haop.toml", r"(?m)^times = \[\]", 'keep = "1d"')
    if change in {"ports", "retention"}:  # else the edit would count as what the copy has applied
        files = {name: (shop / name).read_bytes() for name in ("haop.toml", ".env")}
        applied.publish(load(copy).applied.parent, files)
    assert_refused(copy, shop, "up")


def test_release_with_outdated_records_applies_its_configuration_over_hosts(folder):
    release = copy_of(shop := started(folder, "hosts"))
    edit(shop / "haop.toml", r"(?m)^times = \[\]", 'times = ["03:00"]')
    assert require_project_folder(Cluster.of(load(release)), Policy.of(up), {}) == shop


def test_without_etcd_the_folder_that_applied_last_starts_the_hosts(folder):
    release = copy_of(shop := started(folder, "hosts"))
    edit(release / "haop.toml", r"(?m)^times = \[\]", 'keep = "1d"')
    audit.record(load(release), "up", "")
    assert require_project_folder(Cluster.of(load(release)), Policy.of(up), {}) == shop
    audit.record(load(shop), "up", "")
    assert_refused(release, shop, "up")
