"""What is on the server's disk: Debian, from `.ci/server`; the images, which are cached; the checkout's haop."""

import fcntl
import hashlib
import io
import os
import zipfile
from pathlib import Path

import pytest

from haop.clients.docker.compose import build
from haop.guard import config
from haop.system import package
from haop.system.programs import run
from tests.conftest import REQUIRED
from tests.server import kernel
from tests.server.host import ROOT_DISK, Server, server_from

PYTHON = "/opt/haop/bin/python"

_FOLDER = Path("/var/tmp/haop-server")  # noqa: S108 - as in .ci/server
_LIBRARIES = "/opt/haop/lib/python3.15/site-packages"
_IMAGES = ("postgres:17", "postgres:18", "haproxy:3.2")


def debian() -> Path:
    """The disk without images; skips the test if this machine cannot boot it."""
    disk = _FOLDER / "debian.raw"
    if os.geteuid() or not disk.exists() or not kernel.cgroup_of(_FOLDER):
        (pytest.fail if "server" in REQUIRED else pytest.skip)("a server needs root, cgroup v2, and .ci/server's disk")
    return disk


def with_images() -> Path:
    """The disk with the images that the server would have to download, or to build from downloads."""
    empty = debian()
    with (_FOLDER / "images.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # parallel tests make it once
        return _add_images(empty)


def _add_images(empty: Path) -> Path:
    guard = config.image()
    if not run(("docker", "images", "--quiet", guard["image"])).stdout:
        build(guard["image"], config.image_folder(), guard["arguments"], print)
    images = (*_IMAGES, guard["image"])
    identities = run(("docker", "image", "inspect", "--format", "{{.Id}}", *images)).stdout
    disk = _FOLDER / f"images-{hashlib.sha256(f'{images}{identities}'.encode()).hexdigest()[:12]}.raw"
    if not disk.exists():
        for outdated in _FOLDER.glob("images-*.raw"):
            outdated.unlink()
        with server_from(empty) as server:
            server.start()
            server.load(images)
            server.run("sh", "-c", "sync && fstrim /")  # frees the blocks of the archive, which each test would copy
            server.shut_down()
            (server.folder / ROOT_DISK).rename(disk)
    return disk


def install_haop(server: Server) -> None:
    with zipfile.ZipFile(io.BytesIO(package.archive())) as archive:
        archive.extractall(server.path(_LIBRARIES))
    server.path("/usr/local/bin/haop").write_text(f"#!{PYTHON}\nfrom haop.cli.app import main\nmain()\n")
    server.run("chmod", "-R", "a+rx", "/usr/local/bin/haop", f"{_LIBRARIES}/haop")
    server.run(PYTHON, "-m", "compileall", "-q", f"{_LIBRARIES}/haop")
