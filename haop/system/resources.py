"""Folders that are shipped with haop: templates, the demo application."""

import hashlib
from pathlib import Path


def shipped(folder: str) -> Path:
    """A folder of the installed package, or of the checkout that an editable installation points to."""
    inside = Path(__file__).parents[1] / folder
    return inside if inside.is_dir() else Path(__file__).parents[2] / folder


def built(name: str, *files: Path, base: str = "") -> str:
    """The name of an image that haop builds: another one for other files or another base, so that it is built anew."""
    text = "".join(file.read_text(encoding="utf-8") for file in files) + base
    return f"{name}:{hashlib.sha256(text.encode()).hexdigest()[:12]}"
