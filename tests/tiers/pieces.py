"""The matrix in seven pieces of equal length, one for each night of a week.

python -m tests.tiers.pieces 1 prints the modules of Monday. `make check` runs tests/unit, so no piece has that folder.
"""

import sys

from tests.checkout import ROOT
from tests.tiers import durations

_COUNT = 7
_UNRECORDED_SECONDS = 5


def modules_of(day):
    """The modules of a day from 1 to 7. Each module, the longest first, goes to the piece that is shortest so far."""
    recorded = durations.load()
    found = (str(path.relative_to(ROOT)) for path in ROOT.glob("tests/**/test_*.py"))
    seconds = {name: recorded.get(name, _UNRECORDED_SECONDS) for name in found if not name.startswith("tests/unit/")}
    pieces = {number: [] for number in range(1, _COUNT + 1)}
    for name in sorted(seconds, key=lambda name: (-seconds[name], name)):
        min(pieces.values(), key=lambda piece: sum(map(seconds.get, piece))).append(name)
    return pieces[day]


if __name__ == "__main__":
    print(*modules_of(int(sys.argv[1])))
