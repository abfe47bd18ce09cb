"""restic's container with each kind of offsite store."""

import os
import re
import time
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from haop.application.compose_project import ComposeProject
from haop.application.stack import Database, Stack
from haop.backup.config import Archive
from haop.backup.files import jobs, restore, timer
from haop.backup.files.choice import Choice
from haop.backup.files.manifest import Manifest
from haop.backup.files.protocol import Check, Inspect, Prune, Repair, SnapshotsLost, StructureCheck
from haop.backup.files.records import Selection
from haop.backup.files.status import StatusStore
from haop.backup.files.task import Task
from haop.clients.docker import file_workers
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests.backup.files.application import described, write
from tests.backup.files.stores import files, revive_locks, store
from tests.backup.sftp import new_key
from tests.backup.store import BUCKET, KEY
from tests.bridge import docker_bridge
from tests.core.compose.stacks import docker
from tests.journeys import stores
from tests.releases.versions import CHECKOUT

__all__ = ["files", "store"]  # fixtures


def test_base_of_the_image_names_a_debian_with_restic_of_0_17_or_newer():
    # That version has brought --insecure-no-password, and the exit codes 10 and 11. Debian 12 has 0.14.
    assert "\nFROM python:3.15-slim-trixie\n" in (CHECKOUT / "compose/monitoring/Dockerfile").read_text()


def test_locked_store_gets_snapshots_without_locks_or_pruning(files, store):
    store.locked = True
    files.take()
    write(files.folder / "second", "text")

    taken = files.take(checks=True)

    assert (taken.refuses_deletion, taken.check) == (True, StructureCheck())
    assert files.repository.run(Prune(keep_seconds=0), int, print) == 0
    assert files.repository.run(Check(reads_all=False), str, print) == ""
    assert store.overwrites == []
    assert [name for name in store.contents(f"{BUCKET}/shop") if "/locks/" in name] == []
    files.connect_s3(store, as_of=datetime.now(UTC))  # it lists no versions
    assert files.restored() == described(files.folder)

    files.connect_s3(store)
    store.locked = False
    truncate(store, "/data/")
    store.locked = True
    assert "unexpected file size" in files.take(checks=True).check.damage


def test_temporary_error_of_a_deletion_keeps_the_locks(files, store):
    store.fails_delete = "deletion-test"

    assert not files.take().refuses_deletion
    assert {method for method, url, _ in store.requests if "/locks/" in url} >= {"PUT", "DELETE"}


def test_lock_of_another_machine_stays_and_its_own_machine_removes_it(files, store):
    files.take()
    own = files.repository
    own.run(Prune(keep_seconds=3600), int, print)
    revive_locks(store)

    files.repository = replace(own, cluster_id="4567")
    with pytest.raises(HaopError, match="another machine has locked the snapshots"):
        files.take()

    files.repository = own
    files.take()


def test_bucket_with_versions_is_read_as_of_a_time(files, store):
    assert not files.take().refuses_deletion
    time.sleep(1.1)  # a version's time has whole seconds
    before = datetime.now(UTC)
    time.sleep(1.1)
    for number, (name, content) in enumerate(store.contents(f"{BUCKET}/shop").items()):
        assert b"an upload" not in content
        store.bucket.put_object(Key=name, Body=b"junk")
        if number % 2:
            store.bucket.Object(name).delete()

    files.connect_s3(store, before)

    assert files.restored() == described(files.folder)


def test_timer_takes_snapshots_into_the_store_and_shows_no_secret(files, store, folder):
    project = {"name": files.name, "folder": str(files.folder)}
    manifest = Manifest(project=project, project_name="", database="db", user=0, group=0, mounts=(files.mount,))
    for name in ("ca.crt", "haop.crt", "haop.key"):
        write(folder / name, "unused without etcd")
    task = Task(
        stack=Stack(ComposeProject(**project, files=()), (Database("db"),)),
        repository=files.repository,
        selection=Selection(manifest=manifest, private=(), omitted={}, known=(), closed={}),
        archive=Archive(repository="/of/another/host"),
        status=StatusStore(str(folder), (), ""),
        tags={},
    )
    names = [name(files.name) for name in (timer.container_name, jobs.container_name)]
    try:
        timer.start(task)
        wait_until(
            lambda: any("/snapshots/" in name for name in store.contents(f"{BUCKET}/shop")),
            deadline=120,
            pause=1,
            waiting_for="the timer's snapshot",
        )
        assert not any(secret in docker("inspect", names[0]) for secret in (KEY, "to open it"))
    finally:
        for name in names:
            file_workers.stop(Docker(), name)
    assert files.restored() == described(files.folder)


def test_failing_store_ends_the_job_with_the_reason(files, store):
    store.fault = 500
    with pytest.raises(HaopError, match=r"Internal ?(Server )?Error"):
        files.take()


@pytest.mark.parametrize("serve", [stores.sftp, stores.sftp_with_password])
def test_sftp_store_is_listed_and_needs_the_pinned_host_key(files, folder, serve):
    with serve(folder, docker_bridge()) as server:
        files.connect(server.url, server.variables)
        assert not files.take().refuses_deletion
        for pack in folder.rglob("haop-files/data/*/*"):
            pack.unlink()
        with pytest.raises(SnapshotsLost, match="data"):
            files.take()
        files.take(Inspect(is_loss_reported=True))
        assert files.restored() == described(files.folder)
        os.truncate(max(folder.rglob("repository-2/data/*/*"), key=os.path.getsize), 100)
        assert "unexpected file size" in files.take(checks=True).check.damage

        other = replace(files.repository.store, host_keys=(new_key(folder / "other"),))
        files.repository = replace(files.repository, store=other)
        with pytest.raises(HaopError, match="Host key verification failed"):
            files.take()


def delete(store, part):
    for name in store.contents(f"{BUCKET}/shop"):
        if part in name:
            store.bucket.Object(name).delete()


def truncate(store, part):
    for name, content in store.contents(f"{BUCKET}/shop").items():
        if part in name:
            store.bucket.put_object(Key=name, Body=content[:100])


def test_check_after_a_snapshot_locks_only_to_confirm_damage_that_the_cache_hides(files, store):
    def locks():
        return sum(method == "PUT" and "/locks/" in url for method, url, _ in store.requests)

    assert (files.take(checks=True).check, locks()) == (StructureCheck(), 1)  # that of the snapshot
    assert (files.repository.run(Check(reads_all=False), str, print), locks()) == ("", 1)
    truncate(store, "/index/")
    assert "error loading index" in files.take(checks=True).check.damage
    assert locks() == 3


def test_repair_of_a_truncated_snapshot_begins_a_new_repository(files, store):
    files.take()
    truncate(store, "/snapshots/")
    whole = files.take().snapshot

    assert not files.repository.run(Repair(of_snapshots=False), bool, print)

    with pytest.raises(SnapshotsLost, match="a snapshot in restic's repository was unreadable"):
        files.take(Inspect(whole))
    assert files.take(Inspect(is_loss_reported=True), checks=True).check == StructureCheck()
    assert files.restored() == described(files.folder)


def test_snapshot_is_kept_if_a_lost_machines_lock_keeps_its_check_from_confirming_damage(files, store):
    files.take()
    revive_locks(store)
    truncate(store, "/data/")
    files.repository = replace(files.repository, cluster_id="4567")

    taken = files.take(checks=True)

    assert taken.snapshot
    assert not taken.check.damage
    assert re.search("unexpected file size.*; another machine has locked the snapshots", taken.check.failure)


@pytest.mark.parametrize(
    ("part", "reason", "left"),
    [
        ("/keys/", "the key", 0),
        ("/config", "the configuration", 0),
        ("/data/", "data of", 1),
        ("/index/", "data of", 1),
        ("/haop-files/", "^restic's repository", 0),
        ("/snapshots/", "the newest snapshot", 0),
    ],
)
def test_lost_objects_are_reported_and_the_files_stored_again(files, store, part, reason, left):
    previous = files.take().snapshot
    delete(store, part)

    with pytest.raises(SnapshotsLost, match=reason):
        files.take(Inspect(previous))
    files.take(Inspect(is_loss_reported=True))

    assert files.restored() == described(files.folder)
    assert len(restore.list_snapshots(files.repository, None, NO_PROGRESS).snapshots) == left + 1


def test_intact_snapshots_of_an_earlier_repository_are_restored(files, store):
    files.mount = replace(files.mount, is_data=True)  # only those get the uploads of the following snapshot
    first, whole = files.take().snapshot, {*store.contents(f"{BUCKET}/shop")}
    write(files.folder / "second", "text")
    second = files.take(Inspect(first)).snapshot
    for name in {*store.contents(f"{BUCKET}/shop")} - whole:
        if "/data/" in name:
            delete(store, name)
    files.take(Inspect(second, is_loss_reported=True))
    store.requests.clear()
    files.take()
    assert len(store.requests) <= 28  # see test_offsite_deleted.py

    oldest, _, following, _ = restore.list_snapshots(files.repository, None, NO_PROGRESS).snapshots
    assert files.restored(Choice(oldest, following=following, until=time.time())) == described(files.folder)
