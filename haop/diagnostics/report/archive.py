"""The archive of a report: a new file that only its owner can read, with the manifest first."""

import io
import json
import os
import tarfile
from collections.abc import Callable, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

from haop import __version__
from haop.diagnostics.report.parts import Part
from haop.diagnostics.report.redaction import HIDDEN
from haop.errors import HaopError, Refused

_ELSEWHERE = "name another file: haop report --output /tmp/report.tar.gz"


def write(path: Path, at: datetime, gather: Callable[[], Sequence[Part]]) -> dict[str, Any]:
    """Create the archive, and return its manifest. No file is left if that fails.

    Raises:
        Refused: the file exists, or cannot be created.
        HaopError: it cannot be written.
    """
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as error:
        raise Refused(f"cannot create {path}: {error.strerror}", hint=_ELSEWHERE) from error
    try:
        with os.fdopen(descriptor, "wb") as file:
            parts = gather()
            manifest = _manifest(parts, at)
            with tarfile.open("", "w:gz", file) as archive:
                for part in (Part("manifest.json", json.dumps(manifest, indent=2) + "\n"), *parts):
                    _add(archive, part, at)
    except BaseException as error:
        path.unlink()
        if isinstance(error, OSError):
            raise HaopError(f"cannot write {path}: {error.strerror}", hint=_ELSEWHERE) from error
        raise
    return manifest


def _manifest(parts: Sequence[Part], at: datetime) -> dict[str, Any]:
    return {
        "schema": "haop.report/1",
        "at": at.isoformat(timespec="seconds"),
        "haop": __version__,
        "note": f"{HIDDEN} stands for text that may be a secret, a query or the value of a row",
        "parts": [{"name": p.name, "included": p.content is not None, "problem": p.problem} for p in parts],
    }


def _add(archive: tarfile.TarFile, part: Part, at: datetime) -> None:
    if part.content is not None:
        data = part.content.encode(errors="replace")
        member = tarfile.TarInfo(f"haop-report/{part.name}")
        member.size, member.mtime, member.mode = len(data), int(at.timestamp()), 0o600
        archive.addfile(member, io.BytesIO(data))
