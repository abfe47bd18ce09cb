"""The images that a test host needs."""

from functools import cache

from haop.guard import config as guard
from haop.system.files import built_image_tag, shipped
from tests.applications.installation import HERE
from tests.core.compose.stacks import docker

IMAGE = "postgres:18"


@cache
def images():
    """A test host reaches no mirror, so it gets the images that Compose would build."""
    own, endpoint = guard.image(), shipped("compose") / "endpoint"
    tags = own["image"], built_image_tag("haop-endpoint", endpoint / "Dockerfile", base=IMAGE), "haop-test-miniflux"
    docker("build", "--force-rm", "--tag", tags[0], "--build-arg", "PROMETHEUS=no", str(guard.image_folder()))
    docker("build", "--force-rm", "--tag", tags[1], "--build-arg", f"BASE={IMAGE}", str(endpoint))
    docker("build", "--force-rm", "--tag", tags[2], str(HERE / "miniflux"))
    return [IMAGE, *tags]
