"""The last full snapshot of an emptied mount, in an offsite store."""

import shutil
import time
from datetime import UTC, datetime

import pytest

from haop.application.declared import ComposeLocation
from haop.backup.files import restore
from haop.backup.files.choice import Choice
from haop.backup.files.protocol import Prune
from haop.system.progress import NO_PROGRESS
from tests.backup.files.application import described
from tests.backup.files.stores import files, store  # noqa: F401 - fixtures

pytestmark = pytest.mark.timeout(600)

EXPIRED = -10 * 86400  # as `keep`, it ends after all snapshots


@pytest.mark.usefixtures("store")
def test_prune_in_a_store_keeps_the_snapshot_of_a_held_moment(files):  # noqa: F811 - the fixture
    full = described(files.folder)
    files.take()
    held = time.time()
    shutil.rmtree(files.folder)
    files.folder.mkdir()
    for _ in range(3):
        files.take()

    assert files.repository.run(Prune(keep_seconds=EXPIRED, moments=(held,)), int, print) == 1

    listing = restore.list_snapshots(files.repository, datetime.fromtimestamp(held, UTC), NO_PROGRESS)
    oldest, site = listing.snapshots[0], files.folder.with_name("new")
    manifest = listing.manifests[oldest.id]
    places = restore.places(manifest, ComposeLocation(str(site), "new"))
    restore.run(files.repository, Choice(oldest), manifest, places, NO_PROGRESS)
    assert described(site / "data") == full
