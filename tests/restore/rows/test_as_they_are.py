"""Rows return byte for byte and with their large objects, whatever the database's name, encoding and settings are."""

import re
import shlex
import uuid

import pytest

from tests import support
from tests.restore.rows.support import Database, messages
from tests.tiers.versions import NEWEST

pytestmark = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")

OBJECTS = """SELECT oid::bigint, lomowner::regrole::text, lomacl::text, obj_description(oid, 'pg_largeobject'),
    md5(lo_get(oid)) FROM pg_largeobject_metadata ORDER BY 1"""


def new_database(cluster, options="", settings=()):
    name = f"gestión {uuid.uuid4().hex[:8]}"
    support.sql(cluster, "db1", f'CREATE DATABASE "{name}" OWNER clerk TEMPLATE template0 {options}')
    for setting in settings:
        support.sql(cluster, "db1", f'ALTER DATABASE "{name}" SET {setting}')
    return Database(cluster, name, "clerk")


def each_way_back(database, table, stored, *, with_table=True):
    """Lose the rows of a table in several ways, and compare the result of a query after each repair."""
    expected, elsewhere = database.sql(stored), ("--database", database.name)
    assert expected
    commit = database.commit(f"DELETE FROM {table} WHERE id = 1; UPDATE {table} SET note = 'x'")
    database.outcome("undo", commit)
    assert database.sql(stored) == expected
    commit = database.commit(f"DELETE FROM {table} WHERE id = 1; UPDATE {table} SET note = 'x'")
    database.outcome("restore", "rows", table, "--where", "true", "--before", commit, *elsewhere)
    assert database.sql(stored) == expected
    if with_table:
        database.outcome("restore", "table", table, "--before", database.commit(f"DROP TABLE {table}"), *elsewhere)
        assert database.sql(stored) == expected


# Bytes that are no UTF-8; one without an equivalent in Unicode; and two characters with the same equivalent.
@pytest.mark.parametrize(
    ("encoding", "text"), [("SQL_ASCII", r"\xf1"), ("WIN1252", r"\xc3\x81"), ("EUC_JP", r"\xad\xf0")]
)
def test_text_keeps_its_bytes(shared, encoding, text):
    database = new_database(shared, f"ENCODING {encoding} LOCALE 'C' LOCALE_PROVIDER libc")
    database.write(f"""CREATE TABLE people (id int, code text, note text, PRIMARY KEY (id, code));
        INSERT INTO people SELECT n, E'k{text}', E'{text}z' FROM generate_series(1, 2) AS n""")
    each_way_back(database, "people", "SELECT md5(p::text) FROM public.people AS p ORDER BY id")


def test_definitions_need_not_be_utf8(shared):
    database = new_database(shared, "ENCODING SQL_ASCII LOCALE 'C' LOCALE_PROVIDER libc")
    database.write(r"""DO $$ BEGIN EXECUTE E'CREATE TABLE people (id int PRIMARY KEY, note text,
        a\xf1o text DEFAULT ''s\xed'' CHECK (a\xf1o IN (''s\xed'', ''no'')))'; END $$;
        INSERT INTO people VALUES (1, 'a'), (2, 'b')""")
    each_way_back(database, "people", "SELECT md5(p::text) FROM public.people AS p ORDER BY id", with_table=False)


def test_values_and_generated_columns_do_not_depend_on_the_settings(shared):
    settings = ["array_nulls = off", "xmloption = document", "bytea_output = escape", "extra_float_digits = -3"]
    settings += ["DateStyle = 'SQL, DMY'", "IntervalStyle = sql_standard", "TimeZone = 'America/Lima'"]
    if support.sql(shared, "db1", "SELECT FROM pg_collation WHERE collname = 'es_ES.utf8'"):
        settings.append("lc_monetary = 'es_ES.utf8'")
    database = new_database(shared, settings=settings)
    database.write(r"""CREATE TYPE item AS (price money, tags text[]);
        CREATE TABLE sales (id int PRIMARY KEY, note text, price money, line item, tags text[], data bytea,
            ratio float8, day date, span interval,
            shown text GENERATED ALWAYS AS (data::text || ratio::text) STORED);
        INSERT INTO sales SELECT n, 'a', 1234.56, ROW(7.5, ARRAY[NULL, 'NULL'])::item, ARRAY[NULL, 'NULL'], 'abc',
            0.1::float8 + 0.2, '2026-02-03', make_interval(days => -1, hours => 2) FROM generate_series(1, 2) AS n""")
    columns = "note, price, (line).price, (line).tags, tags, data, ratio, day, span, shown"
    each_way_back(database, "sales", f"SELECT record_send(ROW({columns})) FROM public.sales ORDER BY id")

    expected = database.sql("SELECT float8send(ratio) FROM public.sales")
    database.outcome("undo", database.commit("UPDATE sales SET ratio = 0.3"))
    assert database.sql("SELECT float8send(ratio) FROM public.sales") == expected


def test_large_objects_return_with_their_owners_and_grants(books):
    books.write("""CREATE TABLE scans (id int PRIMARY KEY, page oid, as_text text);
        INSERT INTO scans SELECT n, lo_from_bytea(80000 + n, convert_to(repeat(md5(n::text), n), 'UTF8')), lo_create(0)
        FROM generate_series(1, 300) AS n;
        SELECT lo_put(80001, 100000, 'after a hole'); GRANT SELECT ON LARGE OBJECT 80001 TO guest;
        COMMENT ON LARGE OBJECT 80002 IS 'a receipt'""")
    books.sql("ALTER LARGE OBJECT 80003 OWNER TO guest")
    expected = books.rows("scans"), books.sql(OBJECTS)
    commit = books.commit("SELECT lo_unlink(as_text::oid) FROM scans; DELETE FROM scans")
    books.sql("SELECT lo_unlink(oid) FROM pg_largeobject_metadata")  # as vacuumlo does
    books.write("INSERT INTO scans VALUES (1)")

    books.haop("undo", commit, "--yes", code=2)
    assert books.sql(OBJECTS) == []
    books.write("DELETE FROM scans")
    screen = books.haop("undo", commit, "--sql-only")
    assert (books.sql(OBJECTS), "large objects: bring back 600" in screen) == ([], True)
    for _ in range(2):
        books.haop(*shlex.split(re.search(r"haop (psql .*\.sql)", screen)[1]))
        assert (books.rows("scans"), books.sql(OBJECTS)) == expected

    commit = books.commit("DELETE FROM scans WHERE id = 2; SELECT lo_unlink(80002)")
    found = books.outcome("restore", "rows", "scans", "--where", "id = 2", "--before", commit, "-d", books.name)
    assert (found["restored"][-1], books.rows("scans"), books.sql(OBJECTS)) == ("large objects: 1 returned", *expected)


def test_conflicts_are_named_and_a_later_time_is_no_loss(books):
    books.write("""CREATE TABLE orders (id int PRIMARY KEY, price int, note text, updated_at timestamptz);
        INSERT INTO orders SELECT n, 5, 'too long', now() FROM generate_series(1, 3) AS n""")
    commit = books.commit("UPDATE orders SET price = 0, updated_at = now()")
    books.write("UPDATE orders SET updated_at = now() WHERE id < 3")
    found = books.outcome("undo", commit, "--skip-conflicts")
    assert "2 rows of public.orders (updated_at was changed since)" in " ".join(messages(found, "notes"))
    assert books.sql("SELECT DISTINCT price FROM public.orders") == [(5,)]

    commit = books.commit("UPDATE orders SET note = 'x'")
    books.write("ALTER TABLE orders ALTER note TYPE varchar(3)")
    refusal = " ".join(books.haop("undo", commit, "--yes", code=2).partition("error:")[2].partition("hint:")[0].split())
    assert ("3 rows of public.orders (its value is too long for note)" in refusal, "later" in refusal) == (True, False)


def test_a_later_time_that_is_still_before_the_right_one_is_a_loss(books):
    books.write("CREATE TABLE members (id int PRIMARY KEY, paid_until date)")
    books.write("INSERT INTO members VALUES (1, '2099-01-01')")
    commit = books.commit("UPDATE members SET paid_until = current_date - 60")
    books.write("UPDATE members SET paid_until = paid_until + 30")
    assert "paid_until" in books.haop("undo", commit, "--skip-conflicts", "--yes", code=3)


def test_file_ends_as_the_command_does_if_it_cannot_vouch_for_a_row(books):
    books.write("CREATE TABLE stock (id int PRIMARY KEY, count int); INSERT INTO stock VALUES (1, 10), (2, 10)")
    commit = books.commit("UPDATE stock SET count = 9")
    command = shlex.split(re.search(r"haop (psql .*\.sql)", books.haop("undo", commit, "--sql-only"))[1])
    books.write("UPDATE stock SET count = count + 1 WHERE id = 1")
    assert "stock_old_values" in books.haop(*command, code=3)
    assert books.rows("stock") == [["(1,10)", "(2,10)"]]
