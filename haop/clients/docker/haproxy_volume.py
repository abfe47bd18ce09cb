"""Copies HAProxy into the volume of an application's endpoint. With its libraries and loader it runs in any image."""

from contextlib import suppress
from pathlib import Path, PurePosixPath

from haop.clients.docker import compose, helpers, temporary, volumes
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors
from haop.errors import HaopError
from haop.system.files import built_image_tag, shipped

# The dot keeps apply.sh from deleting the folder. A running HAProxy keeps the files that it has opened.
_VERSION = ".haproxy/version"
_COPY = """
cd /volume
rm -rf .haproxy.new .haproxy.old
cp -R /opt/haproxy .haproxy.new
printf %s "$0" >.haproxy.new/version
sync -f .
if [ -e .haproxy ]; then mv .haproxy .haproxy.old; fi
mv .haproxy.new .haproxy
rm -rf .haproxy.old
sync -f .
"""


def is_filled(containers: Containers, volume: str) -> bool:
    """Return whether the volume has the HAProxy of this haop."""
    if not volumes.exists(containers.client, volume):
        return False
    return helpers.read_volume(containers, volume, _VERSION) == _own_image().encode()


def is_mounted_filled(containers: Containers, volume: str, service: str) -> bool:
    """Return whether the volume that a service mounts has the HAProxy of this haop; False if it does not run.

    Unlike `is_filled`, this needs no temporary container.
    """
    found = containers.inspect(service)
    if not (found and found["State"]["Running"]):
        return False
    paths = [PurePosixPath(each["Destination"], _VERSION) for each in found["Mounts"] if each.get("Name") == volume]
    # `is_filled` then decides. Docker 28 copies no file of a container that has a mount below the link /var/run.
    with suppress(HaopError):
        return any(containers.files.read(service, path) == _own_image().encode() for path in paths)
    return False


def fill(containers: Containers, volume: str, endpoint_image: str) -> None:
    """Take HAProxy from the image of the cluster's own endpoints; without that, from the first stage of its build."""
    if is_filled(containers, volume):
        return
    image = endpoint_image if containers.has_image(endpoint_image) else _own_image()
    if not containers.has_image(image):
        compose.build(image, _folder(), {}, lambda _line: None, stage="haproxy", engine=containers.address)
    host = {"binds": [f"{volume}:/volume"], "cap_drop": ["ALL"]}
    with (
        translate_errors(f"copy HAProxy into the volume {volume}"),
        temporary.container(containers.client, image, ("sh", "-ec", _COPY, _own_image()), host, user="0") as container,
    ):
        code, output = temporary.run(containers.client, container)
    if code:
        raise HaopError(f"cannot copy HAProxy into the volume {volume}: {output}")


def _folder() -> Path:
    return shipped("compose") / "endpoint"


def _own_image() -> str:
    return built_image_tag("haop-haproxy", _folder() / "Dockerfile")
