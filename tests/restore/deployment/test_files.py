"""Which files a return puts back, removes or leaves. Folders on the disk stand in for restic's snapshots."""

import os
import shutil
import time
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from haop.backup.files import manifest as manifests
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.protocol import CompareVersion, Snapshot
from haop.backup.files.worker import version_comparison
from tests.backup.files.application import write

pytestmark = pytest.mark.quick

FILES = ("compose.yaml", "app.py", "static/site.css", "notes.txt", "media/report.py", "media/photo", "conf/site", "key")


class Disk:
    """A Compose folder with a read-only folder `conf`, and a single mounted file `key`."""

    def __init__(self, root):
        self.top, self._nodes = root / "host/shop", {}
        self.write(*FILES)

    def write(self, *names):
        for name in names:
            write(self.top / name, str(time.time()))

    def now(self):
        """The kernel's clock for files is coarser than Python's."""
        time.sleep(0.02)
        at = time.time()
        time.sleep(0.02)
        return at

    def snapshot(self):
        at = self.now()
        self._nodes[str(at)] = [self._node(path) for path in sorted([self.top, *self.top.rglob("*")])]
        return Snapshot(id=str(at), began=at, ended=at, cluster_id="")

    def _node(self, path):
        status = path.stat()
        node = {
            "path": str(path),
            "name": path.name,
            "type": "dir" if path.is_dir() else "file",
            "size": status.st_size,
        }
        node |= {"mode": status.st_mode & 0o777, "uid": status.st_uid, "gid": status.st_gid}
        return node | {"mtime": datetime.fromtimestamp(status.st_mtime, UTC).isoformat()}

    def differences(self, *, is_mounted, tracked=(), **sources):
        mounts = [
            Mount(name=f"./{name}", source="", location=f"/shop/{name}", is_file=name == "key")
            for name in ("conf", "key")
        ]
        mounts.append(Mount(name=".", source=".", location="/shop"))
        written = (f"{self.top}/key", *[str(self.top)] * is_mounted)
        job = CompareVersion(
            manifest=Manifest(project={}, project_name="shop", user=0, group=0, mounts=tuple(mounts)),
            mounted=(f"{self.top}/conf", *written),
            written=written,
            tracked=tuple(f"{self.top}/{name}" for name in tracked),
            **{"of_servers": (), "skipped": (), "only_code": False, **sources},
        )
        restic = SimpleNamespace(walk=lambda snapshot, visit: [*map(visit, self._nodes[snapshot])])
        found = version_comparison.compare(SimpleNamespace(holding=lambda _: restic), job)
        kinds = ("code", "new_code", "changed", "deleted", "databases")
        return {
            kind: {os.path.relpath(path, self.top) for path in paths}
            for kind in kinds
            if (paths := getattr(found, kind))
        }


@pytest.fixture
def disk(tmp_path, monkeypatch):
    monkeypatch.setattr(manifests, "ROOT", str(tmp_path))
    return Disk(tmp_path)


def deployed(disk, *checked_out):
    """The owner writes a script and a key, and deploys long after. The last snapshot has the checkout."""
    folder = disk.snapshot()
    disk.write("backup.sh", "key")
    code = disk.snapshot()
    disk.write(*checked_out)
    data, at = disk.snapshot(), disk.now()
    return {
        "folder": folder,
        "code": code,
        "data": data,
        "until": at,
        "checkout_since": code.began,
        "checkout_until": at,
    }


def test_checkout_goes_back_and_the_owners_files_and_later_uploads_stay(disk):
    sources = deployed(
        disk, "compose.yaml", "app.py", "new.py", "static/site.css", "conf/site", "media/new.py", "before.sql"
    )
    disk.write("media/photo", "media/later.js", "after.sh")
    (disk.top / "media/report.py").unlink()
    code = {"code": {"compose.yaml", "app.py", "static/site.css", "conf/site"}, "new_code": {"new.py"}}
    data = {"changed": {"media/photo"}, "deleted": {"media/report.py"}}
    assert disk.differences(is_mounted=True, **sources) == code | data
    assert disk.differences(is_mounted=True, only_code=True, **sources) == code


def test_in_a_checkout_only_tracked_files_are_removed(disk):
    sources = deployed(disk, "NEWS", "helper.py")
    assert disk.differences(is_mounted=False, tracked=["NEWS", "app.py"], **sources) == {"new_code": {"NEWS"}}


def test_later_change_of_a_mounted_file_needs_consent_and_one_of_a_note_stays(disk):
    sources = deployed(disk)
    disk.write("key", "notes.txt")
    assert disk.differences(is_mounted=False, **sources) == {"changed": {"key"}}


def test_deleted_release_returns_with_its_settings_also_without_the_data(disk):
    sources = deployed(disk)
    shutil.rmtree(disk.top)
    assert disk.differences(is_mounted=False, only_code=True, **sources) == {"code": {*FILES}}


def test_folder_of_a_server_without_a_known_file_goes_back_as_a_whole(disk):
    sources = deployed(disk)
    disk.write("conf/later-part")
    assert disk.differences(is_mounted=False, of_servers=(f"{disk.top}/conf",), **sources) == {"databases": {"conf"}}
