"""A search over random faults of a cluster and its guard, at random times. `world` has the invariants."""

import pytest
from hypothesis import HealthCheck, Phase, example, given, seed, settings
from hypothesis import strategies as st

from tests.conftest import SEED
from tests.unit.simulation.events import EVENT_HANDLERS, recover, simulate

PAUSES = st.sampled_from((0.0, 0.125, 0.25, 0.375, 0.5, 0.75, 1.0, 2.0, 3.0, 6.0, 15.0, 30.0))
# The events that begin most incidents get extra weight.
EVENT_NAMES = st.sampled_from(
    (
        *sorted(EVENT_HANDLERS),
        *(
            "kill",
            "hang",
            "cut",
            "kill_the_guard",
            "start_the_guard",
            "serve_by_hand",
            "follow_another",
            "lose_the_disk",
        )
        * 2,
    )
)
EVENTS = st.lists(st.tuples(PAUSES, EVENT_NAMES, st.integers(0, 2)), max_size=20)


def search(examples):
    inputs = given(
        count=st.sampled_from((2, 3, 3)),
        durability=st.sampled_from(("async", "sync", "strict")),
        auto_restart=st.booleans(),
        events=EVENTS,
    )
    limits = settings(
        max_examples=examples,
        deadline=None,
        database=None,
        suppress_health_check=[HealthCheck.too_slow],
        phases=[Phase.explicit, Phase.generate, Phase.shrink],
    )
    return lambda test: seed(SEED)(limits(inputs(test)))


@search(150)
# To become consistent, a standby needs WAL that the primary lost in its crash recovery.
@example(
    count=2,
    durability="async",
    auto_restart=False,
    events=[(0.0, "damage_the_wal", 0), (0.0, "cut", 1), (0.0, "kill", 1), (6.0, "kill", 0)],
)
# The last primary's WAL is damaged, and an earlier primary waits for it: the last one is reinstated.
@example(
    count=3,
    durability="async",
    auto_restart=True,
    events=[
        (0.0, "block", 0),
        (3.0, "kill", 2),
        (0.0, "damage_the_wal", 1),
        (0.75, "hang", 1),
        (6.0, "hang", 0),
        (15.0, "be_slow", 0),
    ],
)
# A primary that has hung for half a minute resumes just when there is a candidate again.
@example(
    count=2,
    durability="async",
    auto_restart=True,
    events=[(0.0, "block", 1), (0.0, "kill", 0), (0.0, "restart_the_guard", 0), (0.5, "hang", 0), (30.0, "block", 0)],
)
def test_random_faults_lose_no_write_and_leave_one_primary(count, durability, auto_restart, events):
    recover(simulate(count, durability, auto_restart=auto_restart, events=events))


@pytest.mark.soak
@search(20_000)
def test_many_random_faults(count, durability, auto_restart, events):
    recover(simulate(count, durability, auto_restart=auto_restart, events=events))
