"""Random histories on one machine. `make matrix` runs one on each runtime; see "Random histories" in the README."""

import pytest

from tests.conftest import require
from tests.disks import skip_reason
from tests.soak import machine, soak
from tests.soak.histories import History, Kind

pytestmark = pytest.mark.timeout(3000)


@pytest.mark.parametrize(
    "history", soak.wanted(hosts=False, otherwise="4 5"), ids=lambda history: f"{history.runtime}-{history.name}"
)
def test_random_history_keeps_all_invariants(history: History) -> None:
    require(history.major, history.runtime)
    if history.has(Kind.FULL_DISK) and (problem := skip_reason()):
        pytest.skip(problem)
    soak.check(history, machine.staged)
