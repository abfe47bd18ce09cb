"""A monthly backup in the offsite store, on real servers."""

import json
import shutil

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load_folder
from tests.backup.offsite import shop, store, store_path, sync_offsite
from tests.backup.support import repository, rows, switch_wal, take_backup, write

__all__ = ["shop", "store"]


@pytest.mark.timeout(400)
def test_monthly_backup_outlives_the_machine_and_then_expires(shop, store, haop):
    config, home = shop.project.root / "haop.toml", repository(shop)

    def run(*arguments):
        done = haop("-C", str(shop.project.root), *arguments)
        assert done.code == 0, done
        return done.out

    def configure(old, new):
        config.write_text(config.read_text().replace(old, new))
        run("up", "--yes")
        return Cluster.of(load_folder(shop.project.root))

    def restore_on_empty_disks(*target):
        run("down", "--volumes", "--yes")
        shutil.rmtree(home)
        home.mkdir()
        run("restore", "cluster", "--yes", *target)

    def monthly(listed):
        return [(each["id"], each["later_wal"]) for each in listed["backups"] if each["monthly"]]

    keys = 'times = []\nkeep = "0s"\nminimum = 1\naccept_same_disk = true'
    config.write_text(config.read_text().replace("keep_monthly = 0", "keep_monthly = 1"))
    cluster = configure("times = []", keys)
    (first,) = (path.stem for path in home.glob("backups/*.info"))
    for number in (11, 12, 13):
        switch_wal(cluster)
        write(cluster, number, number)
        take_backup(cluster)
    sync_offsite(cluster)
    assert run("backup", "prune", "--yes").count("Z") == 2
    run("backup", "verify")
    assert "monthly" in run("backup", "list")
    sync_offsite(cluster)
    (line,) = json.loads(run("backup", "list", "--offsite", "--json"))["lines"]
    assert [name for name, _ in monthly(line)] == [first]

    restore_on_empty_disks()
    run("backup", "prune", "--yes")
    assert monthly(json.loads(run("backup", "list", "--json"))) == [(first, False)]
    sync_offsite(cluster)
    restore_on_empty_disks("--to-name", first)  # from the line of the restored cluster
    assert rows(cluster) == {*range(1, 11)}

    take_backup(cluster)
    run("backup", "prune", "--yes")
    sync_offsite(cluster)
    size = next(home.glob(f"backups/{first}/base.tar.*")).stat().st_size
    before = store.contents(store_path(cluster))
    cluster = configure("keep_monthly = 1", "keep_monthly = 0")
    assert run("backup", "prune", "--yes") == f"removed {first}\n"
    sync_offsite(cluster)
    assert sum(len(before[name]) for name in before.keys() - store.contents(store_path(cluster))) > size
