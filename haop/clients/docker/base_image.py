"""The base of an image that haop has built. IDs cannot tell: BuildKit records no parent, and each store has its own."""

from dataclasses import dataclass

from docker.errors import NotFound

from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors

_FIRST_STEP = "USER 0"  # of the last stage of each Dockerfile that has a BASE


@dataclass(frozen=True, slots=True)
class ImageHistory:
    """The layers and build steps of an image, the oldest first."""

    layers: tuple[str, ...]
    steps: tuple[str, ...]

    def is_built_on(self, base: ImageHistory) -> bool:
        """Return whether only haop's steps follow those of `base`. Its layers alone also match an image in between.

        >>> built = ImageHistory(("a", "b", "c"), ("ADD", "RUN apt-get", "USER 0", "RUN pip"))
        >>> built.is_built_on(ImageHistory(("a", "b"), ("ADD", "RUN apt-get")))
        True
        >>> built.is_built_on(ImageHistory(("a",), ("ADD",)))
        False
        """
        start = max((number for number, step in enumerate(self.steps) if step.endswith(_FIRST_STEP)), default=0)
        return self.steps[:start] == base.steps and self.layers[: len(base.layers)] == base.layers


def history_of(containers: Containers, image: str) -> ImageHistory | None:
    """Return the layers and build steps of an image; None if the image is not on Docker's machine."""
    client = containers.client
    with translate_errors(f"inspect the image {image}"):
        try:
            layers = client.inspect_image(image)["RootFS"].get("Layers") or ()  # type: ignore[no-untyped-call]
            history = client.history(image) or ()  # type: ignore[no-untyped-call]
        except NotFound:
            return None
    return ImageHistory(tuple(layers), tuple(step["CreatedBy"].strip() for step in reversed(history)))


def is_built_on(containers: Containers, image: str, base: ImageHistory | None) -> bool:
    """Return whether haop has built `image` directly on `base`; False if either image is missing."""
    built = history_of(containers, image)
    return bool(built and base and built.is_built_on(base))


def base_of(containers: Containers, image: str) -> str | None:
    """Return the ID of the image on which this one was built; None if that machine no longer has it."""
    with translate_errors("list images"):
        candidates: list[str] = containers.client.images(quiet=True, all=True)
    built = history_of(containers, image)
    return next(
        (each for each in candidates if built and (base := history_of(containers, each)) and built.is_built_on(base)),
        None,
    )
