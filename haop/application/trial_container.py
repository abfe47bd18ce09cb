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
    override_path, merged_path = TRIAL_OVERRIDE.path(private), TRIAL_CONFIGURATION.path(private)
    with compose_project.private_file(override_path, override.text):
        config = compose_project.configuration(
            _with_files(override, [*compose_project.existing_files(override.project), str(override_path)]),
            override.service,
        )
    service = {key: value for key, value in config["services"][override.service].items() if key not in _UNIQUE}
    # The old container may have its socket in a folder that both mount.
    service["environment"] = {**service["environment"], "HAOP_SOCKET": "", **(variables or {})}
    config["services"] = {
        override.service: {**service, "networks": [*service["networks"]]}
    }  # without addresses and aliases
    with compose_project.private_file(merged_path, json.dumps(config)):
        compose_project.run_compose(
            _with_files(override, [str(merged_path)]), "run", "--detach", "--name", container, override.service
        )


def _with_files(override: Override, files: Sequence[str]) -> ComposeProject:
    return replace(override.project, files=files)
