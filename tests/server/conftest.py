"""The adoption is done once, and its disks are copied for each server."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests import failure_points
from tests.conftest import require_compose
from tests.server import disks, webhook
from tests.server.host import BACKUP_DISK, ROOT_DISK, Server, server_from
from tests.server.owner import ADOPT, CLUSTER, CONFIG, STACK, Owner

_HERE = Path(__file__).parent
_FILES = {
    _HERE / "compose.yaml": STACK,
    _HERE / "webhook.py": "/opt",
    _HERE / "webhook.service": "/etc/systemd/system",
    Path(failure_points.__file__): "/opt",
}


@pytest.fixture
def newcomer() -> Iterator[Owner]:
    """The owner of a stack that runs, and is not adopted."""
    require_compose()
    with server_from(disks.with_images()) as server:
        yield _set_up(server)


@pytest.fixture(scope="package")
def adopted() -> Iterator[Path]:
    """The folder of a server that was shut down after the adoption, with backups and alerts."""
    require_compose()
    with server_from(disks.with_images()) as server:
        owner = _set_up(server)
        owner.run(ADOPT)
        owner.edit(CONFIG, r"\Z", "\n[notify]\n")
        owner.edit(f"{STACK}/{CLUSTER}/.env", r"\Z", f"\nNOTIFY_URLS={webhook.URL}\n")
        owner.run("haop up")
        owner.check()
        server.shut_down()
        yield server.folder


@pytest.fixture
def own_server(adopted: Path) -> Iterator[Owner]:
    """The owner of an adopted stack, whose server has just been rebooted. Such tests come first in their module."""
    with _booted(adopted) as made:
        yield made


@pytest.fixture(scope="module")
def owner(adopted: Path) -> Iterator[Owner]:
    """The same, for tests that share the server. Each ends with `Owner.check`."""
    with _booted(adopted) as made:
        yield made


@contextmanager
def _booted(adopted: Path) -> Iterator[Owner]:
    with server_from(adopted / ROOT_DISK, adopted / BACKUP_DISK, adopted / "outside") as server:
        server.start()
        owner = Owner(server)
        owner.check()
        yield owner


def _set_up(server: Server) -> Owner:
    for name in ("ledger", "alerts"):
        (server.outside / name).touch()
    server.start()
    disks.install_haop(server)
    server.path(STACK).mkdir()
    for file, folder in _FILES.items():
        shutil.copyfile(file, server.path(folder) / file.name).chmod(0o644)
    server.run("chown", "-R", "ops:", STACK)
    server.run("systemctl", "enable", "--now", "webhook")
    owner = Owner(server)
    owner.run("docker compose up --detach")
    owner.await_writes()
    server.run("sync", "--file-system", "/")  # as if it had been running for long
    return owner
