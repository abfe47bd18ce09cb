"""The guard's decisions: a situation, the observations until then, the time, and the decision with its reason.

Times are seconds. HEALTHY: at 100.0 db1 is primary and db2 streams from it. The rows are examples;
The folder simulation searches for situations that lead to two primaries or to lost writes. The last two tests
cover cases that the simulation does not model.
"""

from dataclasses import replace
from typing import Any

import pytest

from haop.guard.decide import CleanUp, Decision, FailOver, KillIntruder, Reinstate, Repair, decide, suspects
from haop.guard.observations import (
    Answer,
    CleanupDone,
    FailedOver,
    Inspection,
    Miss,
    Observation,
    RepairStarted,
    SecondRouteFailed,
    Tick,
    View,
    apply,
)
from haop.model.server import Role
from haop.model.service import Exit, State
from haop.model.status import NoAnswer


def view(*seen: Observation) -> View:
    found = View.of(["db1", "db2"], 0.0)
    for each in seen:
        found = apply(found, each)
    return found


def primary(name: str, at: float, *, receivers: str = "db2", timeline: int = 1) -> Answer:
    return Answer(name, at, Role.PRIMARY, timeline, receivers=frozenset(receivers.split()))


def standby(name: str, at: float, *, receiving: bool = True) -> Answer:
    return Answer(name, at, Role.STANDBY, 1, receiving=receiving)


def missed(*at: float, kind: NoAnswer = NoAnswer.SILENT, new_client: bool = False) -> tuple[Miss, ...]:
    return tuple(Miss("db1", each, kind, kind, new_client=new_client) for each in at)


def running(name: str, at: float) -> Inspection:
    return Inspection(name, at, State.RUNNING, fenced=False, has_primary_data=False)


def stopped(name: str, at: float, *, has_primary_data: bool = False, fenced: bool = False) -> Inspection:
    return Inspection(name, at, State.STOPPED, fenced, has_primary_data, has_standby_data=not has_primary_data)


HEALTHY = (CleanupDone("db1", 1), primary("db1", 100.0), standby("db2", 100.0))
ALONE = (CleanupDone("db1", 1), primary("db1", 100.0, receivers=""), standby("db2", 100.0, receiving=False))
KILLED = Exit("db1", 100.2, "exit code 137")
KILLED_AND_SEEN = (KILLED, stopped("db1", 100.3, has_primary_data=True))
FENCED = stopped("db1", 100.0, has_primary_data=True, fenced=True)


def row(situation: str, seen: tuple[Observation, ...], now: float, decision: Decision | None) -> Any:
    return pytest.param(seen, now, decision, id=situation)


def test_any_sign_of_failure_ends_the_calm() -> None:
    assert view(*HEALTHY).is_calm(100.5)
    signs = (*missed(100.1), *missed(100.1, new_client=True), Exit("db2", 100.1, "killed"), primary("db2", 100.1))
    assert [sign for sign in signs if view(*HEALTHY, sign).is_calm(100.5)] == []
    assert not view(*ALONE).is_calm(100.5)
    assert not view(*HEALTHY).is_calm(102.0)
    assert not view(*HEALTHY).with_pause("paused", 100.1).is_calm(100.5)


@pytest.mark.parametrize(("seen", "now", "decision"), [
    row("all is well", HEALTHY, 100.5, None),

    # The primary's process has exited: no need to wait.
    row("primary killed", (*HEALTHY, KILLED), 100.3, FailOver("db1", "exit code 137", candidate_verified=True)),
    row("primary stopped, as `docker pause` does it: no need for more probes",
        (*HEALTHY, *missed(100.6, kind=NoAnswer.STOPPED)), 100.6,
        FailOver("db1", "all its processes are stopped", candidate_verified=True)),
    row("the same, and it resumes and answers",
        (*HEALTHY, *missed(100.6, kind=NoAnswer.STOPPED), primary("db1", 100.7)), 100.8, None),
    row("primary killed, and no standby streamed: only its data are complete", (*ALONE, *KILLED_AND_SEEN), 101.3,
        Repair("db1", "exit code 137; no streaming standby to promote")),
    row("the same, but within a second, in which the runtime may restart it", (*ALONE, *KILLED_AND_SEEN), 101.1, None),
    row("the same, and it was restarted twice in vain: promote only what salvage completes",
        (*ALONE, *KILLED_AND_SEEN, RepairStarted("db1", 102.0), RepairStarted("db1", 105.0),
         standby("db2", 110.0, receiving=False)),
        110.0, FailOver("db1", "exit code 137", candidate_verified=False)),

    # The primary is silent: three probes, and 1.6 seconds.
    row("primary missed two probes", (*HEALTHY, *missed(101.0, 102.0), standby("db2", 102.0)), 102.0, None),
    row("primary missed three probes at once", (*HEALTHY, *missed(101.0, 101.1, 101.2)), 101.5, None),
    row("primary silent", (*HEALTHY, *missed(101.0, 101.5, 102.0), standby("db2", 102.0)), 102.0,
        FailOver("db1", "no answer for 2.0 s, 3 probes missed (no answer in time)", candidate_verified=True)),
    row("the same, but the guard itself was suspended: the missed probes prove nothing",
        (*HEALTHY, *missed(101.0, 101.5, 102.0), standby("db2", 102.0), Tick(102.0, late=1.5)), 102.0, None),
    row("primary recovers from a crash: that may be quicker than a failover",
        (*HEALTHY, *missed(101.0, 102.0, 103.0, kind=NoAnswer.STARTING), standby("db2", 103.0)), 103.0, None),
    row("primary recovers for more than 5 s",
        (*HEALTHY, *missed(101.0, 102.0, 103.0, kind=NoAnswer.STARTING), standby("db2", 105.0)), 105.0,
        FailOver("db1", "no answer for 5.0 s, 3 probes missed (starting up or in recovery)", candidate_verified=True)),

    row("primary crashes again and again, and recovers each time",
        (*HEALTHY, Exit("db1", 110.0, "exit code 2"), primary("db1", 111.0), Exit("db1", 120.0, "exit code 2"),
         primary("db1", 121.0), Exit("db1", 130.0, "exit code 2"), primary("db1", 131.0), standby("db2", 131.0)), 131.0,
        FailOver("db1", "crashed 3 times within a minute", candidate_verified=True)),

    # The primary answers the guard, but not its clients.
    row("primary has too many clients: it lives",
        (*HEALTHY, *missed(101.0, 102.0, 103.0, kind=NoAnswer.DENIED), standby("db2", 103.0)), 103.0, None),
    row("primary accepts no new connection for 3 s",
        (*HEALTHY, *missed(100.0, 101.5, 103.0, new_client=True), primary("db1", 103.0), standby("db2", 103.0)), 103.0,
        FailOver("db1", "refuses new connections: no answer in time", candidate_verified=True)),

    # The primary works, and a standby does not.
    row("standby killed",
        (*HEALTHY, Exit("db2", 100.2, "exit code 137"), stopped("db2", 100.3), primary("db1", 101.5)), 101.5,
        Repair("db2", "exit code 137")),
    row("standby does not stream for more than 5 s",
        (*HEALTHY, running("db2", 105.0), primary("db1", 106.0, receivers=""), standby("db2", 106.0, receiving=False)),
        106.0, Repair("db2", "not streaming for 6 s")),
    row("standby was just brought back: give it time",
        (*HEALTHY, running("db2", 105.0), RepairStarted("db2", 105.0), primary("db1", 106.0, receivers=""),
         standby("db2", 106.0, receiving=False)), 106.0, None),
    row("standby answers for the first time after a long recovery: give it time",
        (*HEALTHY, Exit("db2", 100.2, "exit code 137"), RepairStarted("db2", 101.0), running("db2", 119.0),
         primary("db1", 120.0, receivers=""), standby("db2", 120.0, receiving=False)), 120.0, None),
    row("standby refuses connections, and follows another standby",
        (*HEALTHY, replace(running("db2", 110.0), follows="db3"), primary("db1", 110.0, receivers="")), 110.0,
        Repair("db2", "refuses connections, and follows db3, which is not the primary")),
    row("standby refuses connections, and follows the primary: it is in recovery",
        (*HEALTHY, replace(running("db2", 110.0), follows="db1"), primary("db1", 110.0, receivers="")), 110.0, None),
    row("standby promoted: clean up after that",
        (*HEALTHY, KILLED, FailedOver(101.0, "db2"), primary("db2", 101.5, receivers="", timeline=2)), 101.5,
        CleanUp("db2", 2)),

    # There is no primary: a failover was begun, or the machine has just booted.
    row("primary fenced, no standby promoted", (FENCED, running("db2", 100.0), standby("db2", 100.1)), 100.1,
        FailOver(None, "no primary: db1 is fenced", candidate_verified=False)),
    row("the same, and two promotions failed: the old primary is better than none",
        (FENCED, running("db2", 100.0), FailedOver(101.0, None), FailedOver(104.0, None), standby("db2", 110.0)), 110.0,
        Reinstate("db1 is fenced, and no standby could be promoted")),
    row("primary fenced, and the standby runs but has never answered", (FENCED, running("db2", 100.0)), 100.1,
        Reinstate("db1 is fenced, and no standby has answered for 100 s")),
    row("the same, but it has answered until a moment ago",
        (FENCED, standby("db2", 96.0), running("db2", 100.0)), 100.1, None),
    row("the primary runs, but has not answered since this guard started",
        (replace(running("db1", 100.0), has_primary_data=True), running("db2", 100.0), *missed(98.0, 99.0, 100.0),
         standby("db2", 100.1)), 100.1,
        FailOver("db1", "no answer for 100 s (no answer in time)", candidate_verified=False)),
    row("the same, but it is in recovery: only it may have the last writes",
        (replace(running("db1", 100.0), has_primary_data=True), running("db2", 100.0),
         *missed(98.0, 99.0, 100.0, kind=NoAnswer.STARTING), standby("db2", 100.1)), 100.1, None),
    row("primary fenced, standby stopped", (FENCED, stopped("db2", 100.0)), 100.1,
        Repair("db2", "does not answer, and there is no primary")),
    row("primary fenced, and the standby waits for a primary to rejoin",
        (FENCED, Inspection("db2", 100.0, State.RUNNING, True, False, rejoining=True, has_standby_data=True)), 100.1,
        Repair("db2", "does not answer, and there is no primary")),
    row("the primary has lost its disk before this guard started",
        (Inspection("db1", 100.0, State.ABSENT, False, False), running("db2", 100.0), standby("db2", 100.1)), 100.1,
        FailOver(None, "no primary: no node has the data of one", candidate_verified=False)),
    row("the primary has lost its disk, and its successor has died during the promotion",
        (*HEALTHY, KILLED, Inspection("db1", 101.0, State.ABSENT, False, False),
         stopped("db2", 101.0, has_primary_data=True)), 105.0,
        Repair("db2", "not running, and there is no primary")),
    row("the primary was started twice in vain, and the standby answers",
        (stopped("db1", 100.0, has_primary_data=True), running("db2", 100.0), RepairStarted("db1", 101.0),
         RepairStarted("db1", 105.0), standby("db2", 110.0, receiving=False)), 110.0,
        FailOver("db1", "does not start", candidate_verified=False)),
    row("both stopped", (stopped("db1", 100.0, has_primary_data=True), stopped("db2", 100.0)), 100.1,
        Repair("db1", "not running, and there is no primary")),
    row("both stopped, both with a primary's data: an operator has to say which is newer",
        (stopped("db1", 100.0, has_primary_data=True), stopped("db2", 100.0, has_primary_data=True)), 100.1, None),
])  # fmt: skip
def test_decision_for_each_situation(seen: tuple[Observation, ...], now: float, decision: Decision | None) -> None:
    assert decide(view(*seen), now) == decision


@pytest.mark.parametrize("busy", ["`haop restart` is running", "paused indefinitely"])
def test_no_failover_during_maintenance(busy: str) -> None:
    killed = view(*HEALTHY, KILLED)
    assert isinstance(decide(killed, 100.3), FailOver)
    assert decide(killed.with_pause(busy, 100.3), 100.3) is None


def test_drill_kills_do_not_count_as_a_crash_loop() -> None:
    seen = view(*HEALTHY)
    for at in (110.0, 120.0, 130.0):
        for each in (Exit("db1", at, "killed"), RepairStarted("db1", at + 1), CleanupDone("db1", 1)):
            seen = apply(seen, each)
        seen = apply(apply(seen, primary("db1", at + 2)), standby("db2", at + 2))
    assert isinstance(decide(seen, 132.1), FailOver), "three crashes within a minute"
    after = seen.after_drill()
    assert decide(after, 132.1) is None
    assert not after.nodes["db1"].attempts, "the next failure is answered at once"


@pytest.mark.parametrize(("served", "expected"), [(1.5, Repair), (0.5, type(None))])
def test_earlier_repairs_delay_a_rejoin_only_if_the_node_died_of_its_promotion(served, expected) -> None:
    """Each node is repaired once per failover, so a quick series of them must not look like a node that flaps."""
    repairs = (RepairStarted("db1", at) for at in (90.0, 95.0, 99.0))
    died = 100.0 + served + 0.1
    seen = view(
        *repairs,
        FailedOver(100.0, "db1"),
        primary("db1", 100.0 + served),
        Exit("db1", died, "killed"),
        FailedOver(died + 0.2, "db2"),
        primary("db2", died + 0.3, receivers="", timeline=2),
        CleanupDone("db2", 2),
        stopped("db1", died + 0.3, has_primary_data=True, fenced=True),
    )
    assert type(decide(seen, died + 0.4)) is expected


def test_fence_is_enforced_while_the_guard_is_paused() -> None:
    by_hand = view(replace(FENCED, intruder="process 4711")).with_pause("paused indefinitely", 100.3)
    assert decide(by_hand, 100.3) == KillIntruder("db1", "fenced, but process 4711 serves its data")


def test_failed_failover_is_cleaned_up_even_with_the_same_primary() -> None:
    """Else its record stays open, and `haop status` says "interrupted" for ever."""
    answers = (Answer("db1", 10.0, Role.PRIMARY, 1), Answer("db2", 10.0, Role.STANDBY, 1))
    healthy = view(*answers, CleanupDone("db1", 1))
    assert not isinstance(decide(healthy, 10.1), CleanUp)
    assert decide(apply(healthy, FailedOver(10.0, None)), 10.1) == CleanUp("db1", 1)


def test_restarted_primary_triggers_cleanup() -> None:
    """It may have recovered without some of its WAL, which its node script has kept."""
    healthy = view(Answer("db1", 10.0, Role.PRIMARY, 1), Answer("db2", 10.0, Role.STANDBY, 1), CleanupDone("db1", 1))
    back = apply(apply(healthy, Exit("db1", 20.0, "it was killed")), Answer("db1", 25.0, Role.PRIMARY, 1))
    assert decide(back, 25.1) == CleanUp("db1", 1)


SILENCE, ANSWERS = missed(101.0, 101.5, 102.0), standby("db2", 103.0)
NO_LOGINS = (*missed(99.0, 101.0, 102.5, new_client=True), primary("db1", 103.0))


@pytest.mark.parametrize(("seen", "asked", "replaced"), [
    pytest.param(SILENCE, True, False, id="no result yet, or Docker cannot be asked"),
    pytest.param((*SILENCE, SecondRouteFailed("db1", 101.0)), True, True, id="silent on both routes"),
    pytest.param((*SILENCE, SecondRouteFailed("db1", 99.0)), True, False, id="it failed before the last answer"),
    pytest.param((*SILENCE, *missed(102.1, kind=NoAnswer.BLOCKED)), False, False, id="it answers there"),
    pytest.param(NO_LOGINS, True, False, id="only new connections fail"),
    pytest.param((*NO_LOGINS, SecondRouteFailed("db1", 100.0)), True, True, id="they fail on both routes"),
    pytest.param(missed(101.0, 101.5, 102.0, kind=NoAnswer.HUNG), False, True, id="a login works, its query hangs"),
    pytest.param(missed(102.0, kind=NoAnswer.STOPPED), False, True, id="frozen"),
    pytest.param((*missed(100.2, kind=NoAnswer.LOST), KILLED), False, True, id="killed"),
])  # fmt: skip
def test_silence_needs_the_second_route(seen, asked, replaced):
    found = replace(view(*HEALTHY, *seen, ANSWERS), has_second_route=True)
    assert (suspects(found, 103.0) == ["db1"], isinstance(decide(found, 103.0), FailOver)) == (asked, replaced)


@pytest.mark.parametrize(("receiving", "expected"), [(True, FailOver), (False, Repair)])
def test_standby_of_a_blocked_primary_is_a_candidate_only_while_it_receives(receiving, expected):
    blind = (*missed(999.0, kind=NoAnswer.BLOCKED), standby("db2", 1000.0, receiving=receiving))
    assert type(decide(view(*HEALTHY, *blind, stopped("db1", 1000.0, has_primary_data=True)), 1000.5)) is expected


def test_primary_is_restarted_if_a_command_has_claimed_its_only_standby():
    found = view(*HEALTHY, *KILLED_AND_SEEN).with_claims(frozenset({"db2"}), 101.0)
    assert decide(found, 101.3) == Repair("db1", "exit code 137; no streaming standby to promote")
