"""A scheduled snapshot notices damage from its listing, and a store that fails is not called damaged."""

import os

import pytest

from haop.backup.files import jobs
from haop.backup.files.protocol import Check, Inspect, Repair, SnapshotsLost, StructureCheck
from haop.errors import HaopError
from tests.backup.files.application import described
from tests.backup.files.stores import files, store
from tests.backup.store import BUCKET, CAP_EXCEEDED
from tests.bridge import docker_bridge
from tests.core.compose.stacks import docker
from tests.journeys import stores

__all__ = ["files", "store"]  # fixtures


def truncate_largest(store, part):
    objects = {name: content for name, content in store.contents(f"{BUCKET}/shop").items() if part in name}
    name = max(objects, key=lambda each: len(objects[each]))
    store.bucket.put_object(Key=name, Body=objects[name][:100])


def take_with_video(files):
    (files.folder / "video").write_bytes(os.urandom(2**20))
    assert files.take().check == StructureCheck()


def known_objects(files):
    return f"{docker('volume', 'inspect', '-f', '{{.Mountpoint}}', jobs.cache_volume(files.name)).strip()}/objects"


def deny_reading(store, part, message="Access Denied"):
    store.denial = lambda method, url: message if method == "GET" and part in url else ""


@pytest.mark.parametrize("part", ["/data/", "/index/"])
def test_scheduled_snapshot_notices_a_truncated_object_in_a_bucket(files, store, part):
    take_with_video(files)
    truncate_largest(store, part)
    assert files.take().check.damage


def test_scheduled_snapshot_notices_a_truncated_pack_on_an_sftp_server(files, folder):
    with stores.sftp(folder, docker_bridge()) as server:
        files.connect(server.url, server.variables)
        take_with_video(files)
        os.truncate(max(folder.rglob("haop-files/data/*/*"), key=os.path.getsize), 100)
        assert "unexpected file size" in files.take().check.damage


@pytest.mark.parametrize("script", ["rm {}", "sed -i 's/ .*//' {}"], ids=["lost", "of 0.6.0"])
def test_truncated_pack_is_noticed_without_the_sizes_of_the_last_listing(files, store, script):
    take_with_video(files)
    truncate_largest(store, "/data/")
    assert os.system(script.format(known_objects(files))) == 0  # noqa: S605 - a constant
    assert "unexpected file size" in files.take().check.damage


def test_changed_listing_is_checked_again_if_its_check_has_failed(files, store):
    take_with_video(files)
    truncate_largest(store, "/data/")
    deny_reading(store, "/index/")  # the snapshot has it in its cache
    check = files.take().check
    assert (check.damage, "Access Denied" in check.failure) == ("", True)

    deny_reading(store, "nothing")
    assert "unexpected file size" in files.take().check.damage


@pytest.mark.parametrize("part", ["/index/", "/snapshots/", "/data/", "prefix=shop%2Fhaop-files%2Fdata"])
def test_store_that_fails_during_a_check_is_not_damaged(files, store, part):
    take_with_video(files)
    deny_reading(store, part, "The AWS Access Key Id you provided does not exist in our records.")
    with pytest.raises(HaopError, match="Access Key Id"):
        files.repository.run(Check(reads_all=True), str, print)


@pytest.mark.parametrize("message", ["Access Denied", "The AWS Access Key Id you provided does not exist."])
def test_store_that_fails_neither_hides_a_loss_nor_is_one(files, store, message):
    previous = files.take().snapshot
    for name in store.contents(f"{BUCKET}/shop"):
        if "/data/" in name:
            store.bucket.Object(name).delete()
    os.remove(known_objects(files))  # noqa: PTH107 - a text
    deny_reading(store, "/index/", message)
    with pytest.raises(HaopError, match="Access") as raised:
        files.take(Inspect(previous))
    assert not isinstance(raised.value, SnapshotsLost)

    deny_reading(store, "nothing")
    with pytest.raises(SnapshotsLost, match="data of"):
        files.take(Inspect(previous))


def test_backblazes_cap_is_named_and_ends_a_repair_without_harm(files, store):
    take_with_video(files)
    deny_reading(store, "/data/", CAP_EXCEEDED)
    for job, result in ((Check(reads_all=True), str), (Repair(of_snapshots=False), bool)):
        with pytest.raises(HaopError, match="has reached a cap; raise it"):
            files.repository.run(job, result, print)
    deny_reading(store, "nothing")
    assert files.restored() == described(files.folder)
