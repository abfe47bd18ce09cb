"""Keeps compiled templates beside Python's own bytecode: only a user who could change haop's code can change them."""

from contextlib import suppress
from pathlib import Path

import jinja2
from jinja2.bccache import Bucket

from haop import __version__

_FOLDER = Path(__file__).parent / "__pycache__"


class TemplateCache(jinja2.FileSystemBytecodeCache):
    """A cache of compiled Jinja templates that tolerates damaged files and a read-only folder.

    Jinja compares the template's text and Python's version. Without a usable file it compiles the template.
    """

    def __init__(self, folder: Path = _FOLDER) -> None:
        super().__init__(str(folder), f"template-%s.haop-{__version__}.jinja-{jinja2.__version__}")

    def load_bytecode(self, bucket: Bucket) -> None:
        """Load a compiled Jinja template into `bucket`, ignoring a cache that is damaged or unreadable."""
        with suppress(Exception):  # a damaged pickle may raise any error
            super().load_bytecode(bucket)

    def dump_bytecode(self, bucket: Bucket) -> None:
        """Store a compiled Jinja template, ignoring a cache that cannot be written."""
        with suppress(OSError):  # the installation is read-only, or has no bytecode
            super().dump_bytecode(bucket)
