"""Random histories over three hosts; see "Random histories" in the README."""

from collections.abc import Iterator
from functools import partial

import pytest

from tests.core.hosts.lab import Host
from tests.core.hosts.site import machines
from tests.soak import hosts, soak
from tests.soak.histories import History

pytestmark = [pytest.mark.soak, pytest.mark.runtimes("hosts"), pytest.mark.timeout(4000)]


@pytest.fixture(scope="module")
def lab() -> Iterator[list[Host]]:
    with machines(3) as made:
        yield made


@pytest.mark.parametrize("history", soak.wanted(hosts=True), ids=lambda history: history.name)
def test_random_history_over_hosts_keeps_all_invariants(lab: list[Host], history: History) -> None:
    soak.check(history, partial(hosts.staged, lab), is_search=True)
