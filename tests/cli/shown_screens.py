"""Compares the screens that a page shows with real ones."""

import re

SCREEN = re.compile(r"(?m)^\$ (.*)\n((?:(?!\$ |```).*\n)*)")  # a command, and what it prints
ANSWERS = {"[y/N]": "y", "[Y/n]": "y", "Address for alerts": ""}
# What differs between two runs: dates and times, also within names; ages; sizes; positions in the WAL; IDs.
VARIES = re.compile(
    r"\((?:[0-9a-f]{12}|\.\.\.)\)"
    r"|(?:\d+ (?:min|s) )+(?=ago)|\S*\d[-:./_T]\w*\d\S*|\d+(?= (B|s)\b)|(?<= )([KMG]iB|Bytes)\b"
)


def missing(shown, screen):
    """Return the shown lines that the screen lacks. Line breaks do not count, because they depend on paths."""
    rest, lacking = words(screen), []
    for line in shown.splitlines():
        if line.strip() not in {"", "..."}:
            _, found, after = rest.partition(words(line))
            rest = after if found else rest
            lacking += [] if found else [line]
    return lacking


def words(text):
    return VARIES.sub("N", " ".join(text.split()))
