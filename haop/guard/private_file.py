"""The file in which `haop guard install` stores the guard's variables. Only its owner can read it."""

import hashlib
from pathlib import Path

from haop.errors import Refused
from haop.system import state_file


def write(file: Path, lines: str) -> bool:
    """Write the lines below a comment with their checksum. Returns whether the file has changed.

    Raises:
        Refused: it was edited.
    """
    before = _read(file)
    if is_edited(file):
        raise Refused(f"{file} was edited by hand", hint="export its variables and remove it, then repeat the command")
    state_file.replace(file, wanted := _with_checksum(lines), mode=0o600)
    return wanted != before


def is_edited(file: Path) -> bool:
    """Return whether the file exists, and is not as `write` has left it."""
    text = _read(file)
    return text is not None and text != _with_checksum(text.partition("\n")[2])


def _read(file: Path) -> str | None:
    if not file.exists() or state_file.is_blank(file):
        return None
    return file.read_text(encoding="utf-8", errors="replace")


def _with_checksum(lines: str) -> str:
    return f"# Written by haop guard install; checksum {hashlib.sha256(lines.encode()).hexdigest()[:16]}\n{lines}"
