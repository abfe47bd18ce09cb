"""With the containerd store, only a registry can tell a pulled image from one that was built here."""

import sys

from tests.compose.test_current_engine import IMAGE, REGISTRY, current_host, require_engine

NEWEST = """
import sys
from haop.docker.containers import Containers
from haop.system.progress import NO_PROGRESS
from haop.upgrade.images import pull_newest
image = pull_newest(Containers("shop", None), sys.argv[1], NO_PROGRESS, may_pull=True)
print("failed" if image.failure else "passed", image.remark)
"""


def test_image_whose_registry_is_down_does_not_pass_for_a_local_one(folder):
    require_engine()
    with current_host(folder, []) as run:
        run("docker", "pull", pulled := f"{REGISTRY}/library/{IMAGE}")
        run("docker", "tag", pulled, local := f"{REGISTRY}/never-pushed:1")
        run("docker", "tag", pulled, down := f"127.0.0.1:9/{IMAGE}")
        assert run(sys.executable, "-c", NEWEST, pulled) == "passed None\n"
        assert run(sys.executable, "-c", NEWEST, local).startswith(f"passed the image {local} came from no registry")
        assert run(sys.executable, "-c", NEWEST, down).startswith("failed cannot pull")
