"""Backups of a Patroni cluster: the commands are the same, and the archive is on one of the hosts."""

from collections.abc import Iterator

import pytest

from haop.cluster import Cluster
from tests import support
from tests.backup.support import archived, await_archived, take_backup, write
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


def test_up_from_backup_after_loss_of_all_nodes(haop: Haop, shop: Cluster) -> None:
    where, known = ("-C", str(shop.project.root)), rows(shop)
    await_archived(shop)
    assert haop(*where, "down").code == 0
    refused = haop(*where, "up", "--from-backup", "--yes")
    assert (refused.code, "already have data" in refused.err) == (2, True), refused.err
    assert haop(*where, "down", "--volumes", "--yes").code == 0
    plain_up = haop(*where, "up", "--yes")
    assert (plain_up.code, "haop up --from-backup" in plain_up.err) == (2, True), plain_up.err
    done = haop(*where, "up", "--from-backup", "--yes")
    assert_outcome(done, shop, backup_disk(shop))
    assert rows(shop) == known
    write(shop, 80, 80)
    await_archived(shop)
