"""The record of a protected container that has got another name than `haop.toml` has."""

from dataclasses import dataclass
from typing import Any

from haop.core.state.record import Record
from haop.model.config.container import ContainerSpec


@dataclass(frozen=True, slots=True)
class Rename:
    """The present name of a container, and all that it has had since `haop.toml` has named it."""

    present: ContainerSpec
    former: tuple[ContainerSpec, ...]
    project: dict[str, Any] | None = None  # the fields of its `ComposeProject`, when haop has found it


RENAME = Record(
    "container-rename.json", Rename, about="The new name of a protected container, or of its Compose project."
)


def present_name(configured: ContainerSpec, rename: Rename | None) -> ContainerSpec:
    """Return how to find the container that `haop.toml` names. A name that the owner has written since then holds."""
    return rename.present if rename and configured in rename.former else configured
