"""The slice: as many cases outside all tiers as fit into CI's time budget. Deterministic for a commit."""

import re
from pathlib import PurePosixPath

from tests.tiers.groups import group

SECONDS = 330  # the sum over its cases, three of which run at a time


def choose(cases, durations, affected_modules, turn, seconds=SECONDS):
    """Half of the time goes to the affected modules, the most affected first; the rest to all cases in rotation.

    The rotation advances with each `turn`, so that every case runs eventually. A case that exceeds the remaining
    time is skipped.
    """
    ordered = sorted(cases, key=lambda case: (group(case), case))
    affected = [
        case for name in affected_modules for case in _rotated([c for c in ordered if module(c) == name], turn)[:3]
    ]
    chosen, spent = [], 0
    for candidates, limit in ((affected, seconds / 2), (_rotated(ordered, turn), seconds)):
        for case in candidates:
            has_fixtures = group(case) in map(group, chosen)
            cost = durations.of_case(case) + (0 if has_fixtures else durations.of_fixtures(case))
            if case not in chosen and spent + cost <= limit:
                chosen.append(case)
                spent += cost
    return chosen


def affected(root, changed_files, modules):
    """The test modules that are among these files, import one, or name a template among them; in the files' order."""
    texts = {name: (root / name).read_text() for name in sorted(modules)}
    found = [name for file in changed_files for name, text in texts.items() if name == file or _uses(text, file)]
    return list(dict.fromkeys(found))


def module(case):
    return case.partition("::")[0]


def _rotated(cases, turn):
    """Rotate by steps of the golden ratio, which spread evenly even if CI runs only some commits."""
    first = int(turn * 0.6180339887 % 1 * len(cases))
    return cases[first:] + cases[:first]


def _uses(text, file):
    path = PurePosixPath(file)
    if path.suffix != ".py":
        if path.parts[0] != "templates":
            return False
        joined = path.suffix == ".sh" and f"{path.parent.name}.sh" in text  # node/wal.sh is a part of node.sh
        return joined or path.name.removesuffix(".j2") in text
    package = re.escape(".".join(path.parent.parts))
    return bool(re.search(rf"^\s*from {package}(\.{path.stem} import| import .*\b{path.stem}\b)", text, re.MULTILINE))
