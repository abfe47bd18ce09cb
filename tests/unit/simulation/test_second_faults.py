"""A second fault at every step of the first one's repair, on three nodes; and that this search finds a wrong rule.

`make check` tries a seeded part of the histories, `make soak` all of them.
"""

import random
from dataclasses import replace
from itertools import product

import pytest

from haop.core.engines.streaming import candidates, failover
from haop.model.promotion import AcceptedLoss
from tests.conftest import SEED
from tests.unit.simulation.events import recover, simulate, wait_for
from tests.unit.simulation.world import STEP

DURABILITIES = ("async", "sync", "strict")
FIRST = [*product(("kill", "hang", "lose_the_disk", "break_server"), (0, 1))]
SECOND = [*product(("kill", "lose_the_disk"), (0, 1, 2))]
# Each step of a failover, a restart and a rejoin; then around the removal of a synchronous standby, and long after it.
DELAYS = [*(STEP * step for step in range(40)), *(9.0 + step / 2 for step in range(10)), 30.0]
REMOVED_SECONDS = 20.0


def histories(durabilities=DURABILITIES):
    """With and without a third node that lags, and an operator who names it in a failover."""
    options = (durabilities, FIRST, SECOND, DELAYS, (False, True), (False, True), (False, True))
    return random.Random(SEED).sample(everything := [*product(*options)], len(everything))


def play(history):
    durability, first, second, delay, lags, names_it, auto_restart = history
    events = [(0.0, "cut", 2)] * lags + [(0.5, *first), (delay, *second)] + [(STEP, "fail_over_to", 2)] * names_it
    world = simulate(3, durability, auto_restart=auto_restart, events=events)
    has_primary = wait_for(world, lambda: any(node.writable for node in world.nodes.values()), 20.0)
    if first == ("break_server", 1) and delay > REMOVED_SECONDS and not lags:
        assert has_primary, f"a standby that is long gone blocks the failover\n{world.describe()}"
    recover(world)


@pytest.mark.parametrize("count", [150, pytest.param(None, id="all", marks=pytest.mark.soak)])
def test_no_second_fault_loses_a_write_or_leaves_no_way_out(count):
    for history in histories()[:count]:
        try:
            play(history)
        except AssertionError as error:
            raise AssertionError(f"play({history})") from error


def change_record(monkeypatch, change):
    real = candidates.of_standby

    def of_standby(members, status, *arguments, **options):
        with pytest.MonkeyPatch.context() as patched:
            rule = candidates.may_promote
            patched.setattr(candidates, "may_promote", lambda record, *rest: rule(change(record, status), *rest))
            return real(members, status, *arguments, **options)

    monkeypatch.setattr(candidates, "of_standby", of_standby)


def ignore_standbys_with_a_marker(monkeypatch):
    def change(record, status):
        return replace(record, standbys=record.standbys - {node.name for node in status.nodes if node.service.fenced})

    change_record(monkeypatch, change)


def take_a_named_node_for_an_accepted_loss(monkeypatch):
    real = failover.Failover.__init__

    def init(self, members, to, policy, *rest):
        real(self, members, to, replace(policy, accept=AcceptedLoss.LOSS) if to else policy, *rest)

    monkeypatch.setattr(failover.Failover, "__init__", init)


def wait_for_removed_standbys(monkeypatch):
    change_record(monkeypatch, lambda record, _: replace(record, removed={}))


@pytest.mark.parametrize(
    ("put_back", "found"),
    [
        (ignore_standbys_with_a_marker, "acknowledged writes are lost silently"),
        (take_a_named_node_for_an_accepted_loss, "synchronous writes are lost"),
        (wait_for_removed_standbys, "long gone blocks the failover"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_the_search_finds_a_wrong_rule(monkeypatch, put_back, found):
    """Among the histories that end with the loss of the primary's disk; the few with a long delay come first."""
    put_back(monkeypatch)
    with pytest.raises(AssertionError, match=found):  # noqa: PT012 - the search is the loop
        for history in sorted(histories(["sync"]), key=lambda history: history[3] < REMOVED_SECONDS):
            if history[1][1] == 1 and history[2] == ("lose_the_disk", 0):
                play(history)
