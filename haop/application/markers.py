"""The comments that enclose the override in a Compose file."""

import re
from contextlib import suppress

from haop.application.yaml_nodes import Node, YamlError, parse
from haop.model.named_folder import folder_in

BEGIN, END = "# >>> haop adopt", "# <<< haop adopt"
BYTE_ORDER_MARK = "\ufeff"  # editors on Windows begin a file with it
# A formatter may indent a comment like the key next to it.
OVERRIDE_BLOCK = re.compile(rf"(?ms)^(?:{BYTE_ORDER_MARK})? *{BEGIN}[ \t]*\r?$.*?^ *{END}[ \t]*\r?$\n?".encode())

_MARKER = re.compile(rf"(?m)^ *(?:{BEGIN}|{END})[ \t]*\r?$\n?")
_BEFORE_DOCUMENT = re.compile(r"(?m)^(?=---\s)")
_OWN_NAMES = {"networks": {"haop-cluster"}, "volumes": {"haop-empty", "haop-files"}}
_OWN_NAMES["x-haop-networks"] = _OWN_NAMES["networks"]


def restored(content: bytes) -> bytes:
    """Return a Compose file's content with the markers that a formatter has dropped with all comments.

    They enclose a YAML document that has nothing but the override. Any other content is returned as it is.
    """
    if OVERRIDE_BLOCK.search(content) or not has_override_keys(content):
        return content
    documents = _BEFORE_DOCUMENT.split(_MARKER.sub("", content.decode(errors="surrogateescape")))
    own = [index for index, text in enumerate(documents) if _is_only_override(text)]
    if len(own) != 1:
        return content
    text = documents[own[0]].removeprefix(BYTE_ORDER_MARK).removesuffix("\n")
    documents[own[0]] = f"{BEGIN}\n{text}\n{END}\n"
    return "".join(documents).encode(errors="surrogateescape")


def has_override_keys(content: bytes) -> bool:
    """Return whether a Compose file's content has an adopted service, with or without the markers."""
    return bool(folder_in(content.decode(errors="replace")))


def _is_only_override(document: str) -> bool:
    with suppress(YamlError):
        if folder_in(document) and len(roots := parse(document).children) == 1:
            return all(_is_own_section(str(key), node) for key, node in roots[0].entries().items())
    return False


def _is_own_section(key: str, section: Node) -> bool:
    """Return whether a top-level key has only what haop writes. The user's own service has an image or a build."""
    entries = section.entries()
    if key != "services":
        return key in _OWN_NAMES and entries.keys() <= _OWN_NAMES[key]
    if len(entries) != 1:
        return False
    keys = next(iter(entries.values())).entries()
    has_haops_image = "build" in keys and keys["build"].text == "null"
    return has_haops_image or not keys.keys() & {"image", "build"}
