"""Backups of a Patroni cluster: the archive is on one of the hosts, and several folders lead to it."""

import shlex
import shutil
import socket
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.project import toml_text
from tests import support, terminal
from tests.backup.support import archived, await_archived, take_backup, write
from tests.conftest import Haop, require_compose
from tests.copies import assert_refused, copy_of
from tests.findings import assert_outcome, backup_disk

HAOP = f"{shlex.quote(sys.executable)} -m haop"
DELETING = "salvage remove --older 1d --yes"  # it needs the lock in etcd, and an operator's own folder


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    require_compose()
    with archived("hosts") as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        yield cluster


@pytest.fixture
def second(haop: Haop, shop: Cluster, folder: Path) -> Path:
    """The folder of a second operator."""
    (clone := folder / "clone").mkdir()
    shutil.copy(shop.project.root / "haop.toml", clone)
    assert haop("-C", str(clone), "join").code == 0
    return clone


def set_key(root: Path, table: str, key: str, value: object) -> None:
    config = root / "haop.toml"
    config.write_text(toml_text.with_key(config.read_text(), table, key, value))


def rows(cluster: Cluster) -> set[int]:
    found = support.sql(cluster, support.primary_of(cluster), "SELECT id FROM ledger", database="shop")
    return {int(str(row[0])) for row in found}


def test_question_admits_another_operator_and_notices_the_change(haop: Haop, shop: Cluster, second: Path) -> None:
    root = shop.project.root
    release = copy_of(root, second.with_name("release"))  # its records miss the other operator's change

    def answer() -> str:
        set_key(second, "postgres.parameters", "work_mem", "7MB")
        assert_outcome(haop("-C", str(second), "up"), shop, backup_disk(shop))
        return "y"

    printed = terminal.run(f"{HAOP} restart", root, answers={"y/N": answer}, code=2)
    assert "another command has changed the cluster" in " ".join(printed.split())
    assert support.sql(shop, support.primary_of(shop), "SHOW work_mem") == [("7MB",)]

    assert haop("-C", str(release), "join", "--take-over").code == 0
    set_key(release, "postgres.parameters", "work_mem", "8MB")
    assert_outcome(haop("-C", str(release), "up"), shop, backup_disk(shop))
    assert support.sql(shop, support.primary_of(shop), "SHOW work_mem") == [("8MB",)]
    shutil.copy(release / "haop.toml", root)


def test_pull_admits_another_operator(haop: Haop, shop: Cluster, second: Path) -> None:
    with ThreadPoolExecutor() as pool, socket.create_server(("127.0.0.1", 0)) as silent_registry:
        silent_registry.settimeout(120)
        image = f"127.0.0.1:{silent_registry.getsockname()[1]}/postgres:{shop.project.spec.postgres}"
        set_key(second, "compose", "image", image)
        pulling = pool.submit(terminal.run, f"{HAOP} up --yes", second, code=1)
        with silent_registry.accept()[0]:
            done = haop("-C", str(shop.project.root), *DELETING.split())
    assert done.code == 0, done.err
    pulling.result()
    assert_outcome(haop("-C", str(shop.project.root), "status"), shop, backup_disk(shop))


def test_copy_of_an_operators_folder_deletes_nothing(haop: Haop, shop: Cluster, second: Path) -> None:
    for own in (shop.project.root, second):
        copy = copy_of(own, second.with_name(f"{own.name}-staging"))
        for command in (DELETING, "down --volumes --yes", "restore cluster --latest --yes", "backup prune --yes"):
            assert_refused(copy, own, command)
        assert haop("-C", str(own), *DELETING.split()).code == 0
    assert haop("-C", str(copy), "join", "--take-over").code == haop("-C", str(copy), *DELETING.split()).code == 0


def test_copy_with_another_name_deletes_nothing(haop: Haop, shop: Cluster, folder: Path) -> None:
    known, copy = rows(shop), copy_of(shop.project.root, folder / "staging")
    set_key(copy, "cluster", "name", f"{shop.project.spec.name}-staging")
    refused = haop("-C", str(copy), "down", "--volumes", "--yes")
    assert rows(shop) == known
    assert (refused.code, "former name" in refused.err) == (2, True), refused.err
    shutil.rmtree(copy / ".haop")  # `stack/` still names the original's volumes
    done = haop("-C", str(copy), "down", "--volumes", "--yes")
    assert (done.code, rows(shop)) == (0, known), done.err


def test_restore_after_loss_of_all_nodes(haop: Haop, shop: Cluster) -> None:
    where, known = ("-C", str(shop.project.root)), rows(shop)
    await_archived(shop)
    assert haop(*where, "down").code == 0
    refused = haop(*where, "restore", "cluster", "--yes")
    assert (refused.code, "restore to which moment?" in refused.err) == (2, True), refused.err
    assert haop(*where, "down", "--volumes", "--yes").code == 0
    plain_up = haop(*where, "up", "--yes")
    assert (plain_up.code, "haop restore cluster" in plain_up.err) == (2, True), plain_up.err
    done = haop(*where, "restore", "cluster", "--yes")
    assert_outcome(done, shop, backup_disk(shop))
    assert rows(shop) == known
    write(shop, 80, 80)
    await_archived(shop)
