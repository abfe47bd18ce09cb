"""The image of a container. Its name may have moved to another image, and both name and image may be gone.

`docker image prune --all` removes a second name of an image that is in use. With the containerd store, a build or a
pull of the same name drops the image itself.
"""

from collections.abc import Mapping
from typing import Any

from haop.clients.docker.containers import Containers

NAME = "io.haop.image"  # the label of a container that was created from an ID


def name_of(config: Mapping[str, Any]) -> str:
    """Return the name by which a container with this `Config` has asked for its image."""
    return str((config.get("Labels") or {}).get(NAME) or config["Image"])


def recover(containers: Containers, name: str, image: str) -> str | None:
    """Return a reference to exactly the image with this ID; None if it is gone.

    It gets its name back if no image has that.
    """
    named = containers.image_id(name)
    if named == image:
        return name
    if not containers.has_image(image):
        return None
    if named or "@" in name:
        return image
    containers.tag(image, name)
    return name


def nearest(containers: Containers, container: Mapping[str, Any]) -> str:
    """Return the image of an inspected container; if that is gone, its name."""
    name = name_of(container["Config"])
    return recover(containers, name, container["Image"]) or name
