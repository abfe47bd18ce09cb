"""A new project whose offsite store is an S3 mock."""

import shutil

import pytest

from haop.backup.store.access import VARIABLES
from haop.core.project import env_file
from tests import support
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.conftest import REQUIRED

PLACE = f"{BUCKET}/shop"
URL = f"s3://{PLACE}"


def export(monkeypatch, **values):
    for name in VARIABLES:
        monkeypatch.setenv(name, values.get(name.removeprefix("OFFSITE_").lower(), ""))


@pytest.fixture
def store(monkeypatch):
    if not shutil.which("rclone"):
        (pytest.fail if "rclone" in REQUIRED else pytest.skip)("rclone is not on this machine")
    with Store("127.0.0.1").running() as made:
        export(monkeypatch, endpoint=made.url, key_id=KEY_ID, key=KEY)
        yield made


@pytest.fixture
def init(haop):
    def run(name, url=URL, runtime="local"):
        port = str(support.free_ports(2))
        return haop("init", name, "--runtime", runtime, "--first-port", port, "--backup", f"{name}-b", "--offsite", url)

    return run


def edit_env(root, **values):
    changes = {f"OFFSITE_{name.upper()}": value for name, value in values.items()}
    (root / ".env").write_text(env_file.with_values((root / ".env").read_text(), changes))
