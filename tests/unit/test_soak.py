"""The generator and the checkers of the histories in `tests/soak`; above all, that the checkers can fail."""

from dataclasses import replace

import pytest

from haop.engines.base import Salvage
from haop.model.lsn import Lsn
from tests.soak import invariants, repair_hints
from tests.soak.histories import Kind, drawn, named, only, shorter
from tests.soak.invariants import Ack, Gap, PrimaryObservation


def ack(number: int, node: str = "db1", timeline: int = 1, at: float | None = None) -> Ack:
    moment = float(number) if at is None else at
    return Ack(number=number, node=node, timeline=timeline, lsn=Lsn(2**20 * number), sent=moment - 0.01, at=moment)


def sighting(node: str, at: float, started: str = "a") -> PrimaryObservation:
    return PrimaryObservation(node=node, started=started, begun=at, ended=at + 0.01)


def kinds(problems: list[invariants.Problem]) -> list[str]:
    return [problem.kind for problem in problems]


def test_seed_determines_the_history_and_half_run_on_compose() -> None:
    assert drawn(7) == drawn(7) == named("7")
    many = [drawn(seed) for seed in range(200)]
    assert sum(history.runtime == "compose" for history in many) == 100
    assert {len(history.events) for history in many} == {3, 4, 5, 6}
    assert {event.kind for history in many for event in history.events} == set(Kind)
    assert {(h.nodes, h.durability, h.major) for h in many} == {
        (nodes, durability, major) for nodes in (2, 3) for durability in ("async", "sync") for major in (15, 18)
    }


def test_local_histories_have_no_partition_and_event_kinds_can_be_chosen() -> None:
    assert not any(drawn(seed).has(Kind.PARTITION) for seed in range(0, 400, 2))
    assert all(event.kind is Kind.KILL for seed in range(20) for event in drawn(seed, (Kind.KILL,)).events)


def test_shrinking_drops_one_event_and_is_reproducible_by_name() -> None:
    history = drawn(1)
    ones = list(shorter(history))
    assert [len(one.events) for one in ones] == [len(history.events) - 1] * len(history.events)
    assert [named(one.name) for one in ones] == ones
    assert list(shorter(only(history, (1,)))) == []
    assert named("1:1").events == (history.events[1],)


def test_lost_row_is_a_problem_unless_its_wal_gap_was_reported() -> None:
    missing = invariants.lost([ack(1), ack(2), ack(3)], {1, 3})
    assert [row.number for row in missing] == [2]
    assert kinds(invariants.judge_loss(missing, [])) == ["lost"]
    at = missing[0].lsn
    assert kinds(invariants.judge_loss(missing, [Gap(Lsn(at.position + 2**20), None)])) == ["lost"], (
        "the reported gap is later"
    )
    assert kinds(invariants.judge_loss(missing, [Gap(Lsn(0), Lsn(at.position - 1))])) == ["lost"], (
        "the reported gap is earlier"
    )
    assert not invariants.judge_loss(missing, [Gap(Lsn(at.position - 100), Lsn(at.position + 100))])
    assert not invariants.judge_loss(missing, [Gap(at, None)])
    assert not invariants.judge_loss([], [])


def test_write_after_another_promotion_is_split_brain() -> None:
    good = [ack(1), ack(2), ack(3, "db2", 2), ack(4, "db2", 2)]
    assert not invariants.judge_split(good)
    assert kinds(invariants.judge_split([*good, ack(5)])) == ["split"]
    waited = replace(ack(5), sent=2.5)  # sent before, and answered late: committed before, for all that is known
    assert not invariants.judge_split([*good, waited])
    assert not invariants.judge_split([*good, ack(5, "db1", 3)]), "it came back as the next"
    assert kinds(invariants.judge_split([ack(1), ack(2, "db2", 1)])) == ["timeline"]


@pytest.mark.parametrize(("until", "found"), [(11.5, ["overlap"]), (10.9, [])])
def test_two_servers_out_of_recovery_for_more_than_a_second_overlap(until: float, found: list[str]) -> None:
    one = [sighting("db1", 0.0), sighting("db1", until)]
    other = [sighting("db2", 10.0), sighting("db2", 20.0)]
    assert kinds(invariants.judge_overlap([*one, *other])) == found
    restarted = [sighting("db1", 0.0), sighting("db1", 30.0, "b")]  # its role in between is unknown
    assert not invariants.judge_overlap([*restarted, *other])


def test_a_standby_with_rows_of_its_own_has_diverged() -> None:
    assert not invariants.judge_copies({"db1": {1, 2}, "db2": {1, 2}}, "db1")
    assert kinds(invariants.judge_copies({"db1": {1, 2}, "db2": {1, 2, 3}}, "db1")) == ["diverged"]
    assert kinds(invariants.judge_copies({"db1": {1, 2}, "db2": {1}}, "db1")) == ["diverged"]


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
    assert repair_hints.from_findings(findings, nodes) == [("rejoin", "db1", "--yes"), ("up", "--yes")]
    accept = "accept the loss: haop failover --to db2 --accept-loss"
    assert repair_hints.commands(accept, nodes) == [("failover", "--to", "db2", "--accept-loss", "--yes")]
    assert repair_hints.commands("haop guard resume", nodes) == [("guard", "resume")]
    assert repair_hints.commands("haop rebuild NODE", nodes) == []
