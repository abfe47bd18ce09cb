"""The image of an adopted service beside the image of the nodes: its name, and the image behind its tag."""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from haop.application import images
from haop.clients.docker import registry
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors
from haop.core.cluster import Cluster
from haop.errors import CommandFailed
from haop.model.config.spec import node_image

NAME, CONTENT = KEYS = "image", "image content"  # in the baseline
_OWN_TAGS = ("haop-adopted-", "haop-follower:")  # haop's names for an image of the service


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceImage:
    """The image that the service names, or builds."""

    name: str
    is_built: bool
    content: str | None  # a fingerprint; None: this machine lacks the image
    major: int  # of its PostgreSQL; the cluster's if that is unknown
    has_nodes_name: bool
    has_nodes_content: bool
    is_newer: bool  # it was built after the image of the nodes

    @property
    def values(self) -> dict[str, str]:
        """The keys for the baseline."""
        return {NAME: self.name, **({CONTENT: self.content} if self.content else {})}

    def first_values(self, adopted_name: str) -> dict[str, str]:
        """Return the keys for a first baseline; `adopted_name` is the image of the adoption, if that was recorded."""
        values = self.values if self.has_nodes_content or not self.is_newer else {}
        return {**values, NAME: self.name if self.is_built else adopted_name}

    def is_edited(self, baseline: Mapping[str, str], major: int) -> bool:
        """Return whether the image has changed since the baseline, and nodes of this major version could run it."""
        if self.has_nodes_content or self.major < major:  # the cluster was upgraded
            return False
        if self.has_nodes_name:
            return self.content not in {None, baseline.get(CONTENT)}
        return self.name != baseline.get(NAME)


def read(cluster: Cluster, name: str, *, is_built: bool) -> ServiceImage | None:
    """Return the facts about the image with this name; None if no node has a container."""
    spec, docker = cluster.project.spec, _docker(cluster)
    if not (node := next(filter(None, (docker.inspect(each.name) for each in spec.nodes)), None)):
        return None
    own, theirs = images.first_local_image(docker, name), images.first_local_image(docker, node["Image"])
    named = re.search(r"(?:^|pg)(\d\d)(?!\d)", (registry.tag_of(name) or "").rpartition(":")[2])
    major, present = variables(cluster, name).get("PG_MAJOR", named[1] if named else ""), node_image(spec)
    has_same_tag = name == present or ("@" not in name and registry.tag_of(name) == registry.tag_of(present))
    return ServiceImage(
        name=name,
        is_built=is_built,
        content=own.fingerprint[:16] if own else None,
        major=int(float(major)) if re.fullmatch(r"\d+(\.\d)?", major) else spec.postgres,
        has_nodes_name=has_same_tag or (is_built and present.startswith(_OWN_TAGS)),
        has_nodes_content=bool(own and theirs and own.fingerprint == theirs.fingerprint),
        is_newer=bool(own and theirs and _created(docker, own.id) > _created(docker, theirs.id)),
    )


def variables(cluster: Cluster, name: str) -> dict[str, str]:
    """Return the variables that an image sets; none if this machine lacks it."""
    return dict(entry.partition("=")[::2] for entry in _docker(cluster).image_environment(name))


def lasting_name(cluster: Cluster, image: ServiceImage) -> str:
    """Return a name for `haop.toml` that the next build or pull of the service does not give to another image."""
    docker = _docker(cluster)
    if "@" in image.name or not (identity := docker.image_id(image.name)):
        return image.name
    if image.is_built:
        docker.tag(
            identity, name := f"haop-adopted-{cluster.project.spec.name}:{identity.removeprefix('sha256:')[:12]}"
        )
        return name
    try:
        digest = registry.published_digest(docker.client, image.name, identity)
    except CommandFailed:  # as in an adoption, the nodes then get the name alone
        return image.name
    return f"{registry.tag_of(image.name)}@{digest}" if digest else image.name


def _docker(cluster: Cluster) -> Containers:
    return cluster.runtime.containers(cluster.project.spec.nodes[0].name)


def _created(docker: Containers, image: str) -> str:
    with translate_errors("examine the image"):
        return str(docker.client.inspect_image(image).get("Created"))  # type: ignore[no-untyped-call]
