"""A cluster with an offsite copy in an S3 mock."""

import itertools
import shutil
from collections.abc import Iterator
from datetime import timedelta

import pytest

from haop.backup.config import Offsite
from haop.backup.repository import Health
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.core.project import load_folder
from haop.system.waiting import wait_until
from tests import support
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.backup.support import (
    archived,
    repository,
    take_backup,
    write,
)
from tests.bridge import docker_bridge
from tests.conftest import REQUIRED
from tests.findings import assert_outcome, backup_disk

_COUNT = itertools.count(1)


@pytest.fixture(scope="module")
def store(runtime: str) -> Iterator[Store]:
    """An S3 mock that the offsite service can reach: for containers, on Docker's bridge address."""
    host = "127.0.0.1"
    if runtime == "local" and not shutil.which("rclone"):
        (pytest.fail if "rclone" in REQUIRED else pytest.skip)("rclone is not on this machine")
    if runtime != "local":
        host = docker_bridge()
    with Store(host).running() as made:
        yield made


@pytest.fixture
def shop(runtime: str, store: Store) -> Iterator[Cluster]:
    """Two nodes with backups. `[offsite]` is configured, but its service is not started."""
    with archived(runtime) as cluster:
        write(cluster, 1, 10)
        take_backup(cluster)
        config, env = cluster.project.root / "haop.toml", cluster.project.root / ".env"
        config.write_text(
            f'{config.read_text()}\n[offsite]\nstore = "s3://{BUCKET}/{next(_COUNT)}"\nendpoint = "{store.url}"\n'
            'drill_every = "0s"\n'
        )
        env.write_text(f"{env.read_text()}OFFSITE_KEY_ID={KEY_ID}\nOFFSITE_KEY={KEY}\nOFFSITE_PASSWORD=to open it\n")
        store.fault, store.clock_ahead, store.denies_delete = None, timedelta(), False
        store.locked, store.overwrites = False, []
        again = Cluster.of(load_folder(cluster.project.root))
        try:
            yield again
        finally:
            support.destroy(again)


def start_offsite(haop, cluster):
    assert_outcome(haop("-C", str(cluster.project.root), "up", "--yes"), cluster, backup_disk(cluster))


def sync_offsite(cluster: Cluster, *, fails: bool = False) -> Health:
    """Force an offsite copy, which otherwise runs once a minute; return the backup service's health."""
    found = repository(cluster)
    for path in found.glob("offsite.*"):
        if path.suffix not in {".begun", ".aside", ".removed", ".line", ".restored"}:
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
    return BackupService.of(cluster).read().health


def store_path(cluster: Cluster) -> str:
    offsite = cluster.project.spec.sidecars["offsite"]
    assert isinstance(offsite, Offsite)
    return offsite.store


def lose_all_disks(haop, cluster):
    assert haop("-C", str(cluster.project.root), "down", "--volumes", "--yes").code == 0
    shutil.rmtree(repository(cluster))
    repository(cluster).mkdir()
