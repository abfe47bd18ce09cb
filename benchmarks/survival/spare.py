"""Makes a machine a new one: it keeps only the application's image, and has to pull and build all that haop needs.

The lab's hosts reach no other network. So the machine gets a registry on its loopback, and the guard's base image there
brings the packages that its build would download.
"""

import atexit
import json
import shutil
import subprocess
import tempfile
from functools import cache
from pathlib import Path

from benchmarks.survival.machine import Machine
from haop.backup.config import Offsite
from haop.core.engines.patroni.services import PROXY_IMAGE
from haop.guard import config as guard
from haop.system.waiting import wait_until
from tests.core.compose.current_engine import REGISTRY, UNPACKED
from tests.journeys.images import IMAGE
from tests.journeys.owner import Shell

_PYTHON, _WITH_PACKAGES = "python:3.15-slim-trixie", "haop-test-guard-base"
_DOCKERFILE = f"""
FROM {_PYTHON} AS download
COPY requirements.txt /
RUN pip download --require-hashes --requirement /requirements.txt --dest /packages
WORKDIR /packages
RUN apt-get update && apt-get upgrade --yes --download-only \\
    && apt-get install --yes --download-only --no-install-recommends \\
        ca-certificates openssh-client rclone restic rsync \\
    && cp /var/cache/apt/archives/*.deb . && apt-get install --yes apt-utils && apt-ftparchive packages . >Packages
FROM {_PYTHON}
COPY --from=download /packages /packages
ENV PIP_NO_INDEX=1 PIP_FIND_LINKS=/packages
RUN rm -f /etc/apt/sources.list.d/* && echo 'deb [trusted=yes] file:/packages ./' >/etc/apt/sources.list
"""


def renew(machine: Machine) -> None:
    """Start the machine's registry, and delete all of its images but the application's."""
    root, settings = Shell(machine.host, "/"), _registry_settings()
    program = UNPACKED / "usr/bin/docker-registry"
    assert program.exists(), "there is no registry: run .ci/current-engine"
    is_filled = settings.with_name("docker").exists()
    root.run("sh", "-c", '"$0" serve "$1" >/dev/null 2>&1 &', str(program), str(settings))  # it ends with the host
    wait_until(lambda: REGISTRY in root.run("ss", "-ltn"), deadline=30, waiting_for="the registry")
    if not is_filled:
        _fill_registry(machine)
    others = set(machine.run("docker", "images", "--format={{.Repository}}:{{.Tag}}").split()) - {IMAGE}
    machine.run("docker", "rmi", *others)
    assert len(machine.run("docker", "images", "--quiet").split()) == 1


@cache
def _registry_settings() -> Path:
    """All columns share the registry's files, which lie beside this one."""
    folder = Path(tempfile.mkdtemp(prefix="haop-registry-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    storage = {"filesystem": {"rootdirectory": str(folder)}}
    settings = folder / "registry.yml"
    settings.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}}))
    return settings


def _fill_registry(machine: Machine) -> None:
    build = ("docker", "build", "--force-rm", "--tag", _WITH_PACKAGES, "--file", "-", str(guard.image_folder()))
    subprocess.run(build, input=_DOCKERFILE, text=True, check=True)
    machine.host.load([_WITH_PACKAGES])
    rclone = Offsite(store="").rclone_image
    for image, name in (
        (_WITH_PACKAGES, f"library/{_PYTHON}"),
        (PROXY_IMAGE, f"library/{PROXY_IMAGE}"),
        (rclone, rclone),
    ):
        machine.run("docker", "tag", image, f"{REGISTRY}/{name}")
        machine.run("docker", "push", f"{REGISTRY}/{name}")
