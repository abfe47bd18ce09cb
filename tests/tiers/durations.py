"""Durations of tests, measured on two cores. They determine what fits into the slice, and what begins first.

After `make matrix`: python -m tests.tiers.durations matrix.jsonl
"""

import json
import statistics
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from tests.tiers import journal
from tests.tiers.groups import group

FILE = Path(__file__).with_name("durations.json")
# Defaults for a group that was never measured, by a word in its name.
_UNKNOWN_SECONDS = {"hosts": 60, "compose": 30, "": 15}
_SHORT_SECONDS = 5  # a test without a server that takes less is not recorded
_SHARED = "(shared fixtures)"


@dataclass(frozen=True)
class Durations:
    groups: dict  # for each group, the seconds of each case and of the shared fixtures

    def of_case(self, case):
        """The seconds of a case; for one that was never measured, the median of its group."""
        known = {name: seconds for name, seconds in self.groups.get(group(case), {}).items() if name != _SHARED}
        usual = next(seconds for word, seconds in _UNKNOWN_SECONDS.items() if word in group(case))
        return known.get(_name(case)) or (statistics.median(known.values()) if known else usual)

    def of_fixtures(self, case):
        """The seconds of the shared fixtures, which the first case of a group pays."""
        return self.groups.get(group(case), {}).get(_SHARED, 0)

    def of_group(self, cases):
        """The seconds of cases of one group. A group that is not in the file counts as none."""
        return self.of_fixtures(cases[0]) + sum(map(self.of_case, cases)) if group(cases[0]) in self.groups else 0


def load():
    return Durations(json.loads(FILE.read_text()))


def measured(entries):
    """Durations from journal entries. A group's longest setup and teardown count as its shared fixtures."""
    members = defaultdict(dict)
    for entry in entries:
        if entry["outcome"] == "passed":
            members[group(entry["case"])][_name(entry["case"])] = entry["seconds"]
    return {name: _of_group(cases) for name, cases in members.items()}


def _of_group(cases):
    around = [[seconds[phase] for seconds in cases.values()] for phase in ("setup", "teardown")]
    usual = sum(map(statistics.median_low, around))
    own = {name: max(1, round(seconds["call"] + usual)) for name, seconds in cases.items()}
    return {_SHARED: round(sum(map(max, around)) - usual), **own}


def _name(case):
    return case.partition("::")[2]


if __name__ == "__main__":
    found = journal.entries(Path(sys.argv[1]))
    new = measured(each for each in found if not each["quick"] or sum(each["seconds"].values()) >= _SHORT_SECONDS)
    FILE.write_text(json.dumps(load().groups | new, indent=0, sort_keys=True) + "\n")
