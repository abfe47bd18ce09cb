"""Random histories: no unreported loss of acknowledged writes, no split brain, and a healthy cluster at the end.

`make matrix` runs a few short ones. `make soak` runs all kinds, resumes after the last seed in its results file, and
appends a line for each. `HAOP_SOAK_HISTORY=17:0,2` repeats the history of seed 17 with only these two events.
"""

import json
import os
from pathlib import Path

import pytest

from tests.conftest import require
from tests.disks import skip_reason
from tests.soak import soak
from tests.soak.histories import History, Kind, drawn, named

RESULTS = Path(os.environ.get("HAOP_SOAK_RESULTS", "soak.jsonl"))
_BATCH_SIZE = 50
_MATRIX_SEEDS = (4, 5)  # one per runtime; `make soak` searches new seeds
_ALL = bool(os.environ.get("HAOP_SOAK"))
# The events of the short histories, each injected into a healthy cluster. `make soak` adds faults that
# overlap, damaged WAL, a server started by hand and a guard that is killed.
_SETTLED = (Kind.KILL, Kind.STOP, Kind.FREEZE, Kind.THAW, Kind.UP, Kind.SWITCHOVER, Kind.RESTART, Kind.FAILOVER)


def _histories() -> list[History]:
    if wanted := os.environ.get("HAOP_SOAK_HISTORY"):
        return [named(name) for name in wanted.split()]
    if not _ALL:
        return [drawn(seed, _SETTLED, longest=3) for seed in _MATRIX_SEEDS]
    done = [json.loads(line)["seed"] for line in RESULTS.read_text().splitlines()] if RESULTS.exists() else [0]
    first = max(done) + 1
    return [drawn(seed) for seed in range(first, first + int(os.environ.get("HAOP_SOAK_HISTORIES", _BATCH_SIZE)))]


@pytest.mark.soak
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("history", _histories(), ids=lambda history: f"{history.runtime}-{history.name}")
def test_random_history_keeps_all_invariants(history: History) -> None:
    require(history.major, history.runtime)
    if history.has(Kind.FULL_DISK) and (problem := skip_reason()):
        pytest.skip(problem)
    outcome = soak.run(history, calm=not _ALL)
    lines = [f"{history}", *outcome.log, *(f"{problem.kind}: {problem.message}" for problem in outcome.problems)]
    print(*lines, sep="\n")
    if _ALL:
        with RESULTS.open("a") as file:
            file.write(outcome.line() + "\n")
    if not outcome.problems:
        return
    if not _ALL:
        pytest.fail(outcome.verdict)
    least = outcome if os.environ.get("HAOP_SOAK_HISTORY") else soak.shrunk(outcome)
    events = "\n".join(map(str, least.history.events))
    pytest.fail(
        f"{outcome.verdict}; HAOP_SOAK=1 HAOP_SOAK_HISTORY={least.history.name} repeats the least of it:\n{events}"
    )
