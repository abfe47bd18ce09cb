"""Lets the worker see the machine's files at their own paths.

Only a change of the root makes the kernel resolve an absolute symbolic link as it does on the machine. Afterwards
Python's own paths lead to the machine's files too, and no code may be loaded from those.
"""

import codecs
import os
import sys
from importlib import import_module
from importlib.machinery import BuiltinImporter, FrozenImporter

from haop.backup.files.protocol import HOST

# The readers of Compose files and of `.env` load these only when they need them.
_LAZY_MODULES = ("yaml", "dotenv.parser")
_ENCODINGS = ("utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be")


def enter(home: str) -> None:
    """Make the machine's root this process's root, for good. `home` is the operator's."""
    end_imports()
    os.environ["HOME"] = home
    os.chroot(HOST)
    os.chdir("/")


def end_imports() -> None:
    """Load what a survey still needs, and let every later import from a file fail."""
    for name in _LAZY_MODULES:
        import_module(name)
    for encoding in _ENCODINGS:
        codecs.lookup(encoding)
    sys.meta_path[:] = [BuiltinImporter, FrozenImporter]
