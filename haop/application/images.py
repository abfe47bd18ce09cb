"""Identifies an image by its content, because its name may mean another image on another machine."""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from haop.clients.docker import engine
from haop.clients.docker.daemon import Docker
from haop.clients.docker.images import name_of
from haop.model.application_report import Image

# A new version may differ only in these. Labels do not count: Compose writes its project's name into them.
_BEHAVIOUR = ("Cmd", "Entrypoint", "Env", "User", "WorkingDir")


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceImage:
    """The image that a service names, and what the source has under this name."""

    service: str
    name: str  # it may contain `declared.PROJECT`
    is_built: bool
    theirs: Image | None


def first_local_image(docker: Docker, *references: str) -> Image | None:
    """Return the first of these images that this machine has."""
    for name in filter(docker.has_image, references):
        with engine.translate_errors("examine the image"):
            found = docker.client.inspect_image(name)  # type: ignore[no-untyped-call]
        content = [found["RootFS"].get("Layers"), *((found.get("Config") or {}).get(key) or None for key in _BEHAVIOUR)]
        fingerprint = hashlib.sha256(json.dumps(content).encode()).hexdigest()
        published, platform = tuple(found["RepoDigests"] or ()), f"{found['Os']}/{found['Architecture']}"
        return Image(name=name, id=found["Id"], fingerprint=fingerprint, published=published, platform=platform)
    return None


def requested_name(docker: Docker, listed: Mapping[str, Any]) -> str:
    """Return the name by which a listed container has asked for its image, also after that name has moved."""
    if not listed["Image"].startswith("sha256:"):
        return str(listed["Image"])
    with engine.translate_errors("inspect a container of the application"):
        return name_of(docker.client.inspect_container(listed["Id"])["Config"])


def has_same_image(docker: Docker, name: str, image: Image) -> bool:
    """Return whether this machine has the other machine's image under the given name."""
    found = first_local_image(docker, name)
    return found is not None and found.fingerprint == image.fingerprint


def find_local(docker: Docker, image: Image) -> str | None:
    """Return a name or the ID under which this machine has the other machine's image; None if it lacks it."""
    with engine.translate_errors("list images"):
        references: list[str] = [image.name, image.id, *docker.client.images(quiet=True)]
    return next((each for each in references if has_same_image(docker, each, image)), None)
