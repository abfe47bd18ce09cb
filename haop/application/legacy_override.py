"""Converts the lines of 0.2.0 and 0.3.0, which took most keys from a file in haop's folder by `extends`. Pure.

A formatter may have changed their style, and the user may have added keys.
"""

import json
import re
from collections.abc import Mapping, Sequence

from haop.endpoint import adopted_service
from haop.model import named_folder

_EXTENDS = re.compile(r"(?m)^( +)extends:.*?(\r?\n)(?:\1[ }].*\n)*")


def converted(text: str, entries: Mapping[str, Sequence[str]]) -> str:
    """With the keys of that file, and with these entries under the keys that both had."""
    found = _EXTENDS.search(text)
    if not (found and named_folder.folder_in(found[0])):  # any other `extends` is the user's
        return text
    indent, newline = found.groups()
    keys = {named_folder.KEY: named_folder.folder_in(text), **adopted_service.KEYS}
    own = {*re.findall(rf"(?m)^{indent}(\w+):", text)}  # they took precedence
    added = "".join(f"{indent}{key}: {json.dumps(value)}{newline}" for key, value in keys.items() if key not in own)
    text = text[: found.start()] + added.replace("$", "$$") + text[found.end() :]
    for key, values in entries.items():
        text = _with_entries(text, f"{indent}{key}:", values, newline)
    return text


def _with_entries(text: str, key: str, entries: Sequence[str], newline: str) -> str:
    if found := re.search(rf"(?m)^{key}(?:\s|#.*$)*[\[{{]\s*", text):
        added = "".join(f"{entry}, " for entry in entries)
    elif found := re.search(rf"(?m)^{key}.*\n(?: *#.*\n)*( +(?:- +)?)", text):
        added = "".join(f"{entry}{newline}{found[1]}" for entry in entries)
    else:
        return text
    return text[: found.end()] + added + text[found.end() :]
