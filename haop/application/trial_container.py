"""Starts a second container of the adopted service, to try an override while the application runs."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from haop.application import compose_project
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.application.records import TRIAL_CONFIGURATION, TRIAL_OVERRIDE

# A second container of the service cannot have these.
_UNIQUE = ("ports", "container_name", "mac_address", "depends_on", "links", "post_start", "pre_stop")


def start(override: Override, container: str, private: Path, variables: Mapping[str, str] | None = None) -> None:
    """Start a container of the service as it is with the override, under another name, while the old one runs."""
    lines, merged = TRIAL_OVERRIDE.path(private), TRIAL_CONFIGURATION.path(private)
    with compose_project.private_file(lines, override.text):
        found = compose_project.configuration(
            _with_files(override, [*compose_project.existing_files(override.project), str(lines)]), override.service
        )
    own = {key: value for key, value in found["services"][override.service].items() if key not in _UNIQUE}
    own["environment"] = {**own["environment"], **(variables or {})}
    found["services"] = {override.service: {**own, "networks": [*own["networks"]]}}  # without addresses and aliases
    with compose_project.private_file(merged, json.dumps(found)):
        compose_project.run_compose(
            _with_files(override, [str(merged)]), "run", "--detach", "--name", container, override.service
        )


def _with_files(override: Override, files: Sequence[str]) -> ComposeProject:
    return replace(override.project, files=files)
