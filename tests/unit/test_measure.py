"""From a history to figures to a verdict: tables of cases, and properties that hold for every history."""

import random
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from haop.drills import ledger as ledger_file
from haop.drills.ledger import PACE_SECONDS, Ledger, Log, Outcome, Page, WriteTarget
from haop.drills.measure import (
    ClientFigures,
    Measurement,
    Result,
    acknowledged_per_bucket,
    client_figures,
    judge,
    measure,
)
from haop.errors import HaopError
from haop.model.config.drills import Objectives
from tests.unit.samples.drill_history import ACK, END, FAULT, PROVEN, REFUSED, UNKNOWN, history, log, usual

STRICT = Objectives(write_recovery_seconds=2.0, read_recovery_seconds=0.5, lost_writes=0)


def reason(ledger: Ledger, objectives: Objectives = STRICT) -> tuple[Result, str]:
    verdict = judge(measure(ledger), objectives)
    return verdict.result, "; ".join(verdict.reasons)


def test_a_usual_failover_passes() -> None:
    found = measure(history(usual()))
    assert reason(history(usual())) == (Result.PASSED, "")
    assert found.write_recovery_seconds == pytest.approx(0.301)
    assert found.longest_write_gap_seconds == pytest.approx(0.305)
    assert (found.lost, found.recovered, found.unexpected, found.old_primary) == ((), (), (), ())
    assert found.redundancy_seconds == 3.0
    assert found.worst_writer
    assert found.worst_writer.calm_gap_seconds == pytest.approx(PACE_SECONDS)


def test_recovery_ends_with_the_first_write_of_another_server_that_survives() -> None:
    writer = usual()
    new = [write.id for write in writer if write.node == "db2"]
    assert measure(history(writer, lost=new[:10])).write_recovery_seconds == pytest.approx(0.351)
    late = log((9.0, 10.05, "db1"), (10.3, END, "db2"))
    assert measure(history(late)).write_recovery_seconds == pytest.approx(0.301), (
        "a late acknowledgement by the old primary"
    )
    assert measure(history(log((9.0, FAULT, "db1")))).write_recovery_seconds is None


def test_an_outage_that_does_not_end_lasts_until_the_end() -> None:
    ledger = history(log((9.0, FAULT, "db1"), (10.3, 10.5, "db2")))
    worst = measure(ledger).worst_writer
    assert worst
    assert not worst.gap_ended
    assert worst.gap_seconds == pytest.approx(3.004)
    assert measure(ledger).longest_write_gap_seconds == pytest.approx(3.004)
    assert reason(ledger) == (
        Result.MISSED,
        "writer 1 could not write for 3.00 s, until the drill ended; the objective is 2 s",
    )


def test_one_stuck_client_misses_the_objective() -> None:
    stuck = log((9.0, FAULT, "db1"), (12.5, END, "db2"), client="writer 2", first=2)
    ledger = history(usual(), stuck)
    assert measure(ledger).longest_write_gap_seconds == pytest.approx(0.305), "together they seem well"
    assert reason(ledger) == (Result.MISSED, "writer 2 could not write for 2.51 s; the objective is 2 s")
    never = Log("writer 2", first=2, step=3)
    never.append(9.0, 9.1, REFUSED)
    assert "writer 2 could not write for 4.50 s, until the drill ended" in reason(history(usual(), never))[1]


def test_a_reader_that_waits_misses_its_objective_without_an_error() -> None:
    hanging = log((9.0, FAULT, "db2"), (10.8, END, "db2"), client="reader")
    assert reason(history(usual(), readers=[hanging])) == (
        Result.MISSED,
        "reader could not read for 0.81 s; the objective is 0.5 s",
    )


def test_wait_percentiles_correct_for_coordinated_omission() -> None:
    """One answer takes 1 s: 200 operations were wanted meanwhile, and each waited for the rest of that second."""
    waiting = Log("writer 1", step=3)
    for beat in range(200):
        waiting.append(9 + beat * PACE_SECONDS, 9.001 + beat * PACE_SECONDS, ACK, "db1")
    waiting.append(10.0, 11.0, ACK, "db1")
    found = client_figures(waiting, fault_at=FAULT, until=11.0)
    assert (found.succeeded, found.intended) == (201, 400)
    assert found.wait_p99_seconds == pytest.approx(0.98, abs=0.01)
    assert found.wait_p50_seconds == pytest.approx(0.001, abs=0.006)


def test_lost_recovered_unexpected() -> None:
    writer = usual()
    kept = writer.next_id
    writer.append(END - 0.1, END, UNKNOWN)
    writer.append(END - 0.1, END, UNKNOWN)
    found = measure(history(writer, lost=[7], extra=[kept, 999_998, 2]))
    assert (found.lost, found.recovered, found.unexpected) == ((7,), (kept,), (2, 999_998))
    assert (found.indeterminate_writes, found.refused_writes) == (2, 0)


def test_split_brain_writes_are_counted() -> None:
    pinned = log((10.1, 10.3, "db1"), first=3)
    found = measure(history(usual(), pinned=pinned))
    assert len(found.old_primary) == 19, "those that began before it do not count"
    assert reason(history(usual(), pinned=pinned))[0] is Result.MISSED


@pytest.mark.parametrize(
    ("reads", "expected"),
    [
        ([], None),
        ([(9.0, 9.1, REFUSED), (10.1, 10.2, ACK)], 0.0),
        ([(10.1, 10.2, REFUSED), (10.3, 10.4, ACK)], 0.4),
        ([(10.1, 10.2, REFUSED)], None),
    ],
)
def test_read_recovery(reads: list[tuple[float, float, Outcome]], expected: float | None) -> None:
    reader = Log("reader")
    for begun, ended, outcome in reads:
        reader.append(begun, ended, outcome)
    found = measure(history(usual(), readers=[reader])).read_recovery_seconds
    assert found == (expected if expected is None else pytest.approx(expected))


def test_buckets_exclude_the_client_pinned_to_the_old_primary() -> None:
    writer = log((0.0, 0.5, "db1"), (1.5, 2.0, "db2"))
    writer.append(1.9, 1.95, REFUSED)
    ledger = history(writer, pinned=log((0.0, 2.0, "db1"), first=3))
    assert acknowledged_per_bucket(ledger, start=0.0, end=2.0, buckets=4) == (100, 0, 0, 100)


@pytest.mark.parametrize(
    ("ledger", "word", "says"),
    [
        (history(log((9.95, FAULT, "db1"), (10.3, END, "db2"))), Result.INCONCLUSIVE, "only 10 writes acknowledged"),
        (history(usual(), extra=[2]), Result.INCONCLUSIVE, "1 unexpected rows"),
        (history(usual(), readers=[]), Result.INCONCLUSIVE, "no read after the fault"),
        (history(usual(), moments=PROVEN[:1]), Result.INCONCLUSIVE, "the fault is not proven: the observer did not"),
        (history(usual(), moments=[]), Result.INCONCLUSIVE, "not proven: the runtime did not notice it"),
        (history(usual(), doubts=["too late"]), Result.INCONCLUSIVE, "too late"),
        (history(usual(), Log("writer 2", first=2, step=3)), Result.INCONCLUSIVE, "writer 2 did nothing"),
        (
            history(usual(), moments=[], lost=[7]),
            Result.MISSED,
            "lost; the objective is 0; the fault",
        ),
        (history(usual(), readers=[log((9.0, FAULT, "db1"), client="reader")]), Result.MISSED, "reads did not recover"),
        (history(log((9.0, FAULT, "db1"))), Result.MISSED, "writes did not recover"),
        (history(usual(), lost=[7]), Result.MISSED, "1 acknowledged writes lost; the objective is 0"),
        (history(usual(), redundant_at=None), Result.MISSED, "redundancy was not restored"),
    ],
)
def test_verdicts(ledger: Ledger, word: Result, says: str) -> None:
    found = reason(ledger)
    assert found[0] is word
    assert says in found[1]


def test_in_a_drill_without_a_failover_each_interruption_counts_by_itself() -> None:
    writer = log((9.0, 10.5, "db1"))
    for begun, outcome in (
        (10.5, REFUSED),
        (10.6, REFUSED),
        (10.8, ACK),
        (11.0, UNKNOWN),
        (11.1, ACK),
        (13.4, REFUSED),
    ):
        writer.append(begun, begun + 0.01, outcome, "db1")
    found = measure(history(writer, fails_over=False, ended_at=13.6))
    assert found.write_recovery_seconds == pytest.approx(0.31), "not from the fault, and not to the last failure"
    assert found.read_recovery_seconds == 0.0
    writer.append(13.5, 13.55, REFUSED)
    assert measure(history(writer, fails_over=False, ended_at=15.0)).write_recovery_seconds == pytest.approx(1.6)


def test_pause_of_haop_itself_is_no_cluster_outage() -> None:
    """haop gets SIGSTOP, or its machine sleeps: all clients pause, also the idle one that sends no query."""
    spans = ((9.0, FAULT, "db1"), (10.3, 11.0, "db2"), (13.0, END, "db2"))

    def paused(*lost: int) -> Ledger:
        return history(log(*spans), readers=[log(*spans, client="reader")], idle=log(*spans), lost=lost)

    word, says = reason(paused())
    assert word is Result.INCONCLUSIVE
    assert "the test clients were paused for 2.00 s" in says
    assert reason(paused(7))[0] is Result.MISSED, "a lost write stays lost"
    assert reason(history(log(*spans)), Objectives(write_recovery_seconds=1.9))[0] is Result.MISSED, (
        "haop was not paused"
    )


def test_each_missed_objective_is_a_reason() -> None:
    strict = Objectives(write_recovery_seconds=0.1, read_recovery_seconds=0.1, lost_writes=0)
    reader = log((9.0, FAULT, "db2"), client="reader")
    reader.append(10.1, 10.2, REFUSED)
    reader.append(10.3, 10.4, ACK, "db2")
    reasons = judge(measure(history(usual(), readers=[reader], lost=[7])), strict).reasons
    assert [each.split()[0] for each in reasons] == ["writes", "reads", "1"]


OUTCOMES = st.lists(st.tuples(st.sampled_from(Outcome), st.booleans(), st.floats(0.0001, 0.4)), min_size=1, max_size=60)


@settings(max_examples=200, deadline=None)
@given(st.lists(OUTCOMES, min_size=1, max_size=3), st.randoms(use_true_random=False))
def test_every_row_is_in_its_class_and_no_outage_is_hidden(
    clients: list[list[tuple[Outcome, bool, float]]], chance: random.Random
) -> None:
    """Whatever happened, the figures agree with a naive count."""
    ledger = Ledger(old_primary="db1", fault_at=10.0, promoted_at=10.2)
    rows, wrong = set(), {outcome: set[int]() for outcome in Outcome}
    for number, operations in enumerate(clients, 1):
        client, now = Log(f"writer {number}", first=number, step=len(clients) + 1), 9.0
        for outcome, survives, took in operations:
            row = client.next_id
            client.append(now, now + took, outcome, chance.choice(["db1", "db2"]))
            now += took
            if survives:
                rows.add(row)
            if survives != (outcome is ACK):
                wrong[outcome].add(row)
        ledger.writers.append(client)
        ledger.ended_at = max(ledger.ended_at, now)
    ledger.pinned = Log("pinned", first=len(clients) + 1, step=len(clients) + 1)
    ledger.read_back(rows)
    found = measure(ledger)
    assert set(found.lost) == wrong[ACK]
    assert set(found.recovered) == wrong[REFUSED] | wrong[UNKNOWN]
    assert found.unexpected == ()
    assert sum((found.acknowledged_writes, found.refused_writes, found.indeterminate_writes)) == sum(map(len, clients))
    for client, figures in zip(ledger.writers, found.writers, strict=True):
        kept = [write.ended for write in client if write.outcome is ACK and write.survived]
        edges = [*kept, ledger.ended_at] if kept else [9.0, ledger.ended_at]
        assert figures.gap_seconds == pytest.approx(max(b - a for a, b in pairwise(edges)))
        assert figures.succeeded == len(kept)
        assert figures.wait_p50_seconds <= figures.wait_p99_seconds <= ledger.ended_at - 9.0 + 0.0001


def test_a_stored_history_gives_the_same_figures(tmp_path: Path) -> None:
    ledger = history(usual(), usual("writer 2", 2), lost=[7, 8], extra=[3])
    ledger.pinned.append(10.4, 10.5, REFUSED, None, "connection refused")
    ledger.pages.append(Page(10.0, 10.1, write=True, status=503, error="<b>"))
    ledger.write_targets.append(WriteTarget(10.0, "db1:5432"))
    file = tmp_path / "one.ledger.gz"
    ledger_file.store(file, ledger)
    again = ledger_file.load(file)
    assert rounded(measure(again)) == rounded(measure(ledger))
    assert (again.moments, again.pages, again.write_targets) == (ledger.moments, ledger.pages, ledger.write_targets)
    assert [*again.pinned] == [*ledger.pinned]
    assert judge(measure(again), Objectives()) == judge(measure(ledger), Objectives())


def rounded(measured: Measurement) -> Measurement:
    """Times are stored in microseconds."""
    names = ("write_recovery_seconds", "longest_write_gap_seconds", "read_recovery_seconds", "pause_seconds")
    figures = {name: round(getattr(measured, name), 4) for name in names}

    def client(seen: ClientFigures) -> ClientFigures:
        calm = round(seen.calm_gap_seconds or 0, 4)
        return replace(seen, gap_seconds=round(seen.gap_seconds, 4), calm_gap_seconds=calm)

    writers, readers = tuple(map(client, measured.writers)), tuple(map(client, measured.readers))
    return replace(measured, writers=writers, readers=readers, **figures)


@pytest.mark.parametrize("damage", [b"", b"no gzip", None])
def test_a_damaged_history_is_one_clear_error(tmp_path: Path, damage: bytes | None) -> None:
    file = tmp_path / "one.ledger.gz"
    ledger_file.store(file, history(usual()))
    file.write_bytes(file.read_bytes()[:-50] if damage is None else damage)
    with pytest.raises(HaopError, match=r"cannot read the drill's history .*: it is damaged"):
        ledger_file.load(file)
    with pytest.raises(HaopError, match="No such file"):
        ledger_file.load(tmp_path / "none.gz")
