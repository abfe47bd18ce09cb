"""A cluster on a current Docker engine: BuildKit, the containerd store, and images that are pulled from a registry."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from haop.waiting import wait_until
from tests import support
from tests.compose import stacks
from tests.hosts import lab

UNPACKED = Path("/var/tmp/haop-current-engine")  # noqa: S108 - as in .ci/current-engine
PATH = f"{UNPACKED}/usr/bin:{UNPACKED}/usr/sbin:{os.environ['PATH']}"
REGISTRY = "127.0.0.1:5000"  # of the test host
DOCKERD = (
    "env",
    f"PATH={PATH}",
    "dockerd",
    "--feature=containerd-snapshotter=true",
    f"--registry-mirror=http://{REGISTRY}",
)
IMAGE = "postgres:18"
# Only BuildKit knows --mount.
WEB = f'FROM {IMAGE}\nRUN --mount=type=tmpfs,target=/mnt touch /built\nENTRYPOINT ["sleep", "infinity"]\n'


@pytest.fixture
def on_host(folder):
    """Runs a command on a host whose registry has the image, and whose engine has none; returns what it prints."""
    if not UNPACKED.is_dir():
        pytest.skip(f"no current Docker engine in {UNPACKED} (.ci/current-engine unpacks one)")
    if os.getuid() != 0 or not all(map(shutil.which, ("sshd", "ip", "unshare"))):
        pytest.skip("a host of namespaces needs root, sshd, ip and unshare")
    (folder / "docker").mkdir()
    (folder / "docker" / "cli-plugins").symlink_to(UNPACKED / "usr/libexec/docker/cli-plugins")
    environment = {"PATH": PATH, "DOCKER_CONFIG": str(folder / "docker"), "HOME": str(folder)}
    with lab.hosts(1, [IMAGE], DOCKERD) as (host,):

        def run(*argv):
            done = subprocess.run((*host.inside, *argv), env=environment, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        settings = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": str(host.folder / "registry")}}}
        (folder / "registry.yml").write_text(json.dumps({**settings, "http": {"addr": REGISTRY}}))
        run("sh", "-c", 'docker-registry serve "$0" >/dev/null 2>&1 &', folder / "registry.yml")  # ends with the host
        wait_until(lambda: REGISTRY in run("ss", "-ltn"), deadline=30, waiting_for="the registry")
        run("docker", "tag", IMAGE, pushed := f"{REGISTRY}/library/{IMAGE}")
        run("docker", "push", pushed)
        run("docker", "rmi", IMAGE, pushed)
        yield run


def test_a_cluster_is_pulled_built_and_failed_over(folder, on_host):
    def haop(*arguments):
        return on_host(sys.executable, "-m", "haop", "-C", folder / "shop", *arguments)

    shop = support.make_project(folder / "shop", runtime="compose", postgres=18)
    (shop.project.root / "app").mkdir()
    (shop.project.root / "app" / "Dockerfile").write_text(WEB)
    shop = stacks.more_toml(shop, '\n[web]\nbuild = "app"\n')
    assert "io.containerd.snapshotter" in on_host("docker", "info", "--format", "{{.DriverStatus}}")
    assert on_host("docker", "images", "--quiet") == ""

    haop("up")
    on_host("docker", "exec", stacks.container(shop, "web"), "ls", "/built")
    digest = on_host("docker", "inspect", "--format", "{{index .RepoDigests 0}}", IMAGE).strip().partition("@")[2]
    assert f"{IMAGE}@{digest}" in haop("status", "--json")

    haop("psql", "--", "-c", "CREATE TABLE kept AS SELECT 42 AS answer")
    on_host("docker", "kill", stacks.container(shop, "db1"))
    haop("failover", "--yes")
    haop("rejoin", "db1", "--yes")
    assert haop("psql", "--", "-Atc", "TABLE kept") == "42\n"
    haop("check")
    haop("down", "--volumes", "--yes")
    assert on_host("docker", "ps", "--all", "--quiet") + on_host("docker", "volume", "ls", "--quiet") == ""
