"""Merges a synced Compose file: the user's text is the source's, and the override stays this machine's. Pure."""

import hashlib

from haop.application.markers import LINES

SUFFIXES = (".yaml", ".yml")
LARGEST_BYTES = 2**22


def version(text: bytes) -> str:
    """Return a hash of a Compose file's text without the override."""
    return hashlib.sha256(LINES.sub(b"", text).rstrip()).hexdigest()


def merged(source_text: bytes, local_text: bytes, recorded: bytes) -> bytes:
    """Return the source's text with the override of this machine's file, or else with the recorded override."""
    found = LINES.search(local_text)
    override = found[0].removesuffix(b"\n") + b"\n" if found else recorded
    if LINES.search(source_text):
        return LINES.sub(lambda _: override, source_text)
    if override and source_text and not source_text.endswith(b"\n"):
        source_text += b"\n"
    return source_text + override


def has_only_override(text: bytes) -> bool:
    return bool(LINES.search(text)) and version(text) == version(b"")
