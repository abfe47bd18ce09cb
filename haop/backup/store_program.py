"""How the store's program, `store/worker/`, gets to where it runs: its files as one text, and its image.

The text lies beside the service's secrets, where `templates/store/offsite.sh.j2` unpacks it. Unlike haop's whole
package it is small enough for a shell's input, and it changes only with the program.
"""

import json
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from haop import __version__
from haop.system.files import PACKAGE, built_image_tag, shipped

if TYPE_CHECKING:
    from haop.clients.docker.daemon import Docker

FILE = "program.json"
RCLONE_FILES = ("/usr/local/bin/rclone", "/etc/ssl/certs/rclone-image.pem")  # The image has these of `offsite.image`.
# tests/unit/test_store_program.py checks that the program imports no more than these and the standard library.
_MODULES = {
    ".": ("__init__", "errors"),
    "model": ("__init__", "hint", "lsn", "server", "service"),
    "system": ("__init__", "clock"),
    "backup": ("__init__", "layout", "repository", "sftp_address"),
    "backup/store": ("__init__", "failures", "remote"),
    "backup/store/rules": ("*",),
    "backup/store/worker": ("*",),
}


@cache
def text() -> str:
    """Return the program's files by their paths, as JSON."""
    paths = (
        path for folder, names in _MODULES.items() for name in names for path in (PACKAGE / folder).glob(f"{name}.py")
    )
    return json.dumps({f"haop/{path.relative_to(PACKAGE)}": path.read_text(encoding="utf-8") for path in sorted(paths)})


def dockerfile() -> Path:
    return shipped("compose") / "offsite" / "Dockerfile"


def image(rclone_image: str) -> str:
    """Return the tag of the service's image. Each release builds it anew, so that it can get a newer rclone."""
    return built_image_tag("haop-offsite", dockerfile(), base=f"{rclone_image} {__version__}")


def build_arguments(rclone_image: str) -> dict[str, str]:
    return {"RCLONE": rclone_image}


def provide_image(docker: Docker, rclone_image: str, report: Callable[[str], None]) -> str:
    """Build the service's image if an engine lacks it, and return its tag."""
    from haop.clients.docker import compose  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker

    if not docker.has_image(tag := image(rclone_image)):
        compose.build(tag, dockerfile().parent, build_arguments(rclone_image), report, engine=docker.address)
    return tag
