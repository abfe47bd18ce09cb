"""The `.gitignore` of the project folder within an application's repository."""

import os
from pathlib import Path

from haop.core.project import CONFIG, ENV, STACK, rendering
from haop.model.config.spec import ClusterSpec
from haop.system import state_file

NAME = ".gitignore"
_IGNORES_COPIES = f"# Copies of {ENV}, such as those of an editor.\n{ENV}?*\n!{ENV}.example\n"
_IGNORES_STACK = f"# haop writes this folder again from {CONFIG}.\n/{STACK}/\n"
_IGNORES_ITSELF = f"# This file too: a checkout of an older commit would remove it, and leave .env.\n{NAME}\n"


def text(spec: ClusterSpec) -> str:
    """Return the `.gitignore` for the project folder of a protected or an adopted service."""
    stack = _IGNORES_STACK if spec.container else ""
    return rendering.project_files(spec)[NAME] + _IGNORES_COPIES + stack + _IGNORES_ITSELF


def write_if_missing(root: Path, spec: ClusterSpec) -> None:
    """Write the project folder's `.gitignore` if it is missing.

    A git clone lacks the file, and may get its `.env` by hand.
    """
    if not os.path.lexists(root / NAME):
        state_file.replace(root / NAME, text(spec), mode=0o644)
