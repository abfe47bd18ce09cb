"""The offsite copy of the backups, on S3."""

import json
import os
import re
import shutil
import subprocess
import textwrap
from datetime import timedelta
from functools import partial
from pathlib import Path

import pytest

from haop.backup import commands as backup
from haop.backup.choice import Target
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import load_folder
from haop.system.waiting import wait_until
from tests import support
from tests.backup.by_readme import rows_by_readme
from tests.backup.offsite import lose_all_disks, shop, start_offsite, store, store_path, sync_offsite
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.support import (
    await_archived,
    cleaned_up,
    flip_byte,
    record_of,
    repository,
    restored_rows,
    rows,
    second_project,
    switch_wal,
    take_backup,
    time_between_commits,
    write,
)
from tests.conftest import Haop
from tests.copies import copy_of
from tests.findings import assert_outcome, backup_disk

__all__ = ["shop", "store"]  # fixtures


def test_restore_from_an_older_copy_of_the_repository_names_the_store(shop, haop, caplog):
    where, place = ("-C", str(shop.project.root)), repository(shop)
    start_offsite(haop, shop)
    sync_offsite(shop)
    assert haop(*where, "down").code == 0
    snapshot = copy_of(place)
    start_offsite(haop, shop)
    write(shop, 11, 20)
    newest = take_backup(shop)
    sync_offsite(shop)
    lose_all_disks(haop, shop)
    snapshot.rename(place)
    haop(*where, "restore", "cluster", "--yes")
    assert rows(shop) == {*range(1, 11)}
    assert "the offsite store has later commits" in caplog.text
    sync_offsite(shop)
    assert newest in haop(*where, "backup", "list", "--offsite", "--json").out


@pytest.mark.core
def test_offsite_pitr_reads_object_versions_of_emptied_bucket(shop, store, haop):
    where = ("-C", str(shop.project.root))
    start_offsite(haop, shop)
    early = time_between_commits()
    write(shop, 11, 20)
    take_backup(shop)
    write(shop, 21, 30)
    assert haop(*where, "restore-point", "good").code == 0
    support.sql(shop, support.primary_of(shop), "DELETE FROM ledger", database="shop")
    newest = take_backup(shop)
    await_archived(shop)
    sync_offsite(shop)
    lose_all_disks(haop, shop)
    store.bucket.objects.all().delete()  # object lock keeps the versions
    assert store.contents(store_path(shop)) == {}

    (line,) = json.loads(haop(*where, "backup", "list", "--offsite", "--json").out)["lines"]
    assert (line["backups"][-1]["id"], [each["name"] for each in line["restore_points"]]) == (newest, ["good"])
    done = haop(*where, "restore", "cluster", "--to-name", "good", "--yes")
    again = Cluster.of(shop.project)
    assert_outcome(done, again, backup_disk(again))
    assert rows(again) == {*range(1, 31)}
    write(again, 31, 31)
    assert restored_rows(again, Target(time=early)) == {*range(1, 11)}
    assert restored_rows(again, Target()) == {*range(1, 32)}
    assert sync_offsite(again).offsite_synced_at


def download_by_readme(cluster, store, place):
    steps = re.search(r"(?ms)^    batch=.*?^    done\n", (repository(cluster) / "README.txt").read_text())[0]
    settings = {
        "STORE_TYPE": "s3",
        "STORE_PROVIDER": "Other",
        "STORE_ENDPOINT": store.url,
        "STORE_ACCESS_KEY_ID": KEY_ID,
        "STORE_SECRET_ACCESS_KEY": KEY,
        "CLOSED_TYPE": "crypt",
        "CLOSED_REMOTE": f"store:{store_path(cluster)}",
        "CLOSED_PASSWORD": subprocess.check_output(("rclone", "obscure", "to open it"), text=True).strip(),
    }
    environment = {f"RCLONE_CONFIG_{key}": value for key, value in settings.items()}
    environment |= {"PATH": os.environ["PATH"], "LINE": "closed:"}
    place.mkdir()
    subprocess.run(("sh", "-euc", textwrap.dedent(steps)), cwd=place, env=environment, umask=0o022, check=True)
    return place


def test_a_locked_store_restores_the_last_minute_also_without_haop_and_after_junk(shop, store, haop, folder):
    where, store.locked = ("-C", str(shop.project.root)), True
    start_offsite(haop, shop)
    write(shop, 11, 20)
    await_archived(shop)
    newest = sync_offsite(shop).offsite_backup
    write(shop, 21, 21)
    await_archived(shop)
    committed, copied = time_between_commits().timestamp(), repository(shop) / "offsite.copied"
    wait_until(lambda: int(copied.read_text()) > committed, deadline=180, pause=0.5, waiting_for="the next piece")
    intact = time_between_commits().isoformat()
    assert rows_by_readme(shop, download_by_readme(shop, store, folder / "store"), [newest], folder) == {*range(1, 22)}
    assert store.overwrites == []

    lose_all_disks(haop, shop)
    store.locked = False
    for name in store.contents(store_path(shop)):
        store.bucket.Object(name).put(Body=os.urandom(100))
    done = haop(*where, "backup", "list", "--offsite")
    assert (done.code, "--store-as-of" in done.err) == (1, True), done
    assert newest in haop(*where, "backup", "list", "--offsite", "--store-as-of", intact, "--json").out
    done = haop(*where, "restore", "cluster", "--store-as-of", intact, "--yes")
    again = Cluster.of(shop.project)
    assert rows(again) == {*range(1, 22)}, done
    sync_offsite(again)
    lines = json.loads(haop(*where, "backup", "list", "--offsite", "--json").out)["lines"]
    assert [(line["damaged"], bool(line["ranges"])) for line in lines] == [(True, False), (False, True)]


def test_restore_rehearsal_does_not_take_over_offsite_store(shop, store, haop):
    where = ("-C", str(shop.project.root))
    start_offsite(haop, shop)
    sync_offsite(shop)
    before = store.contents(store_path(shop))
    with second_project(shop, repository(shop).with_name("second-backups")) as rehearsal:
        haop("-C", str(rehearsal.project.root), "restore", "cluster", "--yes")
        write(rehearsal, -1, -1)
        switch_wal(rehearsal)
        take_backup(rehearsal)
        sync_offsite(rehearsal)
    after = store.contents(store_path(shop))
    assert len(after) > len(before)
    write(shop, 11, 20)
    await_archived(shop)
    sync_offsite(shop)
    assert "offsite-second-writer" in {finding.code for finding in status.observe(shop).findings}

    lose_all_disks(haop, shop)
    done = haop(*where, "restore", "cluster", "--yes")  # a stray write on a returned machine looks the same
    assert (done.code, len(re.findall(r"(?m)^  \S+: .*; last commit at 20", done.err))) == (2, 2), done
    assert "--line original" in done.err
    done = haop(*where, "restore", "cluster", "--line", "original", "--yes")
    again = Cluster.of(shop.project)
    assert_outcome(done, again, backup_disk(again))
    assert rows(again) == {*range(1, 21)}


def assert_truncated_upload_is_repeated(cluster, store):
    before = store.contents(store_path(cluster))
    whole = max(before, key=lambda name: len(before[name]))
    (info,) = {name for name in before if name.rpartition("/")[0] == whole.rsplit("/", 2)[0]}
    store.bucket.Object(whole).put(Body=before[whole][:10000])
    store.bucket.Object(info).delete()
    sync_offsite(cluster)
    after = store.contents(store_path(cluster))
    assert info in after
    assert len(after[whole]) > 0.9 * len(before[whole])


def test_encrypted_store_gives_a_copy_and_a_restore_the_state_before_a_commit(shop, store, haop):
    where, place = ("-C", str(shop.project.root)), shop.project.root.with_name(f"before-{os.getpid()}")
    start_offsite(haop, shop)
    sync_offsite(shop)
    assert_truncated_upload_is_repeated(shop, store)
    take_backup(shop)
    first, last = (str(record_of(shop, f"DELETE FROM ledger WHERE id > {kept}").lsn) for kept in (5, 0))
    await_archived(shop)
    sync_offsite(shop)
    lose_all_disks(haop, shop)
    stored = store.contents(store_path(shop))
    for name, content in stored.items():
        assert "wal" not in name
        assert not re.search(b"ledger|system_identifier", content)

    done = haop(*where, "copy", str(place), "--offsite", "--before", last, f"--first-port={support.free_ports(2)}")
    with cleaned_up(place) as copy:
        assert (done.code, rows(copy)) == (0, {*range(1, 6)}), done
        assert store.contents(store_path(shop)) == stored
        files = [path for path in place.rglob("*") if path.is_file() and path.stat().st_size < 2**16]
        assert [path for path in files if KEY.encode() in path.read_bytes()] == []
        assert not (copy.project.dot_haop / "fetched").exists()
    done = haop(*where, "restore", "cluster", "--before", first, "--yes")
    assert rows(Cluster.of(shop.project)) == {*range(1, 11)}, done


def test_offsite_errors_are_reported_and_block_no_write(shop: Cluster, store: Store, haop: Haop) -> None:
    env = shop.project.root / ".env"
    start_offsite(haop, shop)
    store.fault = 500
    assert "InternalError" in (sync_offsite(shop, fails=True).offsite_error or "")
    write(shop, 50, 50)
    store.fault, store.clock_ahead = None, timedelta(hours=1)
    assert "RequestTimeTooSkewed" in (sync_offsite(shop, fails=True).offsite_error or "")
    store.clock_ahead = timedelta()
    right = env.read_text()
    env.write_text(right.replace(KEY, "another"))
    assert "SignatureDoesNotMatch" in (
        sync_offsite(Cluster.of(load_folder(shop.project.root)), fails=True).offsite_error or ""
    )
    env.write_text(right)
    found = sync_offsite(Cluster.of(load_folder(shop.project.root)))
    assert (found.offsite_error, found.offsite_synced_at is not None) == (None, True)

    shop.runtime.stop("offsite")
    before = store.contents(store_path(shop))
    Path(repository(shop), "system_identifier").write_text("7\n")
    assert "the backups of another cluster" in (sync_offsite(shop, fails=True).offsite_error or "")
    assert store.contents(store_path(shop)) == before


def test_offsite_deletes_only_pruned_files(shop: Cluster, store: Store, haop: Haop) -> None:
    config, home = shop.project.root / "haop.toml", repository(shop)
    config.write_text(config.read_text().replace("times = []", 'times = []\nkeep = "1s"\nminimum = 1'))
    cluster = Cluster.of(load_folder(shop.project.root))
    start_offsite(haop, cluster)
    sync_offsite(cluster)
    (first,) = {path.stem for path in (home / "backups").glob("*.info")}
    before = store.contents(store_path(cluster)).keys()
    take_backup(cluster)
    sync_offsite(cluster)
    assert store.contents(store_path(cluster)).keys() > before
    assert backup.prune([BackupService.of(cluster)], lambda _: None) == [first]
    sync_offsite(cluster)
    removed = before - store.contents(store_path(cluster)).keys()
    assert len(removed) >= 2  # the backup and its .info; perhaps WAL

    store.denies_delete = True
    before = store.contents(store_path(cluster)).keys()
    take_backup(cluster)
    prune = partial(backup.prune, [BackupService.of(cluster)], lambda _: None)
    wait_until(prune, deadline=30, pause=0.5, waiting_for="the second backup to be older than a second")
    sync_offsite(cluster)
    assert store.contents(store_path(cluster)).keys() > before, "the copy needs no permission to delete"
    store.denies_delete = False
    sync_offsite(cluster)
    before = store.contents(store_path(cluster)).keys()
    for part in ("backups", "wal"):
        for path in (home / part).iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    sync_offsite(cluster)
    assert store.contents(store_path(cluster)).keys() >= before


def test_status_follows_the_store_through_commits_and_a_lost_backup(shop, store, haop):
    def verdict():
        await_archived(shop)
        BackupService.of(shop).read()  # the service confirms the primary's position
        return status.observe(shop).offsite

    start_offsite(haop, shop)
    verdict()
    first = sync_offsite(shop).offsite_backup
    assert verdict().answer == "not yet proved"
    shop.runtime.stop("offsite")
    support.sql(shop, support.primary_of(shop), "CHECKPOINT")
    assert verdict().lag_seconds == 0, "a checkpoint is no commit"
    support.sql(shop, support.primary_of(shop), "SELECT pg_switch_wal()")
    support.sql(shop, support.primary_of(shop), "CHECKPOINT")
    assert verdict().lag_seconds == 0, "nor is a new segment"
    before = time_between_commits()
    write(shop, 11, 11)
    assert 0 < verdict().lag_seconds <= (time_between_commits() - before).total_seconds()

    # The base backup is the largest object of its depth, and the repository's copy is damaged, too.
    prefix = store_path(shop).removeprefix(f"{BUCKET}/")
    backups = (each for each in store.bucket.objects.filter(Prefix=f"{prefix}/") if each.key.count("/") == 3)
    max(backups, key=lambda each: each.size).delete()
    flip_byte(next(repository(shop).glob(f"backups/{first}/base.tar.*")), 100)
    shop.runtime.start(shop.services()["offsite"])
    wait_until((repository(shop) / "offsite.unmendable").exists, deadline=120, waiting_for="the loss")
    found = json.loads(haop("-C", str(shop.project.root), "status", "--json").out)
    assert (found["offsite"]["answer"], found["restorable"]["offsite"]["until"]) == ("no", None)
    assert any(f"backups/{first} is lost" in each["message"] for each in found["findings"])

    take_backup(shop)
    sync_offsite(shop)
    assert verdict().answer == "not yet proved"
