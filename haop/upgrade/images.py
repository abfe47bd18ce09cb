"""Pulls the nodes' image without moving its tag: any container that is recreated would take the new image unasked."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from haop.errors import CommandFailed, Refused
from haop.system.progress import Progress

if TYPE_CHECKING:
    from haop.docker.containers import Containers


@dataclass(frozen=True, slots=True)
class Image:
    """The newest image of a name."""

    name: str
    id: str
    is_tagged: bool = True  # whether the name means this image on this machine
    remark: str | None = None  # why the registry was not asked
    failure: Refused | None = None  # of the pull


def newest(containers: "Containers", name: str, progress: Progress, *, may_pull: bool) -> Image:
    """Pull an image; a tag that was on this machine keeps its image.

    Raises:
        Refused: the image is not on this machine, and cannot be pulled.
    """
    from haop.docker.compose import pull  # noqa: PLC0415 - imports Docker's library, which is slow

    before = containers.image_id(name)
    if before and (not may_pull or "sha256:" in name):
        return Image(name, before)
    if before and containers.digest(before) == before:  # a registry may have a stranger's image of that name
        return Image(name, before, remark=f"the image {name} came from no registry, so it was not pulled")
    try:
        with progress.step(f"pull {name}") as report:
            pull(name, None, report)
    except CommandFailed as error:
        reason, hint = error.message.partition(": ")[2], f"try it: docker pull {name}"
        failure = Refused(f"cannot pull the image {name}: {reason}", hint=hint)
        if not before:
            raise failure from error
        return Image(name, before, remark=failure.message, failure=failure)
    finally:
        pulled = containers.image_id(name)
        if before and pulled != before:
            containers.tag(before, name)
    assert pulled, "the pull has succeeded"
    return Image(name, pulled, is_tagged=before in {None, pulled})
