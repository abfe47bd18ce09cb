"""Selects the files of the kit: they are beside this folder in a checkout, and inside it in an unpacked sdist."""

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PARTS = (
    "__init__.py", "py.typed", "errors.py", "model", "django",
    "migration/__init__.py", "migration/readers/__init__.py", "migration/readers/configuration.py",
)  # fmt: skip


class KitFiles(BuildHookInterface):
    """Adds the same files to the sdist and to the wheel."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Name each part with its place in the archive."""
        root = Path(self.root)
        package = root / "haop" if (root / "PKG-INFO").exists() else root.parent / "haop"
        build_data["force_include"] |= {str(package / part): f"haop/{part}" for part in PARTS}
