"""`make upstream` against a registry on loopback, which has stand-ins."""

import hashlib
import json
import re
import socket
import subprocess
import sys
import tarfile
from contextlib import contextmanager

import pytest

from haop.system.waiting import wait_until
from tests import checkout, support
from tests.conftest import require_compose
from tests.core.compose.current_engine import UNPACKED, require_engine
from tests.core.compose.stacks import build_test_image, docker, try_docker
from tests.upstream.table import ALL_PASSED, rows


@contextmanager
def serving_registry(folder):
    port, settings = support.free_ports(1), folder / "registry.yml"
    storage = {"filesystem": {"rootdirectory": str(folder / "registry")}}
    settings.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": f"127.0.0.1:{port}"}}))
    argv = (UNPACKED / "usr/bin/docker-registry", "serve", settings)
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            wait_until(lambda: is_listening(port), deadline=30, waiting_for="the registry")
            yield f"127.0.0.1:{port}"
        finally:
            server.kill()


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def publish(image, name):
    """Return the digest of the image in the registry. Docker keeps no record of that name."""
    docker("tag", image, name)
    try:
        return re.search(r"digest: (\S+)", docker("push", name))[1]
    finally:
        docker("image", "rm", name)


def load_foreign_image(folder, name):
    """Return the ID of a new, empty image for s390x. On Docker 20.10, `docker import` cannot set an architecture."""
    layer = bytes(1024)  # a tar archive without members
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    files = {
        "layer.tar": layer,
        "config.json": json.dumps({"architecture": "s390x", "os": "linux", "config": {}, "rootfs": rootfs}).encode(),
        "manifest.json": json.dumps([{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]).encode(),
    }
    with tarfile.open(folder / "foreign.tar", "w") as archive:
        for file, content in files.items():
            (folder / file).write_bytes(content)
            archive.add(folder / file, file)
    docker("load", "--input", str(folder / "foreign.tar"))
    return docker("image", "inspect", "--format={{.Id}}", name).strip()


def upstream(registry, *images):
    argv = (sys.executable, "-m", "tests.upstream", "--registry", registry, *images)
    done = subprocess.run(argv, cwd=checkout.ROOT, capture_output=True, text=True, check=False)
    print(done.stderr, done.stdout)
    return done.returncode, rows(done.stdout)


def trial_resources():
    kinds = (("ps", "--all"), ("volume", "ls"), ("network", "ls"), ("images",))
    return set(re.findall(r"upstream-\w+", "".join(docker(*kind) for kind in kinds)))


@pytest.mark.timeout(1200)
def test_stand_in_passes_and_absent_images_do_not(folder):
    require_compose()
    require_engine()  # for its registry
    before = trial_resources()
    with serving_registry(folder) as registry:
        postgres, postgis = f"{registry}/library/postgres", f"{registry}/postgis/postgis:17-3.5"
        digest = publish(build_test_image("musl"), alpine := f"{postgres}:17-alpine")
        # A local tag of the same name, as the other tests have `postgres:17`.
        local = load_foreign_image(folder, alpine)
        try:
            publish(local, postgis)
            assert upstream(registry, "16", "postgis") == (
                1,
                {
                    f"{postgres}:16": ["FAILED", *"------", "passed", "-"],
                    postgis: ["no image for this architecture", *"------", "passed", "-"],
                },
            )
            assert upstream(registry, "alpine") == (0, {f"{alpine} (stand-in)": [*ALL_PASSED, digest]})
            assert docker("image", "inspect", "--format={{.Id}}", alpine).strip() == local
            assert try_docker("image", "inspect", f"{postgres}@{digest}").returncode == 1
            assert trial_resources() == before
        finally:
            try_docker("image", "rm", alpine)
