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
    before = (
        file.read_text(encoding="utf-8", errors="replace") if file.exists() and not state_file.is_blank(file) else None
    )
    if before is not None and before != _with_checksum(before.partition("\n")[2]):
        raise Refused(f"{file} was edited by hand", hint="export its variables and remove it, then repeat the command")
    state_file.replace(file, wanted := _with_checksum(lines), mode=0o600)
    return wanted != before


def _with_checksum(lines: str) -> str:
    return f"# Written by haop guard install; checksum {hashlib.sha256(lines.encode()).hexdigest()[:16]}\n{lines}"
