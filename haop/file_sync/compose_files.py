"""In a Compose file that arrives, the user's text is the source's, and haop's lines stay this machine's. Pure."""

import hashlib

from haop.application.markers import LINES

SUFFIXES = (".yaml", ".yml")
LARGEST_BYTES = 2**22


def version(text: bytes) -> str:
    """The same whichever lines the file has."""
    return hashlib.sha256(LINES.sub(b"", text).rstrip()).hexdigest()


def merged(theirs: bytes, own: bytes, recorded: bytes) -> bytes:
    """The source's text with the lines of this machine's file, or else with the recorded ones."""
    found = LINES.search(own)
    lines = found[0].removesuffix(b"\n") + b"\n" if found else recorded
    if LINES.search(theirs):
        return LINES.sub(lambda _: lines, theirs)
    if lines and theirs and not theirs.endswith(b"\n"):
        theirs += b"\n"
    return theirs + lines


def has_only_override(text: bytes) -> bool:
    return bool(LINES.search(text)) and version(text) == version(b"")
