"""The slice: as many cases outside all tiers as fit into CI's time budget. Deterministic for a commit."""

import re
from collections import defaultdict
from pathlib import PurePosixPath

from tests.tiers import features
from tests.tiers.groups import group, module

SECONDS = 330  # the sum over its cases, three of which run at a time
_LARGEST_SHARE = 1 / 8  # of the time, for one case, if not every feature can have one
# Irrational steps spread evenly even if CI runs only some commits. With one step, a feature would keep its case.
_FEATURE_STEP, _CASE_STEP = (5**0.5 - 1) / 2, 2**0.5 - 1


def choose(cases, durations, changed_files, affected_modules, turn, *, seconds=SECONDS):
    """One case of each feature on each deployment, before a second of any; first those whose code changed.

    The order of the others, and the case that stands for each, advance with every `turn`.
    """
    queues = _queues(cases, changed_files, affected_modules, turn)
    chosen, left = [], seconds

    def cost(case):
        return durations.of_case(case) + (0 if group(case) in map(group, chosen) else durations.of_fixtures(case))

    while queues := [queue for queue in queues if queue]:
        cheapest = [min(map(cost, queue)) for queue in queues]
        before = len(chosen)
        for number, queue in enumerate(queues):
            limit = left - sum(cheapest[number + 1 :])
            if limit < cheapest[number]:
                limit = min(left, max(cheapest[number], seconds * _LARGEST_SHARE))
            if case := next((case for case in queue if cost(case) <= limit), None):
                left -= cost(case)
                chosen.append(case)
                queue.remove(case)
        if len(chosen) - before < len(queues):
            break
    return chosen


def _queues(cases, changed_files, affected_modules, turn):
    """The cases of each feature on each deployment, all in the order of preference."""
    members = defaultdict(list)
    for case in sorted(cases):
        members[features.of_case(case)].append(case)
    product_first = sorted(changed_files, key=lambda file: file.startswith("tests/"))
    # A feature whose cases are all `matrix_only` there is represented by the failover, which most code takes part in.
    wanted = (pair for file in product_first for pair in features.of_file(file))
    changed = [
        pair for pair in (pair if pair in members else ("failover", pair[1]) for pair in wanted) if pair in members
    ]
    ranks = {name: rank for rank, name in enumerate(affected_modules)}
    return [
        sorted(_rotated(members[pair], turn, _CASE_STEP), key=lambda case: ranks.get(module(case), len(ranks)))
        for pair in dict.fromkeys((*changed, *_rotated(sorted(members), turn, _FEATURE_STEP)))
    ]


def affected(root, changed_files, modules):
    """The test modules that are among these files, import one, or name a template among them; in the files' order."""
    texts = {name: (root / name).read_text() for name in sorted(modules)}
    found = [name for file in changed_files for name, text in texts.items() if name == file or _uses(text, file)]
    return list(dict.fromkeys(found))


def _rotated(cases, turn, step):
    first = int(turn * step % 1 * len(cases))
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
