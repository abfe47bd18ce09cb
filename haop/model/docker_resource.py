"""The Docker resources that a cluster consists of."""

from collections.abc import Collection
from enum import StrEnum
from typing import NamedTuple

from haop.model.text import plural


class Kind(StrEnum):
    """The kinds of Docker resources, with containers last.

    Causes come first: Docker removes the other kinds only after the containers that use them.
    """

    VOLUME = "volume"
    NETWORK = "network"
    IMAGE = "image"
    CONTAINER = "container"


class DockerResource(NamedTuple):
    kind: Kind
    name: str  # as Docker lists it


def describe(resources: Collection[DockerResource]) -> str:
    """Return the names of Docker resources, grouped by kind, for a message.

    >>> containers = [DockerResource(Kind.CONTAINER, name) for name in ("b", "a")]
    >>> describe([*containers, DockerResource(Kind.VOLUME, "data")])
    'the volume data and the containers a, b'
    """
    groups = []
    for kind in Kind:
        names = sorted(resource.name for resource in resources if resource.kind is kind)
        if names:
            groups.append(f"the {plural(len(names), kind)} {', '.join(names)}")
    return " and ".join(groups)
