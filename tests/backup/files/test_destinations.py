"""A protected stack whose snapshots go to the folder for backups, then to one store, and then to another."""

import re
from datetime import datetime

import pytest

from tests.backup.files.application import add_application, uploads, write
from tests.backup.files.snapshots import restored
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.bridge import docker_bridge
from tests.steps.protect.stack import plain

pytestmark = pytest.mark.timeout(900)


@pytest.fixture
def store(monkeypatch):
    with Store(docker_bridge()).running() as running:
        for name, value in {"ENDPOINT": running.url, "KEY_ID": KEY_ID, "KEY": KEY}.items():
            monkeypatch.setenv(f"OFFSITE_{name}", value)
        yield running


def test_file_comes_back_from_the_snapshots_before_each_change_of_the_store(store):
    with plain() as stack:
        add_application(stack)
        report, times = uploads(stack) / "report.pdf", {}
        for name in ("folder", "first", "second"):
            write(report, name)
            stack.protect("--backup-files", *([] if name == "folder" else ["--offsite", f"s3://{BUCKET}/{name}"]))
            times[name] = datetime.now().astimezone().isoformat()

        for name, time in times.items():
            copy = restored(stack, "uploads/report.pdf", "--to-time", time)
            assert copy.read_text() == name
            copy.unlink()


def test_backup_ends_when_the_store_has_it_and_says_so_if_it_does_not(store):
    with plain() as stack:
        stack.protect("--offsite", f"s3://{BUCKET}/shop")

        backup = re.search(r"backup (\d{8}T\d{6}Z)", stack.haop("backup"))[1]
        stack.docker("kill", f"{stack.project.name}-offsite-1")

        assert backup in stack.haop("backup", "list", "--offsite")
        stack.haop("up", "--yes")
        store.fault = 503
        assert "but not in the offsite store" in stack.haop("backup", code=3)
