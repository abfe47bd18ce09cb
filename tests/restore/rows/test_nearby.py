"""Which deletes are the neighbours of a mistake."""

from datetime import UTC, datetime, timedelta

import pytest

from haop.backup.changes.model import Change, Kind
from haop.backup.commit import Commit
from haop.model.lsn import Lsn
from haop.restore.rows.nearby import choose
from haop.restore.rows.work import Work

pytestmark = pytest.mark.quick

NOW = datetime(2026, 1, 31, tzinfo=UTC)
WORK = Work(title="", database="shop", is_default_database=True, tables={}, before="")


def offer(*others, **fields):
    """The offered command for a delete in the table `u` at second 50. Others are pairs of second and table."""
    changes = [
        Change(
            **{"kind": Kind.DELETED, **({} if second == 50 else fields)},
            commit=Commit(Lsn(int(str(second), 16))),
            timeline=1,
            time=NOW + timedelta(seconds=second - 50),
            database="shop",
            database_oid=1,
            table=("s", table),
            oid=ord(table),
            rows=1,
        )
        for second, table in sorted([*others, (50, "u")])
    ]
    found = choose(iter(changes), NOW, NOW, {ord("u")})
    return next((each.hint.partition("haop undo ")[2] for each in found.remarks(WORK)), None)


def test_run_of_deletes_ends_at_a_pause():
    assert offer((30, "a"), (41, "a"), (46, "b"), (53, "u"), (59, "c")) == "0/41..0/53 --only-deletes"
    assert offer((44, "a"), (56, "b")) is None


def test_routine_deletes_of_another_table_are_left_out():
    queue = [(second, "q") for second in range(1, 99, 2)]
    assert offer(*queue) is None
    assert offer(*queue, (48, "a")) == "0/48..0/50 --only-deletes --table s.a --table s.u"


def test_update_that_leads_up_to_the_deletes_is_offered_unless_the_table_is_updated_anyway():
    assert offer((49, "u"), kind=Kind.UPDATED) == "0/49"
    assert offer((20, "u"), (49, "u"), kind=Kind.UPDATED) is None
    assert offer((49, "u"), (70, "u"), kind=Kind.UPDATED) is None


@pytest.mark.parametrize("fields", [{"kind": Kind.UPDATED}, {"is_repair": True}, {"undone": True}])
def test_only_the_applications_deletes_count(fields):
    assert offer((49, "a"), **fields) is None
