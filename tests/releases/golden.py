"""The golden files list public names, one a line. This program adds names and never removes one.

python -m tests.releases.golden                   the names and JSON keys that need no server
python -m tests.releases.golden --json local      the keys of JSON documents, from a real cluster on that runtime
python -m tests.releases.golden --commit COMMIT   of a released commit, not of this checkout
"""

import argparse
from collections.abc import Iterable
from contextlib import nullcontext
from pathlib import Path

from tests.releases.tour import json_keys
from tests.releases.versions import CURRENT, released

FOLDER = Path(__file__).with_suffix("")
KINDS = ("commands", "configuration", "django", "events", "exit-codes", "findings", "metrics", "variables")


def read(kind: str) -> set[str]:
    path = FOLDER / f"{kind}.txt"
    return set(path.read_text().splitlines()) if path.exists() else set()


def current(kind: str) -> set[str]:
    """Return the names of a golden file that were not removed."""
    return read(kind) - {line.removeprefix(f"{kind}: ") for line in read("removed")}


def add(kind: str, names: Iterable[str]) -> set[str]:
    """Add names to a golden file, and return the new ones."""
    known = read(kind)
    new = set(names) - known
    (FOLDER / f"{kind}.txt").write_text("".join(f"{name}\n" for name in sorted(known | new)))
    return new


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--json", choices=("local", "compose", "hosts"))
    parser.add_argument("--commit")
    options = parser.parse_args()
    with released(options.commit) if options.commit else nullcontext(CURRENT) as version:
        runtime = options.json
        found = {f"json-{runtime}": json_keys(version, runtime)} if runtime else version.script("names.py", cwd=FOLDER)
    if not (runtime or options.commit):
        from tests.releases import documents  # it imports test modules, which may import this one

        found["json-documents"] = documents.json_keys()
    for kind, names in found.items():
        for name in sorted(add(kind, names)):
            print(f"{kind}: {name}")


if __name__ == "__main__":
    main()
