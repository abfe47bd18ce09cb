"""A cluster on a current Docker engine: BuildKit, the containerd store, and images that are pulled from a registry."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from haop.engines.patroni.services import ETCD_IMAGE, PROXY_IMAGE
from haop.guard import config as guard
from haop.model.config.hosts import ETCD_VERSION
from haop.system.waiting import wait_until
from tests import support
from tests.compose import stacks
from tests.hosts import lab
from tests.hosts.support import image

UNPACKED = Path("/var/tmp/haop-current-engine")  # noqa: S108 - as in .ci/current-engine
PATH = f"{UNPACKED}/usr/bin:{UNPACKED}/usr/sbin:{os.environ['PATH']}"
REGISTRY = "127.0.0.1:5000"  # on the test host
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
BASE = "haop-test-complete"
COMPLETE = """FROM {patroni}
USER 0
RUN apt-get update && apt-get install --yes --no-install-recommends python3-venv
"""


def require_engine():
    if not UNPACKED.is_dir():
        pytest.skip(f"no current Docker engine in {UNPACKED} (.ci/current-engine unpacks one)")
    if os.getuid() != 0 or not all(map(shutil.which, ("sshd", "ip", "unshare"))):
        pytest.skip("a host of namespaces needs root, sshd, ip and unshare")


@contextmanager
def current_host(folder, images=()):
    """Yield a function that runs a command on a host whose registry has IMAGE and whose Docker has only `images`."""
    (folder / "docker").mkdir()
    (folder / "docker" / "cli-plugins").symlink_to(UNPACKED / "usr/libexec/docker/cli-plugins")
    environment = {"PATH": PATH, "DOCKER_CONFIG": str(folder / "docker"), "HOME": str(folder)}
    with lab.hosts(1, [IMAGE, *images], DOCKERD) as (host,):

        def run(*argv, code=0):
            done = subprocess.run((*host.inside, *argv), env=environment, capture_output=True, text=True, check=False)
            assert done.returncode == code, done.stdout + done.stderr
            return done.stderr if code else done.stdout

        settings = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": str(host.folder / "registry")}}}
        (folder / "registry.yml").write_text(json.dumps({**settings, "http": {"addr": REGISTRY}}))
        run("sh", "-c", 'docker-registry serve "$0.yml" >"$0.log" 2>&1 &', folder / "registry")  # exits with the host
        wait_until(lambda: REGISTRY in run("ss", "-ltn"), deadline=30, waiting_for="the registry")
        run("docker", "tag", IMAGE, pushed := f"{REGISTRY}/library/{IMAGE}")
        run("docker", "push", pushed)
        run("docker", "rmi", IMAGE, pushed)
        yield run


@pytest.fixture
def on_host(folder):
    require_engine()
    with current_host(folder) as run:
        yield run


@pytest.fixture(scope="module")
def builder():
    """A folder, and a host that can build haop's images. It reaches no mirror, so the base image has every package."""
    require_engine()
    with support.folder() as folder:
        (folder / "base").mkdir()
        (folder / "base" / "Dockerfile").write_text(COMPLETE.format(patroni=image(folder / "alone")))
        stacks.docker("build", "--quiet", "--force-rm", "--tag", BASE, str(folder / "base"))
        with current_host(folder, [BASE, ETCD_IMAGE, PROXY_IMAGE]) as run:
            yield folder, run


def test_a_cluster_is_pulled_built_and_failed_over(folder, on_host):
    def haop(*arguments):
        return on_host(sys.executable, "-m", "haop", "-C", folder / "shop", *arguments)

    shop = support.make_project(folder / "shop", runtime="compose", postgres=18)
    (shop.project.root / "app").mkdir()
    (shop.project.root / "app" / "Dockerfile").write_text(WEB)
    shop = stacks.append_toml(shop, '\n[web]\nbuild = "app"\n')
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


def builds(run):
    return len(run("docker", "buildx", "history", "ls", "--format", "json").splitlines())


def test_patroni_is_built_once_and_its_etcd_is_never_downgraded(builder):
    folder, run = builder
    (folder / "unprivileged").mkdir()
    (folder / "unprivileged" / "Dockerfile").write_text(f"FROM {BASE}\nUSER postgres\n")
    run("docker", "build", "--tag", "unprivileged", folder / "unprivileged")
    shop = stacks.with_image(support.make_project(folder / "patroni", runtime="hosts"), "unprivileged")
    haop, config = (sys.executable, "-m", "haop", "-C", shop.project.root), shop.project.root / "haop.toml"
    before, older = builds(run), config.read_text()
    run("docker", "tag", ETCD_IMAGE, ETCD_IMAGE.replace(ETCD_VERSION, "3.6.99"))
    config.write_text(newer := older.replace(f'# version = "{ETCD_VERSION}"', 'version = "3.6.99"'))

    run(*haop, "up")
    assert builds(run) == before + 1
    assert "haop-patroni" not in (folder / "registry.log").read_text()
    mounts = run("docker", "inspect", "--format", "{{.Mounts}}", stacks.container(shop, "watch-here"))
    assert " /run/docker.sock " in mounts

    config.write_text(older)
    assert "etcd-here has run etcd 3.6.99" in run(*haop, "up", "--yes", code=2)
    run(*haop, "down", "--yes")
    assert "etcd-here has run etcd 3.6.99" in run(*haop, "up", "--yes", code=2)
    assert run("docker", "ps", "--quiet") == ""
    config.write_text(newer)
    run(*haop, "up")
    run(*haop, "down", "--volumes", "--yes")


def test_base_image_without_python_for_patroni_is_refused_before_build(builder):
    folder, run = builder
    (folder / "old").mkdir()
    release = "RUN printf 'ID=debian\\nVERSION_ID=11\\n' >/etc/os-release && ! command -v python3"
    (folder / "old" / "Dockerfile").write_text(f"FROM {IMAGE}\n{release}\n")
    run("docker", "build", "--tag", "old", folder / "old")
    shop = stacks.with_image(support.make_project(folder / "refused", runtime="hosts", postgres=18), "old")
    refusal = run(sys.executable, "-m", "haop", "-C", shop.project.root, "up", code=2)
    assert "Python 3.11 or newer, which Debian 11 does not have" in " ".join(refusal.split())


def test_both_endpoints_share_one_image_build(builder):
    folder, run = builder
    made = support.make_project(folder / "stack", runtime="compose", postgres=support.PATRONI_POSTGRES, endpoint=True)
    haop, before = (sys.executable, "-m", "haop", "-C", stacks.with_image(made, BASE).project.root), builds(run)
    run(*haop, "up")
    assert builds(run) == before + 1
    assert "haop-endpoint" not in (folder / "registry.log").read_text()
    run(*haop, "down", "--volumes", "--yes")


STACK = """name: {name}
services:
  db:
    image: {image}
    environment: {{POSTGRES_USER: shop, POSTGRES_PASSWORD: secret}}
    volumes: ["data:/var/lib/postgresql"]
    healthcheck: {{test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, retries: 120}}
volumes: {{data: {{}}}}
"""


def test_pulled_and_hand_built_images_are_adopted_and_upgraded(folder):
    require_engine()
    with current_host(folder, [PROXY_IMAGE, guard.image()["image"]]) as run:

        def build(tag, last_line):
            (folder / "Dockerfile").write_text(f"FROM {IMAGE}\n{last_line}\n")
            run("docker", "build", "--tag", tag, "--file", folder / "Dockerfile", folder / "docker")

        def adopt(name, image, code=0):
            """Returns a function that runs haop there, and the cluster's haop.toml."""
            (home := folder / name).mkdir()
            (home / "compose.yaml").write_text(STACK.format(name=name, image=image))
            run("docker", "compose", "--project-directory", home, "up", "--detach", "--wait")
            haop = partial(run, sys.executable, "-m", "haop", "-C", home)
            said = haop("adopt", "db", "--yes", "--stop-with-stack", code=code)
            return said if code else (haop, home / f"{name}-ha/haop.toml")

        def digest(image):
            return run("docker", "inspect", "--format", "{{.Id}}", image).strip()

        haop, config = adopt("pulled", IMAGE)
        assert f'image = "{IMAGE}@{(first := digest(IMAGE))}"' in config.read_text()
        haop("psql", "-c", "CREATE TABLE kept AS SELECT 42")
        assert "nothing is new" in haop("upgrade", "--yes")

        build(newer := f"{REGISTRY}/library/{IMAGE}", "RUN touch /newer")
        run("docker", "push", newer)
        second = digest(newer)
        run("docker", "rmi", newer)
        haop("upgrade", "--yes")
        assert (f'image = "{IMAGE}@{second}"' in config.read_text(), digest(IMAGE)) == (True, first)
        for node in ("db1", "db2"):
            run("docker", "exec", f"pulled-ha-{node}-1", "ls", "/newer")
        assert haop("psql", "-Atc", "TABLE kept") == "42\n"
        assert "nothing is new" in haop("upgrade", "--yes")
        run("docker", "compose", "--project-directory", folder / "pulled", "down")
        assert run("docker", "ps", "--quiet", "--filter", "name=pulled-ha-db") == ""
        haop("down")

        build(local := "127.0.0.1:9/by-hand:1", "RUN touch /by-hand")
        haop, config = adopt("built", local)
        assert f'image = "{local}"' in config.read_text()
        assert "was not pulled" in haop("upgrade", "--yes")
        haop("down")

        build(PROXY_IMAGE, "RUN touch /no-haproxy")
        build(local := "127.0.0.1:9/by-hand:2", "RUN touch /another")
        assert "cp: cannot stat" in " ".join(adopt("broken", local, code=2).split())
