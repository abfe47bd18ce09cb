"""Random histories on one machine. `make matrix` runs one on processes; see "Random histories" in the README."""

import pytest

from tests.conftest import require
from tests.disks import skip_reason
from tests.soak import machine, soak
from tests.soak.histories import History, Kind, named

pytestmark = pytest.mark.timeout(3000)


def label(history: History) -> str:
    return f"{history.runtime}-{history.name}"


@pytest.mark.parametrize("history", named("4"), ids=label)
def test_known_history_keeps_all_invariants(history: History) -> None:
    check(history, is_search=False)


@pytest.mark.soak
@pytest.mark.parametrize("history", soak.wanted(hosts=False), ids=label)
def test_random_history_keeps_all_invariants(history: History) -> None:
    check(history, is_search=True)


def check(history: History, *, is_search: bool) -> None:
    require(history.major, history.runtime)
    if history.has(Kind.FULL_DISK) and (problem := skip_reason()):
        pytest.skip(problem)
    soak.check(history, machine.staged, is_search=is_search)
