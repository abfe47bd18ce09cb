"""The seconds of each module in `make matrix` on two cores. Parallel runs begin with the longest.

After `make matrix`: python -m tests.tiers.durations matrix.jsonl
"""

import json
import sys
from collections import Counter
from pathlib import Path

from tests.checkout import ROOT
from tests.tiers import journal

_FILE = Path(__file__).with_name("durations.json")
_SHORT_SECONDS = 5  # a module that takes less is not recorded


def module(case):
    return case.partition("::")[0]


def load():
    return json.loads(_FILE.read_text())


def _renew(results):
    measured = Counter()
    for case, entry in results.items():
        if entry["outcome"] == "passed":
            measured[module(case)] += entry["seconds"]
    known = {**load(), **measured}
    kept = {name: round(known[name]) for name in known if known[name] >= _SHORT_SECONDS and (ROOT / name).exists()}
    _FILE.write_text(json.dumps(kept, indent=0, sort_keys=True) + "\n")


if __name__ == "__main__":
    _renew(journal.last_results(Path(sys.argv[1])))
