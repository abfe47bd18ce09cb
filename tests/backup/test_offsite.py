"""The second copy of the backups, in a store like Amazon S3."""

import itertools
import re
import shutil
import socket
from collections.abc import Iterator
from datetime import timedelta
from functools import partial
from pathlib import Path

import psutil
import pytest

from haop.model.backups import Repository, Target
from haop.operations import backup
from haop.operations.backup import Store as Backups
from haop.operations.cluster import Cluster
from haop.project import load
from haop.sidecars.offsite import Offsite
from haop.waiting import wait_until
from tests import support
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.support import archived, await_archived, repository, restored, take, write
from tests.conftest import REQUIRED, Haop
from tests.findings import assert_outcome, backup_disk

_COUNT = itertools.count(1)


@pytest.fixture(scope="module")
def store(runtime: str) -> Iterator[Store]:
    """Where the copying service reaches it: for a container, the address of Docker's own bridge."""
    host = "127.0.0.1"
    if runtime == "local" and not shutil.which("rclone"):
        (pytest.fail if "rclone" in REQUIRED else pytest.skip)("rclone is not on this machine")
    if runtime == "compose":
        host = next(each.address for each in psutil.net_if_addrs()["docker0"] if each.family is socket.AF_INET)
    with Store(host).running() as made:
        yield made


@pytest.fixture
def shop(runtime: str, store: Store) -> Iterator[Cluster]:
    """A pair with backups; its copy is configured, and begins with `copied`."""
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        take(cluster)
        config, env = cluster.project.root / "haop.toml", cluster.project.root / ".env"
        config.write_text(f'{config.read_text()}\n[offsite]\nstore = "s3://{BUCKET}/{next(_COUNT)}"\n'
                          f'endpoint = "{store.url}"\n')  # fmt: skip
        env.write_text(f"{env.read_text()}OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=to open it\n")
        store.fault, store.clock_ahead, store.keeps = None, timedelta(), False
        again = Cluster.of(load(cluster.project.root))
        try:
            yield again
        finally:
            support.end(again)


def begin_copying(haop, cluster):
    assert_outcome(haop("-C", str(cluster.project.root), "up", "--yes"), cluster, backup_disk(cluster))


def copied(cluster: Cluster, *, fails: bool = False) -> Repository:
    """Copy now, not within a minute; what the backups' service then knows of it."""
    found = repository(cluster)
    for path in found.glob("offsite.*"):
        if path.suffix not in {".begun", ".aside", ".removed"}:
            path.unlink()
    cluster.runtime.stop("offsite")
    services = cluster.services()
    cluster.runtime.create(services, support.Quiet().step)
    cluster.runtime.start(services["offsite"])
    newest = max((path.stem for path in (found / "backups").glob("*.info")), default="")

    def is_done() -> bool:
        if fails:
            return any(found.glob("offsite.failed-*"))
        there = found / "offsite.backups"
        return (found / "offsite.copied").exists() and there.exists() and there.read_text().strip() >= newest

    wait_until(is_done, deadline=120, pause=0.1, waiting_for="the copy to fail" if fails else "the copy")
    return Backups.of(cluster).read()


def place_of(cluster: Cluster) -> str:
    offsite = cluster.project.spec.sidecars["offsite"]
    assert isinstance(offsite, Offsite)
    return offsite.store


@pytest.mark.core
def test_the_machine_is_lost_with_all_its_disks(shop: Cluster, store: Store, haop: Haop) -> None:
    where = ("-C", str(shop.project.root))
    begin_copying(haop, shop)
    take(shop)  # has only what has changed: its parent is needed, too
    write(shop, 11, 20)
    await_archived(shop)
    assert copied(shop).copied
    for name, content in store.contents(place_of(shop)).items():
        assert "wal" not in name
        assert not re.search(b"ledger|system_identifier", content)
    assert haop(*where, "down", "--volumes", "--yes").code == 0
    place = repository(shop)
    shutil.rmtree(place)
    place.mkdir()
    done = haop(*where, "up", "--from-backup", "--yes")
    again = Cluster.of(shop.project)
    assert_outcome(done, again, backup_disk(again))
    assert support.sql(again, support.primary_of(again), "SELECT count(*) FROM ledger", database="shop") == [(20,)]
    write(again, 21, 21)
    await_archived(again)
    take(again)
    assert restored(again, Target()) == {*range(1, 22)}
    assert copied(again).copied


def test_whatever_the_store_does_the_database_works(shop: Cluster, store: Store, haop: Haop) -> None:
    env = shop.project.root / ".env"
    begin_copying(haop, shop)
    store.fault = 500
    assert "InternalError" in (copied(shop, fails=True).uncopied or "")
    write(shop, 50, 50)
    store.fault, store.clock_ahead = None, timedelta(hours=1)
    assert "RequestTimeTooSkewed" in (copied(shop, fails=True).uncopied or "")
    store.clock_ahead = timedelta()
    right = env.read_text()
    env.write_text(right.replace(KEY, "another"))
    assert "SignatureDoesNotMatch" in (copied(Cluster.of(load(shop.project.root)), fails=True).uncopied or "")
    env.write_text(right)
    found = copied(Cluster.of(load(shop.project.root)))
    assert (found.uncopied, found.copied is not None) == (None, True)


def test_only_what_the_archive_has_removed_leaves_the_store(shop: Cluster, store: Store, haop: Haop) -> None:
    config, home = shop.project.root / "haop.toml", repository(shop)
    config.write_text(config.read_text().replace("times = []", 'times = []\nkeep = "1s"\nminimum = 1'))
    cluster = Cluster.of(load(shop.project.root))
    begin_copying(haop, cluster)
    copied(cluster)
    (first,) = {path.stem for path in (home / "backups").glob("*.info")}
    before = store.contents(place_of(cluster)).keys()
    take(cluster, full=True)
    copied(cluster)
    assert store.contents(place_of(cluster)).keys() > before
    assert backup.prune(Backups.of(cluster), lambda _: None) == [first]
    copied(cluster)
    removed = before - store.contents(place_of(cluster)).keys()
    assert len(removed) >= 2  # the backup and its .info; perhaps WAL
    before = store.contents(place_of(cluster)).keys()
    for part in ("backups", "wal"):
        for path in (home / part).iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    copied(cluster)
    assert store.contents(place_of(cluster)).keys() >= before


def test_a_key_that_may_not_delete_still_copies(shop: Cluster, store: Store, haop: Haop) -> None:
    config = shop.project.root / "haop.toml"
    config.write_text(config.read_text().replace("times = []", 'times = []\nkeep = "1s"\nminimum = 1'))
    cluster = Cluster.of(load(shop.project.root))
    begin_copying(haop, cluster)
    copied(cluster)
    before = store.contents(place_of(cluster)).keys()
    take(cluster, full=True)
    prune = partial(backup.prune, Backups.of(cluster), lambda _: None)
    assert wait_until(prune, deadline=30, pause=0.5, waiting_for="the first backup to be older than a second")
    store.keeps = True
    copied(cluster)
    assert store.contents(place_of(cluster)).keys() > before


def test_an_upload_that_was_cut_short_is_done_again(shop: Cluster, store: Store, haop: Haop) -> None:
    begin_copying(haop, shop)
    copied(shop)
    before = store.contents(place_of(shop))
    whole = max(before, key=lambda name: len(before[name]))
    (info,) = {name for name in before if name != whole and name.rpartition("/")[0] == whole.rpartition("/")[0]}
    store.bucket.Object(whole).put(Body=before[whole][:10000])
    store.bucket.Object(info).delete()
    copied(shop)
    after = store.contents(place_of(shop))
    assert info in after
    assert len(after[whole]) > 0.9 * len(before[whole])


def test_a_bucket_of_another_cluster_is_left_alone(shop: Cluster, store: Store, haop: Haop) -> None:
    begin_copying(haop, shop)
    copied(shop)
    before = store.contents(place_of(shop))
    Path(repository(shop), "system_identifier").write_text("7\n")
    assert "the backups of another cluster" in (copied(shop, fails=True).uncopied or "")
    assert store.contents(place_of(shop)) == before
