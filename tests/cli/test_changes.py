"""The screen of `haop backup changes`, and the choice of `haop restore table`, on a listing without servers."""

import heapq
import json
import subprocess
import tracemalloc
import zlib
from contextlib import nullcontext, redirect_stdout
from dataclasses import replace
from datetime import timedelta
from functools import partial
from types import SimpleNamespace

import pytest
import typer

from haop.backup.changes.model import Columns, Kind, Listing, Query, Unread
from haop.backup.commit import Commit
from haop.backup.identifiers import parse_table_name
from haop.cli import commit_choice
from haop.cli.dialogue import Terminal
from haop.cli.output import show
from haop.cli.output.changes import listed
from haop.model.lsn import Lsn
from haop.system.clock import SYSTEM_CLOCK
from tests import support, terminal
from tests.cli.sample_changes import DROP, NOW

pytestmark = pytest.mark.quick

DAY = timedelta(days=1)
DELETE = replace(
    DROP,
    commit=Commit(Lsn(0x7B90D48)),
    time=DROP.time + timedelta(minutes=5),
    kind=Kind.DELETED,
    table=("public", "customers"),
    oid=16400,
    rows=48112,
)


def at(second, kind, table, **values):
    """A change of the commit that is so many seconds after that of DROP; each second is one byte of WAL."""
    commit, time = Commit(Lsn(0x1000 + second)), DROP.time + timedelta(seconds=second)
    values = {"table": ("public", table), "oid": zlib.crc32(table.encode()), **values}
    return replace(DROP, commit=commit, time=time, kind=kind, **values)


def commands(out):
    return [line.strip().removeprefix("haop -C shop ") for line in out.splitlines() if "  haop " in line]


def single_rows(count):
    for each in range(count):
        time = DROP.time + timedelta(minutes=10, seconds=each / 10)
        yield replace(DROP, commit=Commit(Lsn(0x8000000 + each)), time=time, kind=Kind.UPDATED, rows=1)


@pytest.fixture
def archive(folder, monkeypatch):
    """Stands in for the WAL, and records the queries and the restores."""
    support.make_project(folder / "shop")
    archive = SimpleNamespace(changes=[], unread=[], unknown=[], closed=[], present={}, queries=[], restores=[])
    archive.of_other_tables = []

    def find(_cluster, query, _progress):
        archive.queries.append(query)
        others = () if query.tables else archive.of_other_tables
        changes = (
            each
            for each in heapq.merge(archive.changes, others, key=lambda each: each.time)
            if each.time >= query.since
        )
        return nullcontext(
            Listing(
                changes=changes,
                unread=archive.unread,
                unknown_names=archive.unknown,
                closed_databases=archive.closed,
                present_tables={DROP.database_oid: archive.present},
            )
        )

    def choose_and_end(cluster, selection):
        target, selection = real_choice(cluster, selection)
        archive.restores.append((target.before, selection.database, selection.tables))
        raise typer.Exit

    real_choice = commit_choice.choose
    monkeypatch.setattr("haop.backup.changes.listing.find", find)
    monkeypatch.setattr("haop.restore.tables.restore.destination", lambda *_: None)
    monkeypatch.setattr(commit_choice, "choose", choose_and_end)
    monkeypatch.setattr(type(SYSTEM_CLOCK), "now", lambda _: NOW)
    return archive


@pytest.fixture
def changes(haop, archive):
    return partial(haop, "-C", "shop", "backup", "changes")


@pytest.fixture
def choose(haop, archive, monkeypatch):
    monkeypatch.setattr(Terminal, "can_answer", True)
    return partial(haop, "-C", "shop", "restore", "table", "--sql-only", "orders")


def test_each_entry_has_its_own_command(archive, changes):
    archive.changes = [DROP, DELETE, replace(DELETE, kind=Kind.UPDATED, table=("public", "carts"), oid=7, rows=1)]
    assert changes().out.splitlines() == [
        " Commit      Time       Database  What",
        " 0/7A3F120   14:02:11   shop      dropped public.orders",
        "   to bring back what was dropped:",
        "     haop -C shop restore table public.orders --before 0/7A3F120",
        "",
        " 0/7B90D48   14:07:11   shop      deleted 48,112 rows of public.customers",
        "                                  updated 1 row of public.carts",
        "   to undo the changes of rows, and keep all later work:",
        "     haop -C shop undo 0/7B90D48",
    ]


REVERSED_MIGRATION = [
    at(0, Kind.COLUMNS_CHANGED, "books", columns=Columns(dropped=("price",))),
    at(1, Kind.DELETED, "django_migrations", rows=1),
    at(9, Kind.DROPPED_CONSTRAINT, "books", part="books_pkey"),
    at(10, Kind.DROPPED, "books"),
    at(11, Kind.DELETED, "django_migrations", rows=1),
]


def test_burst_is_one_entry_whose_commands_begin_at_its_first_commit(archive, changes):
    archive.changes = REVERSED_MIGRATION
    assert changes().out.splitlines()[1:] == [
        " 0/1000      14:02:11   shop      dropped public.books",
        " ..0/100B    14:02:22             deleted 2 rows of public.django_migrations",
        "                                  in 5 commits",
        "   to bring back what was dropped:",
        "     haop -C shop restore table public.books --before 0/1000",
        "   then, to undo the changes of rows, and keep all later work:",
        "     haop -C shop undo 0/1000..0/100B --table public.django_migrations",
    ]
    assert len(json.loads(changes("--json").out)["changes"]) == 5
    assert "may have begun earlier" in changes("--since", "2026-01-31 14:02:10").out


@pytest.mark.parametrize(
    ("own", "others", "expected"),
    [
        pytest.param(
            [at(4, Kind.DROPPED_CONSTRAINT, "orders"), at(12, Kind.DROPPED, "orders")],
            [at(0, Kind.DROPPED_CONSTRAINT, "lines"), at(8, Kind.DROPPED_INDEX, "lines")],
            ["restore table public.orders --before 0/1000", "copy ../before-1000 --before 0/1000"],
            id="keys dropped first",
        ),
        pytest.param(
            [at(0, Kind.DROPPED, "orders")],
            [at(1, Kind.DELETED, "django_migrations", rows=1), at(99, Kind.DROPPED, "unrelated")],
            [
                "restore table public.orders --before 0/1000",
                "undo 0/1000..0/1001 --table public.django_migrations",
            ],
            id="migration",
        ),
        pytest.param(
            [at(0, Kind.TRUNCATED, "orders")],
            [at(2, Kind.INSERTED, "django_content_type", rows=9)],
            ["undo 0/1000..0/1002"],
            id="flush",
        ),
    ],
)
def test_list_of_one_table_has_the_commands_of_the_whole_burst(archive, changes, own, others, expected):
    archive.changes, archive.of_other_tables = own, others
    assert commands(changes("--table", "orders").out) == expected


def test_choice_goes_to_before_a_burst_that_began_in_another_table(archive, choose):
    first = at(0, Kind.DROPPED_CONSTRAINT, "lines")
    archive.changes, archive.of_other_tables = [at(1, Kind.DROPPED, "orders")], [first]
    assert "before the first, 0/1000" in choose(answer="1\n").err
    assert archive.restores == [(first.commit, "shop", [("public", "orders")])]


def test_choice_goes_to_the_first_commit_of_a_burst(archive, choose):
    archive.changes = REVERSED_MIGRATION
    assert "  1  0/1000      14:02:11   shop      dropped public.books" in choose(answer="1\n").err
    assert archive.restores == [(REVERSED_MIGRATION[0].commit, "shop", [("public", "books")])]


@pytest.mark.parametrize(
    ("found", "present", "expected"),
    [
        pytest.param(
            [at(0, Kind.DELETED, "a", rows=5000), at(3, Kind.UPDATED, "b", rows=5000)],
            "",
            ["undo 0/1000", "undo 0/1003"],
            id="two mistakes",
        ),
        pytest.param(
            [at(0, Kind.TRUNCATED, "a"), at(1, Kind.TRUNCATED, "b", database_oid=5), at(2, Kind.TRUNCATED, "c")],
            "",
            ["undo 0/1000..0/1002", "undo 0/1001"],
            id="another database between",
        ),
        pytest.param(
            [*(at(n, Kind.UPDATED, "job", rows=5000) for n in range(99)), at(99, Kind.DROPPED, "a")],
            "",
            ["undo 0/1000..0/1062", "restore table public.a --before 0/1063"],
            id="during a long job",
        ),
        pytest.param(
            [*(at(n, Kind.TRUNCATED, "staging") for n in range(99)), at(99, Kind.DROPPED, "a")],
            "",
            ["undo 0/1000..0/1062", "restore table public.a --before 0/1063"],
            id="during a job that truncates",
        ),
        pytest.param(
            [at(0, Kind.DROPPED, "a"), at(1, Kind.DROPPED, "b")], "ab", ["restore cluster --before 0/1000"], id="reset"
        ),
        pytest.param(
            [at(0, Kind.DROPPED, "a"), at(1, Kind.DROPPED, "b")],
            "abcde",
            ["restore table public.a public.b --before 0/1000"],
            id="few tables created again",
        ),
        pytest.param(
            [at(0, Kind.DROPPED, "a"), at(2, Kind.DROPPED, "scratch", created=0x1001)],
            "",
            ["restore table public.a --before 0/1000"],
            id="created within",
        ),
        pytest.param(
            [at(0, Kind.TRUNCATED, "a"), replace(at(1, Kind.DROPPED, "a"), table=("public", "renamed"))],
            "",
            ["restore table public.a --before 0/1000"],
            id="renamed within",
        ),
        pytest.param(
            [*REVERSED_MIGRATION, at(12, Kind.COLUMNS_CHANGED, "other", columns=Columns(dropped=("book_id",)))],
            "",
            ["restore cluster --before 0/1000"],
            id="migration of a remaining table",
        ),
        pytest.param(
            REVERSED_MIGRATION[:2], "", ["restore table public.books --before 0/1000"], id="one migration reversed"
        ),
        pytest.param([at(0, Kind.COLUMNS_CHANGED, "a", columns=Columns(added=True))], "", [], id="added column"),
        pytest.param(
            [at(0, Kind.COLUMNS_CHANGED, "a", oid=1, columns=Columns(added=True, dropped=("price", "Tax")))],
            "a",
            ["""restore rows public.a --column price --column '"Tax"' --before 0/1000"""],
            id="dropped columns",
        ),
        pytest.param(
            [at(0, Kind.COLUMNS_CHANGED, "a", oid=1, columns=Columns(dropped=("price",)))],
            "b",
            ["restore rows public.b --column price --before 0/1000"],
            id="dropped column of a table that was then renamed",
        ),
        pytest.param([at(0, Kind.DROPPED_INDEX, "a")], "", ["copy ../before-1000 --before 0/1000"], id="index"),
        pytest.param([at(0, Kind.TRUNCATED, "a", undone=True)], "", [], id="undone"),
    ],
)
def test_commands_of_a_history(archive, changes, found, present, expected):
    archive.changes, archive.present = found, {("public", name): 1 for name in present}
    assert commands(changes().out) == expected


@pytest.mark.parametrize(
    ("kind", "values", "text"),
    [
        (Kind.COLUMNS_CHANGED, {"columns": Columns(dropped=("price",))}, "dropped the column price of public.a"),
        (Kind.COLUMNS_CHANGED, {"columns": Columns(dropped=(None,))}, "dropped a column of public.a"),
        (Kind.COLUMNS_CHANGED, {"columns": Columns(added=True)}, "added columns to public.a"),
        (Kind.COLUMNS_CHANGED, {"columns": Columns(altered=True)}, "changed the columns of public.a"),
        (Kind.DROPPED_CONSTRAINT, {"part": "a_pkey"}, "dropped the constraint a_pkey of public.a"),
        (Kind.DROPPED_INDEX, {}, "dropped an index of public.a"),
        (Kind.DROPPED_TRIGGER, {"part": "Audit"}, 'dropped the trigger "Audit" of public.a'),
        (Kind.DROPPED_VIEW, {}, "dropped the view public.a"),
    ],
)
def test_words_for_a_change_of_a_definition(archive, changes, kind, values, text):
    archive.changes = [at(0, kind, "a", **values)]
    assert changes().out.splitlines()[1].endswith(f"shop      {text}")


def test_many_tables_of_one_commit_share_a_line(archive, changes):
    archive.changes = [at(0, Kind.TRUNCATED, name) for name in "abcd"]
    assert changes().out.splitlines()[1].endswith("truncated public.a, public.b, public.c, public.d")


def test_queue_is_one_note_and_joins_no_mistake(archive, changes):
    archive.changes = [at(second, Kind.DELETED, "queue", rows=20) for second in range(21)]
    archive.changes[9] = at(9, Kind.DROPPED, "a")
    out = changes().out
    assert "routine: 20 commits that deleted up to 20 rows of public.queue, the last 0/1014" in out
    restore, listing = commands(out)
    assert restore == "restore table public.a --before 0/1009"
    assert changes(*listing.split()[2:]).out.count("deleted 20 rows") == 20


def test_undo_of_a_burst_leaves_out_the_queue_between_its_commits(archive, changes):
    archive.changes = [at(second, Kind.DELETED, "queue", rows=20) for second in range(21)]
    archive.changes[9:12:2] = at(9, Kind.DELETED, "a", rows=5000), at(11, Kind.UPDATED, "b", rows=5000)
    assert commands(changes().out)[0] == "undo 0/1009..0/100B --table public.a --table public.b"


@pytest.mark.parametrize("options", [(), ("--table", "a")])
@pytest.mark.parametrize("mistake", [{"kind": Kind.UPDATED, "rows": 5000}, {"kind": Kind.TRUNCATED}])
def test_undo_by_haop_is_labelled_and_parts_the_mistakes_around_it(archive, changes, options, mistake):
    repair = at(1, Kind.UPDATED, "a", rows=5000, is_repair=True)
    archive.changes = [at(0, table="a", **mistake), repair, at(2, table="a", **mistake)]
    out = changes(*options).out
    assert "updated 5,000 rows of public.a (haop's own undo or move back)" in out
    assert commands(out) == ["undo 0/1000", "undo 0/1002"]
    assert [each["repair"] for each in json.loads(changes("--json").out)["changes"]] == [False, True, False]


def test_entry_of_one_table_names_the_other_tables_of_its_commit(archive, changes):
    beside = replace(DELETE, table=("public", "payments"), oid=16500, rows=32)
    archive.changes = [replace(DELETE, rows=1, beside=[beside])]
    out = changes("--table", "customers").out
    assert ("deleted 1 row of public.customers" in out, "deleted 32 rows of public.payments" in out) == (True, True)
    (entry,) = json.loads(changes("--table", "customers", "--json").out)["changes"]
    assert entry["beside"] == [{"kind": "deleted", "schema": "public", "table": "payments", "oid": 16500, "rows": 32}]


def test_dropped_schema_gets_the_command_for_the_schema(archive, changes):
    archive.changes = [replace(DROP, table=("Sales", name), oid=ord(name), is_with_schema=True) for name in "ab"]
    archive.changes.append(DROP)
    assert commands(changes().out) == ["""restore table public.orders --schema '"Sales"' --before 0/7A3F120"""]


def test_many_single_rows_share_one_command_without_a_commit(archive, changes):
    archive.changes = [*single_rows(11)]
    assert commands(changes("--table", "orders").out) == ["undo COMMIT"]


def test_each_day_has_its_date(archive, changes):
    archive.changes = [replace(DROP, time=DROP.time - DAY), DELETE]
    assert changes("--since", "yesterday").out.splitlines()[1:7:5] == ["2026-01-30", "2026-01-31"]


@pytest.mark.parametrize(
    ("options", "since"),
    [
        ((), NOW - DAY),
        (("--since", "today"), NOW.replace(hour=0)),
        (("--since", "2h"), NOW.replace(hour=13)),
        (("--until", "3 days ago"), NOW - 4 * DAY),
    ],
)
def test_period(archive, changes, options, since):
    assert changes(*options).code == 0
    assert archive.queries[0].since == since


def test_bad_input_is_refused_before_any_wal_is_read(archive, changes):
    for options, message in (
        (("--since", ""), "--since: expected a moment"),
        (("--since", "2030-01-01"), "in the future"),
        (("--since", "1h", "--until", "2h"), "later than --until"),
        (("--database", ""), "is no name"),
        *((("--table", name), "is no name") for name in ("", "a.b.c", r'U&"\x"', r'U&"\0000"', r'U&"\+FFFFFF"')),
    ):
        done = changes(*options)
        assert (done.code, message in done.err) == (2, True), done
    assert archive.queries == []


@pytest.mark.parametrize("name", ['It\'s $a."b"', "[red]注文", "a\n\x1b[2J\\\u202e", "-x"])
def test_next_command_restores_all_tables_of_the_commit_with_odd_names(archive, changes, haop, monkeypatch, name):
    def carry_out(_ctx, request, **_options):
        archive.restores.append((request.target.before, request.database, [*map(parse_table_name, request.tables)]))

    monkeypatch.setattr("haop.cli.commands.restore.carry_out", carry_out)
    commit = Commit(DROP.commit.lsn, 2)
    tables = [(name, name), ("public", "orders")]
    archive.changes = [replace(DROP, commit=commit, database=name, table=each, oid=None) for each in tables]
    lines = changes().out.split("\n")[:-1]
    assert [line.isprintable() for line in lines] == [True] * 5
    assert parse_table_name(lines[1].partition(" dropped ")[2]) == tables[0]
    words = subprocess.check_output(("bash", "-c", f"printf '%s\\0' {lines[-1]}"), text=True).split("\0")
    assert haop(*words[1:-1]).code == 0
    assert archive.restores == [(commit, name, tables)]


@pytest.mark.parametrize(
    ("values", "text"),
    [
        ({"kind": Kind.DROPPED_DATABASE}, "dropped database shop"),
        ({"earlier_name": ("app", "old")}, "dropped table OID 16390 (earlier app.old)"),
        ({"oid": None, "filenode": 7, "database": None}, "OID 16384  dropped table in file 7"),
    ],
)
def test_change_without_a_table_name_leads_to_a_copy(archive, changes, values, text):
    archive.changes = [replace(DROP, table=None, **values)]
    out = changes().out
    assert text in out
    assert ("a number stands for" in out) == ("kind" not in values)
    assert commands(out)[-1] == "copy ../before-7a3f120 --before 0/7A3F120"


def test_change_without_a_name_is_restored_under_a_given_name_that_no_table_has(archive, changes):
    archive.changes, archive.unknown = [replace(DROP, table=None)], ["public.orders"]
    out = changes("--table", "orders").out
    assert "if that was the table" in out
    assert commands(out) == ["restore table public.orders --before 0/7A3F120"]


@pytest.mark.parametrize(("unknown", "database"), [([], DROP.database_oid), (["public.orders"], 7)])
def test_change_without_a_name_is_not_taken_for_a_table_that_may_exist(archive, changes, unknown, database):
    archive.changes, archive.unknown = [replace(DROP, table=None, database_oid=database)], unknown
    assert commands(changes("--table", "orders").out) == ["copy ../before-7a3f120 --before 0/7A3F120"]


@pytest.mark.parametrize(("is_before_archive", "code"), [(True, 0), (False, 3)])
def test_unread_period_is_named(archive, changes, is_before_archive, code):
    archive.unread = [Unread(NOW - DAY, NOW, "the reason", is_before_archive)]
    text, document = changes(), changes("--json")
    assert (text.code, document.code) == (code, code)
    assert "not read: 2026-01-30 15:00:00" in text.out + text.err
    assert [each["reason"] for each in json.loads(document.out)["unread"]] == ["the reason"]


def test_empty_listing_explains_many_rows(changes):
    out = changes().out
    assert "1,000 in one transaction" in out
    assert "haop backup changes --table NAME" in out


def test_unknown_name_is_refused_unless_a_change_may_be_its(archive, changes):
    archive.unknown = ["public.odrers"]
    assert changes("--table", "odrers").code == 2
    archive.changes = [replace(DROP, table=None)]
    done = changes("--table", "odrers")
    assert (done.code, "no record of public.odrers" in done.err, "OID 16390" in done.out) == (0, True, True)


def test_closed_database_is_named_with_its_grant(archive, changes):
    archive.closed = ["user"]
    assert 'GRANT CONNECT ON DATABASE "user" TO "' in changes().err


def test_json_has_every_change(archive, changes):
    odd = replace(DROP, commit=Commit(DROP.commit.lsn, 1), table=('a"', "b\n"), undone=True)
    archive.changes = [odd, *single_rows(2500)]
    document = json.loads(changes("--json").out)
    assert (document["schema"], len(document["changes"])) == ("haop.changes/1", 2501)
    assert document["changes"][0] == {
        "commit": "0/7A3F120@1", "lsn": "0/7A3F120", "timeline": 1, "time": DROP.time.isoformat(), "kind": "dropped",
        "database": "shop", "database_oid": 16384, "schema": 'a"', "table": "b\n", "earlier_name": None, "oid": 16390,
        "filenode": None, "rows": None, "undone": True, "part": None, "columns": None, "repair": False,
            "beside": [],
    }  # fmt: skip


def print_listing(changes, *, as_json=False):
    listing = Listing(changes=iter(changes), unread=(), unknown_names=())
    show(listed(Query(since=NOW - DAY, tables=[DROP.table]), listing, "shop", "haop"), as_json)


def test_long_line_fits_80_columns():
    with terminal.stream() as screen, redirect_stdout(screen):
        print_listing([replace(DELETE, table=("public", "long" * 15), undone=True)])
    assert "undone" in screen.getvalue()
    terminal.assert_fits(screen.getvalue())


@pytest.mark.parametrize("as_json", [False, True])
def test_memory_does_not_grow_with_the_changes(tmp_path, as_json):
    peaks = []
    for count in (2000, 8000):
        with (tmp_path / "out").open("w") as file, redirect_stdout(file):
            tracemalloc.start()
            print_listing(single_rows(count), as_json=as_json)
            peaks.append(tracemalloc.get_traced_memory()[1])
            tracemalloc.stop()
    assert peaks[1] < 1.3 * peaks[0]


def test_single_rows_do_not_push_a_mistake_out_of_the_choice(archive, choose):
    archive.changes = [DROP, replace(DELETE, table=DROP.table, oid=DROP.oid, rows=7), *single_rows(500)]
    done = choose(answer="99\n2\n")
    assert "  1  0/7A3F120   14:02:11   shop      dropped public.orders" in done.err
    assert "of 502; to see all: haop backup changes --table public.orders --since 2026-01-30" in done.err
    assert archive.restores == [(DELETE.commit, "shop", [DROP.table])]


@pytest.mark.parametrize(("later", "answer"), [(0, "0/7A3F120\n"), (1, "earlier\nearlier\n1\n")])
def test_choice_looks_further_back_and_takes_the_former_name(archive, choose, later, answer):
    archive.changes = [replace(DELETE, commit=DROP.commit, time=NOW - 20 * DAY), *single_rows(later)]
    assert choose(answer=answer).code == 0
    assert archive.restores == [(DROP.commit, "shop", [DELETE.table])]


@pytest.mark.parametrize(("found", "answer", "code"), [([DROP], "\n", 2), ([DROP], "", 1), ([], "1\n", 2)])
def test_nothing_is_restored_without_a_choice(archive, choose, found, answer, code):
    archive.changes = found
    assert (choose(answer=answer).code, archive.restores) == (code, [])


@pytest.mark.parametrize(("is_terminal", "options"), [(False, ()), (True, ("--yes",))])
def test_script_without_a_target_is_led_to_the_listing(archive, choose, monkeypatch, is_terminal, options):
    monkeypatch.setattr(Terminal, "can_answer", is_terminal)
    done = choose(*options, answer="1\n")
    assert (done.code, archive.queries) == (2, [])
    assert "restore to which moment?" in done.err
    assert "haop backup changes --table orders" in done.err
