"""haop's whole package as a zip file: the way in which containers get its code.

The code is in no image: then `stack/`, which users commit, would need a copy, and each upgrade a new build.
"""

import hashlib
import io
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from haop.system.files import shipped

ARCHIVE = "haop.zip"  # beside the secrets of each service that runs haop's code


@cache
def archive() -> bytes:
    """The zip file. It has no times, so it changes only with the code."""
    import zipfile  # noqa: PLC0415 - `haop status` loads this module

    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as file:
        for name, content in _files().items():
            file.writestr(zipfile.ZipInfo(name), content, zipfile.ZIP_DEFLATED)
    return buffer.getvalue()


@cache
def digest() -> str:
    """Identifies the code. That of `archive()` would differ between operators whose zlib differs."""
    return hashlib.sha256(b"\0".join(name.encode() + content for name, content in _files().items())).hexdigest()


def _files() -> Mapping[str, bytes]:
    """The files by their paths in a wheel; a checkout has two of its folders beside the package."""
    roots = {"haop": Path(__file__).parents[1], **{f"haop/{name}": shipped(name) for name in ("templates", "compose")}}
    paths = {f"{top}/{path.relative_to(root)}": path for top, root in roots.items() for path in root.rglob("*")}
    return {
        name: path.read_bytes()
        for name, path in sorted(paths.items())
        if path.is_file() and "/__pycache__/" not in name and "/." not in name
    }
