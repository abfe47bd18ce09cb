"""Generates haop/core/state/README.md from the declarations in its records/, and in each feature's records.py.

Run it after a change there: .venv/bin/python docs/records.py
"""

import sys
from pathlib import Path

from haop.core.state import declarations
from haop.core.state.record import Deleted, Entry, Kind, Location

PAGE = Path(__file__).parents[1] / "haop" / "core" / "state" / "README.md"

HEAD = """\
# Stored files

<!-- Written by docs/records.py. Do not edit: change the declarations, then run it again. -->

haop keeps its files in `.haop/` and in a cluster's [state directory](../../../docs/server.md#where-the-files-are).
This page lists the files that stay until you delete them, that `.haop/` links to, or that are *secret*, which means
that only their owner can read them. The other files are locks and working state, which
[the source declares](../../../ARCHITECTURE.md#stored-state).

Do not edit these files, and delete one only if a message of haop asks for that. A *volatile* file is not flushed to the
disk, so a power cut can lose its last change. A name that ends in `.new` is the temporary file of a write, or reserves
disk space for the next write."""
SECTIONS = {
    Location.PROJECT: "## In `.haop/`\n\nThese files are lost with the project folder.",
    Location.RECORDS: (
        "## In the state directory\n\n"
        "A cluster without a state directory has these files in `.haop/`. A volume mirrors the state directory,\n"
        "except for locks and sockets. `haop down --volumes` and `haop adopt --undo` delete the state directory, and\n"
        "move the records that remain back to `.haop/`. After the undo, the empty file `CLUSTER_ID.undone` keeps a\n"
        "restored project folder from reviving the adoption."
    ),
    Location.BOTH: "## In both\n\nhaop reads the file in the state directory, and keeps a copy in `.haop/`.",
}
DELETED_BY = {
    Deleted.BY_USER: "you",
    Deleted.BY_ITS_WRITER: "haop, when it is outdated",
    Deleted.WITH_DATA: "`haop down --volumes`",
    Deleted.WITH_ALL_DATA: "`haop down --volumes`, unless an adopted volume stays",
    Deleted.WITH_CONFIGURATION: "`haop down --volumes`",
    Deleted.WITH_PAIRING: "`haop follow --stop`, `haop down --volumes`",
}


def main() -> int:
    PAGE.write_text(page(), encoding="utf-8")
    return 0


def page() -> str:
    lines = [HEAD]
    for location, introduction in SECTIONS.items():
        lines += [f"\n{introduction}\n\n| path | content | marks | deleted by |\n|---|---|---|---|"]
        lines += [row(entry) for entry in listed() if entry.location is location]
    return "\n".join([*lines, ""])


def listed() -> list[Entry]:
    """Return the entries that concern an operator. A secret folder stands for the files in it."""
    entries = [*declarations.entries()]
    folders = [each for each in entries if each.secret and each.kind is Kind.FOLDER]
    return [
        entry
        for entry in entries
        if (entry.secret or entry.linked or entry.deleted is Deleted.BY_USER)
        and not any(entry.name.startswith(f"{folder.name}/") for folder in folders)
    ]


def row(entry: Entry) -> str:
    marks = {
        "secret": entry.secret,
        "volatile": not entry.durable,
        "not mirrored": not entry.mirrored,
        "linked from `.haop/`": entry.linked,
    }
    path = entry.name + "/" * (entry.kind in {Kind.FOLDER, Kind.TREE})
    return f"| `{path}` | {entry.about} | {', '.join(filter(marks.get, marks))} | {DELETED_BY[entry.deleted]} |"


if __name__ == "__main__":
    sys.exit(main())
