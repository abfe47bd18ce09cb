"""A restore of tables or rows leaves the files of other tables out, and recovers everything where that is not safe."""

from dataclasses import replace

import pytest

from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.restore.rows import dump
from haop.restore.tables import unneeded
from haop.system.progress import NO_PROGRESS
from tests import support
from tests.backup.support import archived, recorded_recoveries, take_backup
from tests.core.postgres.damage import change_files
from tests.restore.rows.support import Database

ROWS = 5000  # Each table has over 256 KiB.
TABLES = ("ballast", "kept", "rewritten", "emptied", "renamed", "parent", "asked")


@pytest.fixture(scope="module", params=["checksums", "no checksums"])
def shop(request):
    """A database whose tables were written, vacuumed and replaced in each way after the only backup."""
    with archived("local") as cluster:
        if request.param == "no checksums":
            change_files(cluster, {node: ["pg_checksums --disable"] for node in ("db1", "db2")})
        database = Database(cluster, "shop", "shop")
        for name in TABLES:
            database.write(f"""CREATE TABLE {name} (id int PRIMARY KEY, note text);
                INSERT INTO {name} SELECT n, repeat(md5(n::text), 2) FROM generate_series(1, {ROWS}) AS n""")
        database.write("""CREATE TABLE child (id int PRIMARY KEY,
                parent int REFERENCES parent ON DELETE CASCADE, note text);
            INSERT INTO child SELECT id, id, note FROM parent;
            UPDATE kept SET note = (SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 20000))
                WHERE id = 1""")
        database.write("""CREATE FUNCTION is_asked(int) RETURNS bool LANGUAGE plpgsql AS
            'BEGIN RETURN $1 IN (SELECT id FROM public.asked); EXCEPTION WHEN OTHERS THEN RETURN false; END'""")
        database.sql("CREATE DATABASE template OWNER shop", "postgres")
        database.sql(f"CREATE TABLE kept AS SELECT md5(n::text) FROM generate_series(1, {3 * ROWS}) AS n", "template")
        take_backup(cluster)
        database.sql("VACUUM (FREEZE)")  # Without checksums, its records have no image of the page.
        database.write("""UPDATE ballast SET note = 'x' WHERE id % 50 = 0; UPDATE kept SET note = 'y' WHERE id % 7 = 0;
            ALTER TABLE rewritten ALTER id TYPE bigint; TRUNCATE emptied; INSERT INTO emptied VALUES (1, 'new');
            CREATE TABLE created AS TABLE ballast""")
        database.sql("CREATE DATABASE cloned OWNER shop TEMPLATE template STRATEGY FILE_COPY", "postgres")
        database.haop("restore-point", "good")
        database.expected = dict(zip((*TABLES, "created"), database.rows(*TABLES, "created"), strict=True))
        database.write("ALTER TABLE renamed RENAME TO other_name; DROP TABLE created; DELETE FROM emptied")
        yield database


@pytest.fixture
def recoveries(monkeypatch):
    return recorded_recoveries(monkeypatch)


def restored(shop, haop, table, database="shop"):
    words = ("restore", "table", table, "--database", database, "--to-name", "good", "--sql-only")
    done = haop("-C", str(shop.cluster.project.root), *words)
    assert done.code == (3 if table == "renamed" else 0), done.err  # Its index cannot take its name back.
    ((schema,),) = shop.sql("SELECT max(nspname::text) FROM pg_namespace WHERE nspname ~ '^restored_'", database)
    rows = shop.sql(f"SELECT whole::text FROM {schema}.{table} AS whole", database)
    shop.sql(f"DROP SCHEMA {schema} CASCADE", database)
    return sorted(row for (row,) in rows)


@pytest.mark.parametrize(
    ("table", "expected"),
    [
        *((name, ["partial"]) for name in ("kept", "rewritten", "emptied", "created")),
        ("renamed", ["partial", "whole"]),  # Its file is that of another live table.
    ],
)
def test_table_is_as_at_the_target(shop, haop, recoveries, table, expected):
    assert restored(shop, haop, table) == shop.expected[table]
    assert recoveries == expected


def test_database_that_was_copied_from_files_of_another_has_its_rows(shop, haop):
    assert len(restored(shop, haop, "kept", "cloned")) == 3 * ROWS


def test_files_of_other_tables_take_no_space_and_cannot_be_read(shop):
    ((file, size),) = shop.sql("SELECT pg_relation_filepath('public.ballast'), pg_relation_size('public.ballast')")
    assert size > 2**18
    with support.connect(shop.cluster, "db1", replace(shop.cluster.accounts.admin, database="shop")) as link:
        others = unneeded.beside(link, [])
    script = f"""CREATE TEMP TABLE sizes (bytes int);
        SELECT 'SELECT ' || (pg_stat_file('{file}', true) IS NULL) || $$; SELECT '\\.';$$;"""
    recovery = Recovery.plan_for_running(shop.cluster, Target(name="good"), NO_PROGRESS)
    with dump.recovered(recovery, "shop", script, others, print) as printed:
        assert b"".join(printed.rows()) == b"t\n"


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        ("id = {id}", {"partial"}),
        ("id = {id} AND id IN (SELECT id FROM asked)", {"partial", "whole"}),
        ("id = {id} AND is_asked(id)", {"whole"}),
    ],
)
def test_rows_return_with_their_dependents_also_if_the_condition_reads_another_table(
    shop, haop, recoveries, condition, expected
):
    before, key = shop.rows("parent", "child"), len(condition)
    shop.write(f"DELETE FROM parent WHERE id = {key}")
    done = haop(
        "-C", str(shop.cluster.project.root), "restore", "rows", "parent", "--where", condition.format(id=key), "--yes"
    )
    assert done.code == 0, done.err
    assert (shop.rows("parent", "child"), {*recoveries}) == (before, expected)


def test_undo_recovers_only_its_tables(shop, haop, recoveries):
    before = shop.rows("kept")
    commit = shop.commit("UPDATE kept SET note = 'mistake'")
    done = haop("-C", str(shop.cluster.project.root), "undo", commit, "--yes")
    assert done.code == 0, done.err
    assert (shop.rows("kept"), recoveries) == (before, ["partial", "partial"])
