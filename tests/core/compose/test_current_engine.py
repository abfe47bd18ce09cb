"""A cluster on a current Docker engine: BuildKit, the containerd store, and images that are pulled from a registry."""

import json
import subprocess
import sys
from contextlib import contextmanager
from functools import partial

from haop.core.engines.patroni.services import PROXY_IMAGE
from haop.guard import config as guard
from haop.system.waiting import wait_until
from tests import support
from tests.core.compose import stacks
from tests.core.compose.current_engine import DOCKERD, IMAGE, PATH, REGISTRY, STACK, UNPACKED, require_engine
from tests.core.hosts import lab

# Only BuildKit knows --mount.


@contextmanager
def current_host(folder, images):
    """Yield a function that runs a command on a host whose registry has IMAGE and whose Docker has only `images`."""
    (folder / "docker").mkdir()
    (folder / "docker" / "cli-plugins").symlink_to(UNPACKED / "usr/libexec/docker/cli-plugins")
    environment = {"PATH": PATH, "DOCKER_CONFIG": str(folder / "docker"), "HOME": str(folder)}
    with lab.hosts(1, [IMAGE, *images], DOCKERD) as (host,):

        def run(*argv):
            done = subprocess.run((*host.inside, *argv), env=environment, capture_output=True, text=True, check=False)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout

        settings = {"version": "0.1", "storage": {"filesystem": {"rootdirectory": str(host.folder / "registry")}}}
        (folder / "registry.yml").write_text(json.dumps({**settings, "http": {"addr": REGISTRY}}))
        run("sh", "-c", 'docker-registry serve "$0.yml" >"$0.log" 2>&1 &', folder / "registry")  # exits with the host
        wait_until(lambda: REGISTRY in run("ss", "-ltn"), deadline=30, waiting_for="the registry")
        run("docker", "tag", IMAGE, pushed := f"{REGISTRY}/library/{IMAGE}")
        run("docker", "push", pushed)
        run("docker", "rmi", IMAGE, pushed)
        yield run


NEWEST = """
import sys
from haop.clients.docker.containers import Containers
from haop.system.progress import NO_PROGRESS
from haop.upgrade.images import pull_newest
image = pull_newest(Containers("shop", None), sys.argv[1], NO_PROGRESS, may_pull=True)
print("failed" if image.failure else "passed", image.remark)
"""


def assert_image_whose_registry_is_down_does_not_pass_for_a_local_one(run):
    """With the containerd store, only a registry can tell a pulled image from one that was built here."""
    run("docker", "pull", pulled := f"{REGISTRY}/library/{IMAGE}")
    run("docker", "tag", pulled, local := f"{REGISTRY}/never-pushed:1")
    run("docker", "tag", pulled, down := f"127.0.0.1:9/{IMAGE}")
    assert run(sys.executable, "-c", NEWEST, pulled) == "passed None\n"
    assert run(sys.executable, "-c", NEWEST, local).startswith(f"passed the image {local} came from no registry")
    assert run(sys.executable, "-c", NEWEST, down).startswith("failed cannot pull")


def builds(run):
    return len(run("docker", "buildx", "history", "ls", "--format", "json").splitlines())


def test_pulled_image_is_adopted_and_upgraded_and_a_new_cluster_is_built_once(folder):
    require_engine()
    with current_host(folder, [PROXY_IMAGE, guard.image()["image"]]) as run:

        def build(tag, last_line):
            (folder / "Dockerfile").write_text(f"FROM {IMAGE}\n{last_line}\n")
            run("docker", "build", "--tag", tag, "--file", folder / "Dockerfile", folder / "docker")

        def adopt(name, image):
            """Returns a function that runs haop there, and the cluster's haop.toml."""
            (home := folder / name).mkdir()
            (home / "compose.yaml").write_text(STACK.format(name=name, image=image))
            run("docker", "compose", "--project-directory", home, "up", "--detach", "--wait")
            haop = partial(run, sys.executable, "-m", "haop", "-C", home)
            haop("adopt", "db", "--yes", "--stop-with-stack", "--no-backup")
            return haop, home / f"{name}-ha/haop.toml"

        def digest(image):
            return run("docker", "inspect", "--format", "{{.Id}}", image).strip()

        assert "io.containerd.snapshotter" in run("docker", "info", "--format", "{{.DriverStatus}}")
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

        # Both of its endpoints need the same image, which this store cannot build twice at once.
        build(local := "127.0.0.1:9/by-hand:1", "RUN touch /by-hand")
        made = support.make_project(folder / "new", runtime="compose", postgres=18, endpoint=True)
        haop, before = (
            partial(run, sys.executable, "-m", "haop", "-C", stacks.with_image(made, local).project.root),
            builds(run),
        )
        haop("up")
        assert builds(run) == before + 1
        haop("down", "--volumes", "--yes")

        assert_image_whose_registry_is_down_does_not_pass_for_a_local_one(run)
