"""The images that a test host needs."""

from contextlib import closing
from functools import cache

from haop.backup import store_program
from haop.clients.docker.daemon import Docker
from haop.guard import config as guard
from haop.system.files import built_image_tag, shipped
from tests.applications.installation import HERE
from tests.core.compose.stacks import docker

IMAGE = "postgres:18"
RCLONE = "rclone/rclone:1"


@cache
def images():
    """A test host reaches no mirror, so it gets the images that Compose would build."""
    own, endpoint = guard.image(), shipped("compose") / "endpoint"
    tags = own["image"], built_image_tag("haop-endpoint", endpoint / "Dockerfile", base=IMAGE), "haop-test-miniflux"
    docker("build", "--force-rm", "--tag", tags[0], "--build-arg", "PROMETHEUS=no", str(guard.image_folder()))
    docker("build", "--force-rm", "--tag", tags[1], "--build-arg", f"BASE={IMAGE}", str(endpoint))
    docker("build", "--force-rm", "--tag", tags[2], str(HERE / "miniflux"))
    return [IMAGE, *tags]


def offsite_images():
    """The image of the offsite service, and that of rclone, in which the releases run their service."""
    engine = Docker()
    with closing(engine.client):
        return [store_program.provide_image(engine, RCLONE, print), RCLONE]
