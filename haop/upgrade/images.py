"""Pulls the nodes' image without moving its tag: any container that is recreated would take the new image unasked."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from haop.errors import CommandFailed, Refused
from haop.system.progress import Progress

if TYPE_CHECKING:
    from haop.clients.docker.containers import Containers


@dataclass(frozen=True, slots=True)
class Image:
    """The newest image of a name."""

    name: str
    id: str
    is_tagged: bool = True  # whether the name means this image on this machine
    remark: str | None = None  # why the registry was not asked
    failure: Refused | None = None  # of the pull

    @property
    def own_name(self) -> str:
        """A name that only this image has. Hosts need one: BuildKit builds on no ID."""
        return f"haop-base:{self.id.removeprefix('sha256:')[:12]}"


@dataclass(frozen=True, slots=True)
class Tag:
    """A name that an image gets on one machine, once the operator has agreed."""

    machine: Containers
    image: str
    name: str


def pull_newest(
    containers: Containers, name: str, progress: Progress, *, may_pull: bool, platform: str | None = None
) -> Image:
    """Pull an image; a tag that was on this machine keeps its image.

    Raises:
        Refused: the image is not on this machine, and cannot be pulled.
    """
    from haop.clients.docker.registry import published_digest  # noqa: PLC0415 - imports Docker's library, which is slow

    before = containers.image_id(name)
    if before and (not may_pull or "sha256:" in name):
        return Image(name, before)
    try:
        # A registry may have a stranger's image of that name.
        if before and not published_digest(containers.client, name, before, containers.address):
            return Image(name, before, remark=f"the image {name} came from no registry, so it was not pulled")
    except CommandFailed as error:
        return _not_pulled(name, before, error)
    return _pulled(containers, name, progress, platform)


def newest_for_pinned(containers: Containers, pinned: str, progress: Progress, platform: str | None = None) -> Image:
    """Return the registry's current image for the tag of a pinned image, named with tag and digest."""
    from haop.clients.docker.compose import pull  # noqa: PLC0415 - imports Docker's library, which is slow
    from haop.clients.docker.registry import published_digest, tag_of  # noqa: PLC0415 - the same

    own = pull_newest(containers, pinned, progress, may_pull=False, platform=platform)
    if not (tag := tag_of(pinned)):
        remark = f"the image {pinned} has no tag, so haop cannot look for a newer one; name it: haop upgrade --image"
        return replace(own, remark=remark)
    digests = []

    def pin(image: str) -> None:
        """Pull the image by its digest, and note that digest, while the image still has the tag.

        With the containerd store, an image without a name cannot be found by its digest.
        """
        if digest := published_digest(containers.client, tag, image, containers.address):
            pull(f"{tag}@{digest}", containers.address, lambda _: None, platform)
            digests.append(digest)

    try:
        found = _pulled(containers, tag, progress, platform, pin)
    except Refused as error:
        return replace(own, remark=error.message, failure=error)
    if found.failure or found.id == own.id or not digests:
        return replace(own, remark=found.remark, failure=found.failure)
    majors = [
        [each for each in containers.image_environment(image.id) if each.startswith("PG_MAJOR=")]
        for image in (own, found)
    ]
    if majors[0] != majors[1]:  # as with the tag latest
        return replace(own, remark=f"{tag} has another major version by now; name an image: haop upgrade --image")
    return Image(f"{tag}@{digests[0]}", found.id)


def _pulled(
    containers: Containers,
    name: str,
    progress: Progress,
    platform: str | None,
    then: Callable[[str], None] = lambda _: None,
) -> Image:
    from haop.clients.docker.compose import pull  # noqa: PLC0415 - imports Docker's library, which is slow

    before = containers.image_id(name)
    try:
        with progress.step(f"pull {name}") as report:
            pull(name, containers.address, report, platform)
            then(name)
    except CommandFailed as error:
        return _not_pulled(name, before, error)
    finally:
        pulled = containers.image_id(name)
        if before and pulled != before:
            containers.tag(before, name)
    assert pulled, "the pull has succeeded"
    return Image(name, pulled, is_tagged=before in {None, pulled})


def _not_pulled(name: str, before: str | None, error: CommandFailed) -> Image:
    failure = Refused(f"cannot pull the image {name}: {error.reason}", hint=f"try it: docker pull {name}")
    if not before:
        raise failure from error
    return Image(name, before, remark=failure.message, failure=failure)
