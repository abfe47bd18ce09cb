"""The override: the YAML document that turns the application's database service into the cluster's endpoint."""

from dataclasses import dataclass

from haop.application.compose_project import ComposeProject


@dataclass(frozen=True, slots=True, kw_only=True)
class Override:
    """The text of the override, its file, and the Compose project that reads it."""

    project: ComposeProject  # its files include `file`
    service: str
    file: str
    copy: str | None  # the path of the backup of `file` from before the override; None: haop created `file`
    text: str
