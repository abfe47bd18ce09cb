"""The scripts for snapshots on a folder of files, with an S3 store."""

import secrets
from dataclasses import replace

import pytest

from haop.application.declared import ComposeLocation
from haop.backup.files import jobs, restore
from haop.backup.files.choice import Choice
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.protocol import Inspect, Opening, Take, Taken
from haop.backup.store.access import StoreAccess
from haop.system.progress import NO_PROGRESS
from tests.backup.files.application import described, fill
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.bridge import docker_bridge
from tests.conftest import require_compose
from tests.core.compose.stacks import docker


class Files:
    def __init__(self, folder):
        self.name, self.folder = f"files{secrets.token_hex(3)}", folder / "data"
        self.mount = Mount(name="./data", source="./data", location=str(self.folder))
        fill(self.folder)

    def connect(self, url, variables, as_of=None):
        access = StoreAccess.from_variables({"OFFSITE_STORE": url, "OFFSITE_PASSWORD": "to open it", **variables})
        self.repository = jobs.FileRepository.in_store(self.name, "0123", access.offsite, access.variables, as_of)
        self.repository.provide_image(NO_PROGRESS)

    def connect_s3(self, store, as_of=None):
        variables = {"OFFSITE_ENDPOINT": store.url, "OFFSITE_KEY_ID": KEY_ID, "OFFSITE_KEY": KEY}
        self.connect(f"s3://{BUCKET}/shop", variables, as_of)

    def take(self, inspection=None, **fields):
        manifest = Manifest(project={}, project_name="", database="db", user=0, group=0, mounts=(self.mount,))
        job = Take(manifest=manifest, skipped=(), excluded=(), tags={}, known_sqlite_files=(), examined_at=0)
        job = replace(job, opening=Opening(inspection=inspection or Inspect()), **fields)
        return self.repository.run(job, Taken, print, read_only={self.mount.location: self.mount.path})

    def restored(self, choice=None):
        listing, site = restore.list_snapshots(self.repository, None, NO_PROGRESS), self.folder.with_name("new")
        newest = listing.snapshots[-1]
        manifest = listing.manifests[newest.id]
        places = restore.places(manifest, ComposeLocation(str(site), "new"))
        restore.run(self.repository, choice or Choice(newest), manifest, places, NO_PROGRESS)
        return described(site / "data")


def revive_locks(store):
    for version in store.bucket.object_versions.all():
        if "/locks/" in version.key and version.size is None:  # without its delete marker, the lock is back
            version.delete()


@pytest.fixture
def files(folder):
    require_compose()
    yield (made := Files(folder))
    docker("volume", "rm", "--force", jobs.cache_volume(made.name))


@pytest.fixture
def store(files):
    with Store(docker_bridge()).running() as running:
        files.connect_s3(running)
        yield running
