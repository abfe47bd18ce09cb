"""Which tables and commits an undo covers, and the options that it refuses."""

from datetime import UTC, datetime, timedelta

import pytest

from haop.backup.changes.model import Change, Kind, Transaction
from haop.backup.commit import Commit, CommitRange
from haop.cli.output.undo import repairs, without_consent
from haop.errors import Refused
from haop.model.lsn import Lsn
from haop.restore.rows.scope import Request, choose

pytestmark = pytest.mark.quick

NOW = datetime(2026, 1, 31, tzinfo=UTC)


def scope(*commits, tables=(), database=None, rows=5000, pause=0):
    """Each commit is a text such as "deleted a, updated b". A leading "!" lists it, and "wiki:" names its database.

    A trailing "*" makes it haop's own undo, and the table "?" has no name.
    The commits are so many seconds apart as `pause` says, and each change has so many `rows`.
    """
    transactions = []
    for position, text in enumerate(commits, 1):
        where, _, effects = text.strip("!*").rpartition(":")
        commit, name = Commit(Lsn(position)), where or "shop"
        time = NOW + timedelta(seconds=pause * position)
        common = {"commit": commit, "timeline": 1, "time": time, "database": name, "database_oid": 1, "rows": rows}
        common |= {"is_minor": text[0] != "!", "is_repair": text[-1] == "*"}
        changes = [
            Change(**common, kind=Kind(kind), table=None if table == "?" else ("public", table), oid=ord(table))
            for kind, table in map(str.split, effects.split(","))
        ]
        transactions.append(Transaction(commit, time, name, changes))
    span = CommitRange(transactions[0].commit, transactions[-1].commit)
    request = Request(commits=span, tables=[("public", name) for name in tables], database=database)
    return choose(request, transactions, "shop")


@pytest.mark.parametrize(
    ("commits", "tables", "others"),
    [
        (["deleted a, inserted b"], "ab", 0),
        (["deleted a", "!updated b", "updated c", "deleted d"], "abd", 1),
        (["deleted a", "updated a, inserted c", "updated a, inserted c", "inserted c", "deleted a"], "a", 2),
        (["deleted a", "deleted b, updated c", "deleted a, deleted b", "inserted c", "deleted a"], "abc", 3),
        (["deleted a", "!wiki:deleted b", "wiki:updated a", "dropped c", "deleted a"], "a", 0),
        (["deleted a, dropped-index b"], "a", 0),
    ],
)
def test_tables_are_those_of_the_mistake_and_of_its_cascades(commits, tables, others):
    found = scope(*commits)
    assert (sorted(found.tables), found.other_commits) == ([*map(ord, tables)], others)


@pytest.mark.parametrize(
    ("options", "others"), [({"pause": 2}, 0), ({"pause": 60}, 2), ({"rows": 20}, 2), ({"rows": 20, "tables": "a"}, 0)]
)
def test_listed_commit_counts_if_it_may_be_routine_or_of_another_entry(options, others):
    assert scope("!deleted a", "!deleted q", "!deleted q", "!deleted a", **options).other_commits == others


@pytest.mark.parametrize(
    "commits",
    [
        ["!deleted a", "!updated b"],
        ["!updated a", "!updated a"],
        ["!updated b", "!deleted a"],
        ["!updated b", "!truncated a"],
        ["!truncated a", "!updated b", "!truncated c"],
    ],
)
def test_large_update_beside_a_mistake_needs_consent(commits):
    assert scope(*commits, pause=1).other_commits == 1


@pytest.mark.parametrize("mistake", ["dropped", "columns-changed"])
def test_large_update_before_a_change_of_another_table_needs_consent(mistake):
    assert scope("!updated b", f"!{mistake} a", tables="b", pause=1).other_commits == 1


def test_changes_that_an_undo_does_not_revert_are_named():
    assert scope("!deleted a, deleted b", tables="a").remarks == [
        "the commits also changed public.b; those changes stay"
    ]
    assert scope("!deleted a, dropped-index b").lost_parts == ["public.b"]


def test_last_commit_of_another_entry_was_chosen_by_the_operator():
    found = scope("!deleted a", "!updated b", pause=60)
    assert (found.other_commits, found.remarks) == (0, [])


def test_large_deletes_in_a_row_are_one_mistake_with_a_warning():
    found = scope("!deleted a", "!deleted b", pause=1)
    assert found.other_commits == 0
    assert "may be of several sessions" in found.remarks[0]


def test_refusal_names_the_other_commits_and_their_work():
    refusal = without_consent(scope(*["deleted a"] * 100, "inserted a, updated b", *["deleted a, deleted c"] * 100))
    assert refusal.message.startswith("199 other commits within 0/1..0/C9 changed public.a, public.c")
    assert refusal.message.endswith(": 198 only deleted rows (0/2, 0/3, 0/4, ...); 1 only inserted rows (0/65)")
    assert refusal.hint.startswith("to undo only the commits that deleted rows, add --only-deletes; if all of these")


@pytest.mark.parametrize(
    ("commits", "repair"),
    [
        (["!updated a*", "!deleted b"], "0/1"),
        (["!deleted a", "inserted a*", "!deleted a"], "0/2"),
        (["!deleted b", "!deleted a*"], "0/2"),
    ],
)
def test_undo_by_haop_within_a_range_is_named_and_not_advised(commits, repair):
    found = scope(*commits, pause=1)
    refusal = without_consent(found)
    assert found.other_commits == 1
    assert f"{repair} is haop's own undo" in refusal.message
    assert "--with-other-commits" not in refusal.hint


def test_undo_by_haop_in_other_tables_stays():
    found = scope("!deleted a", "!updated b*", "!deleted a")
    assert ([*found.tables.values()], found.other_commits, repairs(found)) == (["public.a"], 0, [])


def test_undo_by_haop_alone_can_be_undone_with_a_warning():
    found = scope("!updated a*")
    assert found.other_commits == 0
    assert "brings the earlier mistake back" in repairs(found)[0]


def test_rows_with_one_key_differ_after_a_truncation_or_without_updates():
    found = scope("truncated a, updated a, deleted b, inserted b, deleted c, updated c, inserted d")
    assert found.renewed == {ord("a"), ord("b")}


@pytest.mark.parametrize("commits", [["deleted a, inserted a, updated a"], ["deleted a", "inserted a", "updated a"]])
def test_update_does_not_hide_that_keys_may_be_reused(commits):
    found = scope(*commits)
    assert found.renewed == found.doubtful == {ord("a")}


def test_table_option_ignores_what_happened_to_other_tables():
    found = scope("dropped a", "!columns-changed b", "deleted c", tables="c")
    assert found.tables == {ord("c"): "public.c"}


@pytest.mark.parametrize(
    ("commits", "options", "message", "hint"),
    [
        (["dropped a"], {}, "0/1 dropped public.a, and", "haop restore table public.a --before 0/1"),
        (["wiki:columns-changed a, updated b"], {}, "the columns of", "undo 0/1 --table public.b --database wiki"),
        (["deleted a", "columns-changed a", "deleted a"], {}, "the columns of public.a", "table public.a --before 0/1"),
        (["dropped ?"], {}, "dropped the table with the OID 63", "haop copy ../before-1 --before 0/1"),
        (["dropped a, deleted ?, deleted b"], {}, "dropped public.a", "haop undo 0/1 --table public.b"),
        (["deleted ?"], {"tables": "b"}, "did not change public.b", "leave out --table"),
        (["dropped-index a"], {}, "changed no rows", "haop backup changes"),
        (["dropped-database a"], {}, "dropped a database", "--before 0/1"),
        (["deleted a", "wiki:deleted a"], {}, "but 0/2 in wiki", "--database NAME"),
        (["deleted a"], {"tables": "b"}, "did not change public.b", "changed tables: public.a"),
        (["deleted a"], {"database": "wiki"}, "no rows in the database wiki", "haop backup changes"),
    ],
)
def test_refusal_names_the_way_that_works(commits, options, message, hint):
    with pytest.raises(Refused, match=message) as refusal:
        scope(*commits, **options)
    assert refusal.value.hint.endswith(hint)
