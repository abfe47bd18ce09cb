"""A host for each twin: on one engine, the containers of one twin would keep the other's images from a prune."""

import fcntl
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from haop.clients.docker import compose
from haop.core.engines.patroni.services import PROXY_IMAGE
from haop.guard import config as guard
from tests.core.compose import current_engine as current
from tests.core.compose.stacks import build_test_image, docker, try_docker
from tests.core.hosts import lab
from tests.journeys.images import offsite_images

POSTGRES = {"glibc": "postgres:18", "musl": "postgres:17-alpine"}
APPLICATION = "application:1"
SHIFTED_CLOCK = "postgres:17"  # of tests/images/shifted-clock
_PULLED = (*POSTGRES.values(), SHIFTED_CLOCK, APPLICATION, PROXY_IMAGE)
# The registry's files, and a disk for each engine. They take minutes to make, so they outlive the process.
_CACHE = Path("/var/tmp/haop-twins")  # noqa: S108 - on the file system of the hosts, for hard links
_BOOT = (
    "sh",
    str(Path(__file__).with_name("boot.sh")),
    str(current.UNPACKED / "usr/bin/docker-registry"),
    str(_CACHE / "registry.yml"),
)
_DOCKERD = {
    "old": (*_BOOT, "dockerd", "--storage-driver=overlay2", f"--registry-mirror=http://{current.REGISTRY}"),
    "current": (*_BOOT, *current.DOCKERD),
}
_COMMAND_SECONDS = 400


@contextmanager
def prepared(count: int, engine: str) -> Iterator[list[lab.Host]]:
    """Yield hosts that are off. They have pulled their images, and can pull them again."""
    _fill_cache()
    with lab.empty_hosts(count, _DOCKERD[engine]) as made:
        for host in made:
            lab.copy_disk(_CACHE / engine, host.folder)
        yield made


def shell(host: lab.Host, engine: str, script: str) -> subprocess.CompletedProcess[str]:
    """Run a script on the host, with the client of its engine. No variable leads to this machine's Docker."""
    assert host.is_on
    return subprocess.run(
        (*host.inside, "bash", "-euo", "pipefail", "-c", script),
        env={
            "PATH": current.PATH if engine == "current" else os.environ["PATH"],
            "HOME": str(host.folder),
            "PYTHON": sys.executable,
            **guard.time_scale(),
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=_COMMAND_SECONDS,
        check=False,
    )


def remove_homes(host: lab.Host) -> None:
    """Delete /var/lib/haop of a host that is off."""
    if (homes := host.folder / "var-lib/haop").exists():
        shutil.rmtree(homes)


@cache
def _fill_cache() -> None:
    with _CACHE.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        musl, shifted, own = build_test_image("musl"), build_test_image("shifted-clock"), _guard_image()
        images = (POSTGRES["glibc"], musl, shifted, PROXY_IMAGE, *offsite_images(), own)
        sources = docker("image", "inspect", "--format", "{{.Id}}", *images) + own
        stamp = _CACHE / "sources"
        if stamp.exists() and stamp.read_text() == sources:
            return
        shutil.rmtree(_CACHE, ignore_errors=True)
        _CACHE.mkdir()
        _fill_registry(musl, shifted)
        for engine in _DOCKERD:
            _make_disk(engine, own)
        stamp.write_text(sources)


def _guard_image() -> str:
    """Its build needs a package index, which the hosts cannot reach."""
    fields = guard.image()
    if try_docker("image", "inspect", fields["image"]).returncode:
        compose.build(fields["image"], guard.image_folder(), fields["arguments"], print)
    return fields["image"]


def _fill_registry(musl: str, shifted: str) -> None:
    """The application has a psql, but shares no layer with the database, so it keeps none from a prune."""
    storage = {"filesystem": {"rootdirectory": str(_CACHE / "registry")}}
    settings = {"version": "0.1", "storage": storage, "http": {"addr": current.REGISTRY}}
    (_CACHE / "registry.yml").write_text(json.dumps(settings))
    script = f"""
        docker tag {musl} {POSTGRES["musl"]}
        docker tag {shifted} {SHIFTED_CLOCK}
        docker export "$(docker create {musl})" | docker import - {APPLICATION}
        for image in {" ".join(_PULLED)}; do
            docker tag $image {current.REGISTRY}/library/$image
            docker push {current.REGISTRY}/library/$image
        done"""
    with lab.empty_hosts(1, _DOCKERD["current"]) as (host,):
        host.start()
        host.load([POSTGRES["glibc"], musl, shifted, PROXY_IMAGE])
        done = shell(host, "current", script)
        assert done.returncode == 0, done.stderr


def _make_disk(engine: str, guard_image: str) -> None:
    with lab.empty_hosts(1, _DOCKERD[engine]) as (host,):
        host.start()
        host.load([guard_image, *offsite_images()])
        done = shell(host, engine, "\n".join(f"docker pull {image}" for image in _PULLED))
        assert done.returncode == 0, done.stderr
        if engine == "current":
            (host.folder / ".docker").mkdir(exist_ok=True)
            (host.folder / ".docker/cli-plugins").symlink_to(current.UNPACKED / "usr/libexec/docker/cli-plugins")
        host.shut_down()
        host.folder.rename(_CACHE / engine)
