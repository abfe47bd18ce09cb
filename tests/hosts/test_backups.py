"""Backups of a Patroni cluster: the commands are the same, and the archive is on one of the hosts."""

import json
import re
import shutil
from collections.abc import Iterator

import pytest

from haop.backup import ending
from haop.backup.choice import Target
from haop.cluster import Cluster
from haop.operations import up
from tests import support
from tests.backup.support import archived, await_archived, repository, restored_rows, take_backup, write
from tests.conftest import Haop, require_compose
from tests.findings import assert_outcome, backup_disk


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    require_compose()
    with archived("hosts") as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        yield cluster


def rows(cluster: Cluster) -> set[int]:
    found = support.sql(cluster, support.primary_of(cluster), "SELECT id FROM ledger", database="shop")
    return {int(str(row[0])) for row in found}


def test_archive_follows_switchover_and_table_is_restored(haop: Haop, shop: Cluster) -> None:
    where = ("-C", str(shop.project.root))
    assert haop(*where, "switchover", "--yes").code == 0
    write(shop, 11, 20)
    assert haop(*where, "restore-point", "good").code == 0
    support.sql(shop, support.primary_of(shop), "DELETE FROM ledger WHERE id > 5", database="shop")
    done = haop(*where, "restore", "--table", "ledger", "--to-name", "good")
    assert done.code == 0, done.err
    assert re.search(r"^restored_\w+\.ledger has 20 rows", done.out, re.MULTILINE), done.out
    await_archived(shop)
    assert restored_rows(shop, Target()) == {*range(1, 6)}


@pytest.mark.slow
def test_restore_drill_loses_no_write(haop: Haop, shop: Cluster) -> None:
    done = haop("-C", str(shop.project.root), "drill", "restore", "--yes", "--json")
    assert done.code == 0, done.err
    assert json.loads(done.out)["lost"] == []


def test_cluster_is_restored_and_archiving_continues(haop: Haop, shop: Cluster) -> None:
    where = ("-C", str(shop.project.root))
    assert haop(*where, "restore-point", "before").code == 0
    known = rows(shop)
    write(shop, 50, 60)
    done = haop(*where, "restore", "--to-name", "before", "--yes")
    assert_outcome(done, shop, backup_disk(shop))
    assert rows(shop) == known
    write(shop, 70, 70)
    await_archived(shop)
    assert restored_rows(shop, Target()) == {*known, 70}
    ((node, kept),) = re.findall(r"docker exec \S+-(db\d)-1 rm -rf (\S+)", done.out)
    assert support.run_shell_on_node(shop, node, f"ls {kept}/PG_VERSION")


def test_up_from_backup_after_loss_of_all_nodes(haop: Haop, shop: Cluster) -> None:
    where, known = ("-C", str(shop.project.root)), rows(shop)
    await_archived(shop)
    assert haop(*where, "down", "--volumes", "--yes").code == 0
    plain_up = haop(*where, "up", "--yes")
    assert (plain_up.code, "haop up --from-backup" in plain_up.err) == (2, True), plain_up.err
    done = haop(*where, "up", "--from-backup", "--yes")
    assert_outcome(done, shop, backup_disk(shop))
    assert rows(shop) == known
    write(shop, 80, 80)
    await_archived(shop)


@pytest.mark.slow
def test_only_an_emptied_repository_is_reported_as_reinitialised(haop, shop):
    """Patroni creates the archive's slot, so the slot does not show that there was an archive."""
    where = ("-C", str(shop.project.root))
    assert_outcome(haop(*where, "status"), shop, backup_disk(shop))
    assert haop(*where, "down").code == 0
    shutil.rmtree(repository(shop))
    repository(shop).mkdir()
    haop(*where, "up")
    await_archived(shop)
    take_backup(shop)
    assert_outcome(haop(*where, "status"), shop, {"backup-anew", *backup_disk(shop)})


@pytest.mark.slow
def test_the_history_of_another_system_identifier_is_set_aside(haop: Haop, shop: Cluster) -> None:
    """As after an upgrade; here the repository gets the other identifier, and not the primary."""
    where = ("-C", str(shop.project.root))
    shop.runtime.stop("backup")
    (repository(shop) / "system_identifier").write_text("7001\n")
    ending.resume_archive(shop, support.Quiet(), is_other_cluster=True)
    up.up(shop, support.Quiet())
    ending.take_first_backup(shop, support.Quiet())
    assert_outcome(haop(*where, "status"), shop, backup_disk(shop))
    found = json.loads(haop(*where, "backup", "list", "--json").out)
    assert (len(found["backups"]), [each["line"] for each in found["former"]]) == (1, ["7001"])
    assert restored_rows(shop, Target()) == rows(shop)
