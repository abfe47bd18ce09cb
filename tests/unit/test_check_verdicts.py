"""The verdicts of `haop check`, from the servers' answers."""

import pytest

from haop.diagnostics.check import repair
from haop.diagnostics.check.results import (
    Answer,
    Check,
    CheckReport,
    Contents,
    NotRead,
    Outcome,
    Reading,
    RoleFacts,
    TableName,
    Unreadable,
    judge_role,
    judge_tables,
)
from haop.model.diagnosis import HbaRule, hba_problems
from haop.model.hint import commands_of
from haop.model.lsn import Lsn
from tests.observed import NOW

GOOD = RoleFacts(attributes=frozenset({"LOGIN", "REPLICATION"}), member_of=(), holds=(), connects_to=())


def reading(name: str, *, unlogged: bool = False, **answers: Answer) -> Reading:
    table = TableName("public", name, f"public.{name}", unlogged=unlogged)
    return Reading(database="shop", table=table, lsn=Lsn(0x30), answers=answers)


@pytest.mark.parametrize(
    ("primary", "standby", "outcome", "evidence"),
    [
        (Contents(3), Contents(3), Outcome.OK, ""),
        (Contents(3), Contents(1), Outcome.DIFFERENT, "1 row, but 3 on db1"),
        (Contents(3, "7"), Contents(3, "8"), Outcome.DIFFERENT, "3 rows as on db1, but the contents differ"),
        (Contents(3), Unreadable("torn"), Outcome.DIFFERENT, "cannot be read: torn"),
        (Unreadable("torn"), Contents(3), Outcome.DIFFERENT, "cannot be read on db1: torn"),
        (Contents(3), NotRead("locked"), Outcome.NOT_COMPARED, "locked"),
        (NotRead("locked"), Contents(3), Outcome.NOT_COMPARED, "locked"),
    ],
)
def test_standby_table_is_compared_with_the_primary(
    primary: Answer, standby: Answer, outcome: Outcome, evidence: str
) -> None:
    assert reading("a", db1=primary, db2=standby).against("db1", "db2") == (outcome, evidence)


def test_unchecked_node_is_not_compared() -> None:
    assert reading("a", db1=Contents(3)).against("db1", "db2") == (Outcome.NOT_COMPARED, "not checked")


def test_an_unlogged_table_is_skipped_whatever_was_read() -> None:
    assert reading("a", unlogged=True, db1=Contents(3)).against("db1", "db2")[0] is Outcome.SKIPPED


def test_every_difference_is_a_row_and_the_rest_is_counted() -> None:
    three = Contents(3)
    readings = [reading(f"locked{n}", db1=NotRead("locked"), db2=NotRead("locked")) for n in range(10)]
    readings += [reading("same", db1=three, db2=three), reading("also", db1=three, db2=three)]
    readings += [reading(name, db1=three, db2=Contents(2)) for name in ("one", "two")]
    rows = list(judge_tables("rows", "db1", ["db2"], "shop", readings))
    assert [(row.outcome, row.evidence) for row in rows] == [
        (Outcome.DIFFERENT, "shop: public.one: 2 rows, but 3 on db1 (at 0/30)"),
        (Outcome.DIFFERENT, "shop: public.two: 2 rows, but 3 on db1 (at 0/30)"),
        (Outcome.NOT_COMPARED, f"shop: {', '.join(f'public.locked{n}' for n in range(8))} and 2 more: locked"),
        (Outcome.OK, "shop: 2 tables, 6 rows as on db1"),
    ]
    (none,) = judge_tables("rows", "db1", ["db2"], "shop", [])
    assert (none.outcome, none.evidence) == (Outcome.SKIPPED, "shop: no tables")


@pytest.mark.parametrize(
    ("outcomes", "gravest"),
    [
        ((Outcome.OK, Outcome.SKIPPED), Outcome.OK),
        ((Outcome.OK, Outcome.NOT_COMPARED, Outcome.SKIPPED), Outcome.NOT_COMPARED),
        ((Outcome.NOT_COMPARED, Outcome.DIFFERENT, Outcome.OK), Outcome.DIFFERENT),
    ],
)
def test_a_difference_outweighs_what_could_not_be_compared(outcomes: tuple[Outcome, ...], gravest: Outcome) -> None:
    checks = tuple(Check(check="rows", node="db2", outcome=outcome, evidence="") for outcome in outcomes)
    assert CheckReport(at=NOW, primary="db1", checks=checks).outcome is gravest


def test_role_with_only_replication_is_ok() -> None:
    assert judge_role("replicator", GOOD) == ()
    assert judge_role("replicator", None) == ("there is no role replicator",)


def test_superuser_is_reported_without_listing_its_databases() -> None:
    facts = RoleFacts(attributes=frozenset({"LOGIN", "SUPERUSER"}), member_of=(), holds=(), connects_to=("shop",))
    assert judge_role("replicator", facts) == ("lacks REPLICATION", "SUPERUSER")


def line(number: int, method: str, kind: str = "host", error: str | None = None) -> HbaRule:
    return HbaRule(
        line=number, kind=kind, databases=("all",), address="", method=method, error=error, text=f"{kind} all all all"
    )


@pytest.mark.parametrize("method", ["trust", "password", "md5", "peer", "ident", "cert", "ldap", ""])
def test_hba_accepts_only_scram_and_reject(method: str) -> None:
    good = [line(1, "scram-sha-256"), line(2, "reject"), line(3, "peer", kind="local")]
    assert hba_problems(good) == ()
    assert hba_problems([*good, line(4, method)]) == (f"line 4: host all all all {method}".rstrip(),)


def test_invalid_hba_line_is_reported() -> None:
    assert hba_problems([line(9, "", error="invalid")]) == ("line 9: invalid",)


ANSWERS = {
    "o": Contents(3),
    "2": Contents(2),
    "t": Contents(3, chunks=1),
    "x": Unreadable("torn"),
    "?": NotRead("no answer"),
    "!": NotRead("invalid memory alloc request size", is_internal_error=True),
}


def hint_for(tables: str) -> str | None:
    """Each word is a table, with a key of `ANSWERS` for each node. The primary is the first."""
    readings = [
        reading(f"t{number}", **{f"db{node}": ANSWERS[key] for node, key in enumerate(word, 1)}).settled()
        for number, word in enumerate(tables.split(), 1)
    ]
    return repair.hint("db1", readings, has_backups=False)


@pytest.mark.parametrize(
    ("tables", "steps"),
    [
        ("ox", ["rebuild db2"]),
        ("xo", ["switchover db2", "rebuild db1"]),
        ("!o", ["switchover db2", "rebuild db1"]),
        ("x?o", ["switchover db3", "rebuild db1"]),
        ("xoo oxo", ["switchover db3", "rebuild db1", "rebuild db2"]),
        ("xo ox", ['psql --superuser -d shop -c "VACUUM FULL public.t2"', "switchover db2", "rebuild db1"]),
    ],
)
def test_hint_clones_only_from_a_node_that_can_read_every_table(tables: str, steps: list[str]) -> None:
    assert hint_for(tables).partition("order: haop ")[2].split("; haop ") == [*steps, "check --contents"]


@pytest.mark.parametrize("tables", ["xx", "x?", "?x", "2o", "o2", "to", "ox 2o", "ox xx", "ox? xx?"])
def test_hint_replaces_no_node_while_the_good_copy_is_unknown(tables: str) -> None:
    assert "haop rebuild" not in hint_for(tables)
    assert not commands_of(hint_for(tables))


def test_internal_error_of_all_nodes_is_no_damage() -> None:
    assert hint_for("!! oo o?") is None


@pytest.mark.parametrize("standby", "ox")
def test_repair_ends_with_a_tested_backup(standby: str) -> None:
    hint = repair.hint("db1", [reading("t", db1=ANSWERS["x"], db2=ANSWERS[standby])], has_backups=True)
    assert hint.endswith("haop backup --full; haop drill restore")
