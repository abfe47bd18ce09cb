"""The `.gitignore` of haop's folder within an application's repository."""

import os
from pathlib import Path

from haop.model.config.spec import ClusterSpec
from haop.project import rendering
from haop.system import state_file

NAME = ".gitignore"
_IGNORES_ITSELF = f"# This file too: a checkout of an older commit would remove it, and leave .env.\n{NAME}\n"


def text(spec: ClusterSpec) -> str:
    return rendering.project(spec)[NAME] + _IGNORES_ITSELF


def provide(root: Path, spec: ClusterSpec) -> None:
    """A clone lacks it, and may get its `.env` by hand."""
    if not os.path.lexists(root / NAME):
        state_file.replace(root / NAME, text(spec), mode=0o644)
