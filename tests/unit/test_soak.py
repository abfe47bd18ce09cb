"""The generator and the checkers of the histories in `tests/soak`; above all, that the checkers can fail."""

from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from haop.core.engines.base import Salvage
from haop.model.lsn import Lsn
from tests.soak import invariants, repair_hints, steps
from tests.soak.histories import Kind, Role, Step, drawn, named, only, shorter
from tests.soak.invariants import Ack, Gap, PrimaryObservation
from tests.soak.on_call import Operator
from tests.soak.steps import Disk


def ack(number: int, node: str = "db1", started: str = "a") -> Ack:
    lsn = Lsn(2**20 * number)
    return Ack(number=number, node=node, started=started, timeline=1, lsn=lsn, sent=number - 0.01, at=float(number))


def sighting(node: str, at: float, started: str = "a") -> PrimaryObservation:
    return PrimaryObservation(node=node, started=started, begun=at, ended=at + 0.01)


def kinds(problems: list[invariants.Problem]) -> list[str]:
    return [problem.kind for problem in problems]


@pytest.mark.parametrize("hosts", [False, True])
def test_every_history_has_a_fault_during_a_repair(hosts: bool) -> None:
    many = named("1-300", hosts=hosts)
    assert many[6] == drawn(7, hosts=hosts)
    assert {sum(event.at is not None for event in history.events) for history in many} == {1, 2}
    assert not any(history.has(Kind.PARTITION) for history in many if history.runtime == "local")


def test_every_kind_of_fault_is_drawn() -> None:
    many = [*named("1-300"), *named("1-300", hosts=True)]
    assert {event.kind for history in many for event in history.events} == set(Kind)


@pytest.mark.parametrize(
    ("seeds", "hosts", "unseen"), [("1-30", False, ()), ("1-15", True, (Step.FENCED, Step.PROMOTING))]
)
def test_first_seeds_have_each_step_durability_and_lost_disk(seeds: str, hosts: bool, unseen: tuple[Step, ...]) -> None:
    histories = named(seeds, hosts=hosts)
    events = [event for history in histories for event in history.events]
    assert {history.nodes for history in histories} == {3}
    assert {event.at for event in events} == {None, *Step} - {*unseen}
    assert {event.on for event in events if event.kind is Kind.LOSE_DISK} >= {Role.PRIMARY, Role.STANDBY}
    for kind in (Kind.LOSE_DISK, Kind.POWER_CUT, Kind.KILL, Kind.LAG):
        assert {history.durability for history in histories if history.has(kind)} == {"async", "sync", "sync_strict"}


def test_shrinking_drops_one_event_and_is_reproducible_by_name() -> None:
    history = drawn(1)
    ones = list(shorter(history))
    assert [len(one.events) for one in ones] == [len(history.events) - 1] * len(history.events)
    assert [named(one.name)[0] for one in ones] == ones
    assert list(shorter(only(history, (1,)))) == []
    assert named("1:1")[0].events == (history.events[1],)


@pytest.mark.parametrize(
    ("before", "now", "found"),
    [
        (Disk(is_standby=False), Disk(is_standby=False, marker="fenced"), [Step.FENCED]),
        (Disk(marker="fenced"), Disk(marker="fenced"), []),
        (Disk(), Disk(is_promoting=True), [Step.PROMOTING]),
        (Disk(postmaster="1"), Disk(postmaster="1", is_standby=False), [Step.PROMOTED]),
        (Disk(has_data=False, is_cloning=True), Disk(is_standby=False), []),  # no standby.signal yet
        (Disk(), Disk(marker="rejoin"), [Step.RESTARTING]),
        (Disk(postmaster="1"), Disk(postmaster="2"), [Step.RESTARTING]),
        (Disk(postmaster="1"), Disk(has_data=False), []),
        (Disk(), Disk(is_rewinding=True, is_standby=False), [Step.REWINDING]),
        (Disk(has_data=False), Disk(has_data=False, is_cloning=True), [Step.CLONING]),
    ],
)
def test_steps_are_seen_between_two_looks(before: Disk, now: Disk, found: list[Step]) -> None:
    assert list(steps.between(before, now)) == found


@pytest.mark.parametrize(
    ("reported_at", "accepted_at", "strict", "found"),
    [
        (None, None, False, ["unreported-loss"]),
        (None, 5.0, False, ["unreported-loss"]),  # to accept a loss is not to be told of it
        (1.0, None, False, ["unreported-loss"]),  # the report of an earlier loss
        (5.0, None, False, []),
        (5.0, None, True, ["strict-loss"]),
        (5.0, 1.0, True, ["strict-loss"]),
        (5.0, 4.0, True, []),
    ],
)
def test_lost_row_needs_a_report_and_with_sync_strict_consent(
    reported_at: float | None, accepted_at: float | None, strict: bool, found: list[str]
) -> None:
    missing = invariants.lost([ack(1), ack(2), ack(3)], {1, 3})
    assert [row.number for row in missing] == [2]
    judge = partial(invariants.judge_loss, reported_at=reported_at, accepted_at=accepted_at, strict=strict)
    assert kinds(judge(missing)) == found
    assert not judge([])


def test_write_after_another_promotion_is_split_brain() -> None:
    good = [ack(1), ack(2), ack(3, "db2"), ack(4, "db2")]
    assert not invariants.judge_split(good)
    assert kinds(invariants.judge_split([*good, ack(5)])) == ["two-primaries"]
    assert kinds(invariants.judge_split([ack(1), ack(2, "db2"), ack(3)])) == ["two-primaries"]
    waited = replace(ack(5), sent=2.5)  # sent before, and answered late: committed before, for all that is known
    assert not invariants.judge_split([*good, waited])
    assert not invariants.judge_split([*good, ack(5, started="b")]), "it came back as the next"


@pytest.mark.parametrize(("until", "found"), [(11.5, ["two-primaries"]), (10.9, [])])
def test_two_servers_out_of_recovery_for_more_than_a_second_overlap(until: float, found: list[str]) -> None:
    one = [sighting("db1", 0.0), sighting("db1", until)]
    other = [sighting("db2", 10.0), sighting("db2", 20.0)]
    assert kinds(invariants.judge_overlap([*one, *other])) == found
    restarted = [sighting("db1", 0.0), sighting("db1", 30.0, "b")]  # its role in between is unknown
    assert not invariants.judge_overlap([*restarted, *other])


def test_a_standby_with_rows_of_its_own_has_diverged() -> None:
    assert not invariants.judge_copies({"db1": {1, 2}, "db2": {1, 2}}, "db1")
    assert kinds(invariants.judge_copies({"db1": {1, 2}, "db2": {1, 2, 3}}, "db1")) == ["unhealthy"]
    assert kinds(invariants.judge_copies({"db1": {1, 2}, "db2": {1}}, "db1")) == ["unhealthy"]


def test_wal_gap_is_parsed_from_a_partial_salvage() -> None:
    begin, end = Lsn(2**24), Lsn(2**24 + 4096)
    salvage = Salvage(node="db1", standby="db2", begin=begin, end=end, reached=begin, seconds=0.1, trouble="damaged")
    assert invariants.reported_gaps(salvage.summary) == (Gap(begin, end),)
    assert invariants.reported_gaps(replace(salvage, end=None).summary) == (Gap(begin, None),)
    assert not invariants.reported_gaps(replace(salvage, trouble=None, reached=end).summary)
    assert not invariants.reported_gaps("db1 is at 0/5000148")


def test_commands_are_extracted_from_hints() -> None:
    nodes = {"db1", "db2"}
    findings: list[dict[str, str | None]] = [
        {"severity": "warning", "hint": "haop up starts it"},
        {
            "severity": "error",
            "hint": "make it a standby again: haop rejoin db1 (discards the writes that only db1 has)",
        },
        {"severity": "error", "hint": None},
        {"severity": "info", "hint": "haop logs --node db1"},
    ]
    assert repair_hints.from_findings(findings, nodes) == [("up", "--yes"), ("rejoin", "db1", "--yes")]
    accept = "accept the loss: haop failover --to db2 --accept-loss"
    assert repair_hints.commands(accept, nodes) == [("failover", "--to", "db2", "--accept-loss", "--yes")]
    assert repair_hints.commands("haop guard resume", nodes) == [("guard", "resume")]
    assert repair_hints.commands("haop rebuild NODE", nodes) == []


class Scripted:
    """A stage whose cluster has one finding after the other; `leads_out` has the command that ends each."""

    names = ("db1", "db2")
    patience_seconds = 1e-6
    is_busy = False

    def __init__(self, leads_out: list[tuple[str, str, str]]) -> None:
        self._left = leads_out

    def status(self) -> tuple[int, dict[str, Any]]:
        found = [{"code": code, "severity": "error", "message": "", "hint": hint} for code, hint, _ in self._left[:1]]
        return 4 if found else 0, {"findings": found}

    def command(self, *words: str) -> tuple[int, str]:
        if " ".join(words) != self._left[0][2]:
            return 2, "error: no\nhint:  accept the loss: haop failover --to db2 --accept-loss; or: haop rejoin db1"
        del self._left[0]
        return 0, ""

    def end_faults(self) -> bool:
        return False

    def look(self) -> None:
        pass

    def record(self, _: str) -> None:
        pass


def test_operator_accepts_a_loss_only_after_all_other_hints() -> None:
    accept = "failover --to db2 --accept-loss --yes"
    stage = Scripted([("no-primary", "haop failover; or haop up", accept), ("commits-lost", "", "acknowledge")])
    operator = Operator(stage)
    assert operator.repair()
    refused = ["up --yes: 2", "failover --yes: 2", "rejoin db1 --yes: 2"]
    assert operator.commands == [*refused, f"{accept}: 0", "acknowledge: 0"]
    assert operator.accepted_at < operator.reported_at


def test_operator_runs_nothing_that_no_hint_names() -> None:
    operator = Operator(Scripted([("unreachable", "read its log: haop logs --node db1", "up --yes")]))
    assert not operator.repair()
    assert operator.commands == []
