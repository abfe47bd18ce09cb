"""Merges a synced Compose file: the user's text is the source's, and the override stays this machine's. Pure."""

import hashlib

from haop.application.markers import OVERRIDE_BLOCK, restored

SUFFIXES = (".yaml", ".yml")
LARGEST_BYTES = 2**22


def content_hash(text: bytes) -> str:
    """Return a hash of a Compose file's text without the override."""
    return hashlib.sha256(OVERRIDE_BLOCK.sub(b"", restored(text)).rstrip()).hexdigest()


def with_local_override(source_text: bytes, local_text: bytes, recorded: bytes) -> bytes:
    """Return the source's text with the override of this machine's file, or else with the recorded override."""
    source_text, found = restored(source_text), OVERRIDE_BLOCK.search(restored(local_text))
    override = found[0].removesuffix(b"\n") + b"\n" if found else recorded
    if OVERRIDE_BLOCK.search(source_text):
        return OVERRIDE_BLOCK.sub(lambda _: override, source_text)
    if override and source_text and not source_text.endswith(b"\n"):
        source_text += b"\n"
    return source_text + override


def has_only_override(text: bytes) -> bool:
    """Return whether a Compose file's text has haop's override block, and no content of the user."""
    return bool(OVERRIDE_BLOCK.search(restored(text))) and content_hash(text) == content_hash(b"")
