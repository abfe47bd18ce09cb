"""A large backup is unpacked while it arrives from the offsite store."""

import os
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from haop.model.service import State
from haop.restore import early_unpack
from haop.system.waiting import wait_until
from tests import support
from tests.backup.offsite import lose_all_disks, shop, start_offsite, store, sync_offsite
from tests.backup.support import await_archived, repository, rows, take_backup, write
from tests.findings import assert_outcome, backup_disk

__all__ = ["shop", "store"]  # fixtures

_NOISE = """CREATE TABLE noise AS SELECT string_agg(sha512(uuid_send(gen_random_uuid())), '') AS bytes
    FROM generate_series(1, 640000) AS n GROUP BY n / 1000"""  # 40 MB that do not compress
_DIGEST = "SELECT md5(string_agg(md5(bytes), '' ORDER BY md5(bytes))) FROM noise"


@pytest.mark.runtimes("local")
def test_early_copy_is_used_only_if_it_is_whole_and_never_left_behind(shop, store, haop):
    restore = ("-C", str(shop.project.root), "restore", "cluster", "--line", "original", "--yes")
    data = Path(support.sql(shop, "db1", "SHOW data_directory")[0][0])
    home = data.parents[1]

    def sql(statement):
        return support.sql(shop, support.primary_of(shop), statement, database="shop")

    sql(_NOISE)
    digest, backup = sql(_DIGEST), take_backup(shop)
    start_offsite(haop, shop)
    write(shop, 11, 20)
    await_archived(shop)
    sync_offsite(shop)
    lose_all_disks(haop, shop)

    def during_download(action):
        """Hold the download until the unpacking has begun, and then call `action` with its folder."""

        def on_request(_method):
            if any(repository(shop).glob(".fetch.*")):
                found = wait_until(lambda: [*home.glob(f"*/*.parts/{backup}")], deadline=30, waiting_for="the folder")
                store.on_request = lambda _: None
                action(found[0])

        store.on_request = on_request

    def assert_restored():
        assert_outcome(haop(*restore), shop, backup_disk(shop))
        assert (sql(_DIGEST), rows(shop)) == (digest, {*range(1, 21)})

    during_download(lambda _: setattr(store, "fault", 403))
    done = haop(*restore)
    store.fault = None
    assert (done.code, "the offsite store cannot be read" in done.err) == (1, True), done
    assert [*home.glob("*/data.*"), *repository(shop).glob(".fetch.*")] == []

    opened = []  # an open folder keeps its inode's number from being used again
    during_download(lambda folder: opened.append(os.open(folder, os.O_RDONLY)))
    assert_restored()
    assert os.path.samestat(os.fstat(opened[0]), data.stat())
    os.close(opened.pop())

    lose_all_disks(haop, shop)
    during_download(lambda folder: opened.append((folder / "not_in_the_manifest").write_text("stray")))
    assert_restored()
    assert opened
    assert not (data / "not_in_the_manifest").exists()


@pytest.mark.parametrize(("state", "gibibytes"), [(State.ABSENT, 5), (State.RUNNING, 9)])
def test_early_copy_leaves_the_room_that_the_check_of_a_running_container_demands(monkeypatch, state, gibibytes):
    """That check comes after the download, and would refuse a restore that fits without the early copy."""
    monkeypatch.setattr(early_unpack, "RESTORING_NODE", Mock())
    monkeypatch.setattr(early_unpack.choice, "wal_run", lambda *_: Mock(segments=()))
    service = MagicMock(**{"cluster.project.spec.hosts": (), "cluster.runtime.state.return_value.state": state})
    backup = Mock(id="full", kibibytes=4 * 2**20, stored_bytes=2**30)
    content = Mock(backups=[backup], chain=lambda _: ["full"], segment_bytes=2**24)
    with early_unpack.EarlyUnpack(service, "db").beside_download(content, backup):
        pass
    assert service.run_isolated.call_args.args[0] == ("unpack_early", "full", str(gibibytes * 2**20))
