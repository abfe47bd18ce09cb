"""`haop restore table` restores tables and schemas unchanged, and lists every object that they omit."""

import re
import shlex
from collections.abc import Iterator
from dataclasses import replace

import psycopg
import pytest

from haop.backup.changes.names import record as record_names
from haop.backup.choice import Target
from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from tests import support
from tests.backup.support import archived, take_backup
from tests.conftest import Haop

TABLES = """
    CREATE SCHEMA app;
    CREATE TABLE app.customers (id int PRIMARY KEY);
    CREATE TABLE app.orders (
        id serial PRIMARY KEY, customer int REFERENCES app.customers, "what is it" text,
        twice int GENERATED ALWAYS AS (id * 2) STORED, gone int
    );
    ALTER TABLE app.orders DROP COLUMN gone;
    CREATE INDEX ON app.orders ("what is it");
    CREATE VIEW app.seen AS SELECT id FROM app.customers;
    CREATE TABLE app."Parts" (id int, at date) PARTITION BY RANGE (at);
    CREATE TABLE app.parts_1 PARTITION OF app."Parts" FOR VALUES FROM ('2026-01-01') TO ('2027-01-01');
    INSERT INTO app.customers VALUES (1);
    INSERT INTO app.orders (customer, "what is it") SELECT 1, E'tab\\tand €' || n FROM generate_series(1, 500) AS n;
    INSERT INTO app."Parts" SELECT n, '2026-06-01' FROM generate_series(1, 7) AS n;
    GRANT USAGE ON SCHEMA app TO PUBLIC"""

DEPENDENCIES = """
    CREATE SCHEMA "user"; CREATE SCHEMA old; CREATE SCHEMA tools;
    CREATE EXTENSION citext SCHEMA tools; CREATE EXTENSION hstore;
    CREATE TYPE kept AS ENUM ('a', 'b');
    CREATE TYPE changed AS ENUM ('x', 'y');
    CREATE DOMAIN over_changed AS changed;
    CREATE TYPE "user"."Co""lor%s" AS ENUM ('red', 'green', 'blue');
    CREATE FUNCTION tools.least_allowed() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 0; END';
    CREATE FUNCTION plain(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
    CREATE FUNCTION allowed(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql
        AS 'BEGIN RETURN plain($1) > tools.least_allowed(); END';
    CREATE FUNCTION twice(int) RETURNS int IMMUTABLE RETURN $1 * 2;
    CREATE FUNCTION warm("user"."Co""lor%s"[]) RETURNS bool IMMUTABLE RETURN $1[1] = 'red';
    CREATE OPERATOR ### (RIGHTARG = "user"."Co""lor%s"[], FUNCTION = warm);
    CREATE DOMAIN positive AS int CHECK (allowed(VALUE));
    CREATE TYPE pair AS (n positive, color "user"."Co""lor%s");
    CREATE TYPE span AS RANGE (subtype = float8);
    CREATE COLLATION bytes FROM "C";
    CREATE TEXT SEARCH CONFIGURATION words (COPY = simple);
    CREATE SEQUENCE gone_numbers START 1000; CREATE SEQUENCE live_numbers; CREATE SEQUENCE reset_numbers;
    CREATE TABLE events (
        id bigint GENERATED ALWAYS AS IDENTITY, n serial, a int DEFAULT nextval('gone_numbers'),
        b int DEFAULT nextval('live_numbers'), c int DEFAULT nextval('reset_numbers'), at int NOT NULL,
        color "user"."Co""lor%s" NOT NULL DEFAULT 'red', colors "user"."Co""lor%s"[] DEFAULT '{red}',
        k kept DEFAULT 'a', o over_changed DEFAULT 'y', p pair DEFAULT '(1,red)', s span DEFAULT span(1, 2),
        m span_multirange DEFAULT '{[1,2)}', mail tools.citext DEFAULT 'A@b', h hstore DEFAULT 'a=>1',
        t text COLLATE bytes DEFAULT E'\\\\.', g int GENERATED ALWAYS AS (twice(at)) STORED,
        PRIMARY KEY (id, at, color), CHECK (allowed(at))
    ) PARTITION BY RANGE (at);
    CREATE TABLE old.events PARTITION OF events FOR VALUES FROM (0) TO (100) WITH (fillfactor = 70);
    CREATE TABLE events_mid PARTITION OF events FOR VALUES FROM (100) TO (200) PARTITION BY HASH (color);
    CREATE TABLE "user"."mid
0 :smile:" PARTITION OF events_mid FOR VALUES WITH (MODULUS 2, REMAINDER 0);
    CREATE TABLE "user"."Mid 1" PARTITION OF events_mid FOR VALUES WITH (MODULUS 2, REMAINDER 1);
    CREATE TABLE events_rest PARTITION OF events DEFAULT;
    CREATE TABLE events_none PARTITION OF events FOR VALUES FROM (5000) TO (6000);
    CREATE INDEX ON events (twice(at)) WHERE ### colors;
    CREATE INDEX ON events USING gin (to_tsvector('words', t));
    CREATE STATISTICS events_seen ON a, b FROM events;
    COMMENT ON TABLE events IS 'what happened'; COMMENT ON COLUMN events.at IS 'when';
    ALTER TABLE events_rest REPLICA IDENTITY FULL;
    INSERT INTO events (at, color)
        SELECT n, (enum_range(NULL::"user"."Co""lor%s"))[n % 3 + 1] FROM generate_series(1, 300) AS n"""
DEFINITION = """
    SELECT relid::text, parentrelid::text, pg_get_expr(relpartbound, oid), pg_get_partkeydef(oid), reloptions,
        relreplident, obj_description(oid), col_description(oid, 6),
        ARRAY(SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = relid ORDER BY 1),
        ARRAY(SELECT indisvalid FROM pg_index WHERE indrelid = relid),
        (SELECT count(*) FROM pg_statistic_ext WHERE stxrelid = relid)
    FROM pg_partition_tree('events') JOIN pg_class ON oid = relid ORDER BY 1"""
UNPRIVILEGED = """
    CREATE FUNCTION unprivileged(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        IF EXISTS (SELECT FROM pg_roles WHERE rolsuper AND pg_has_role(session_user, oid, 'MEMBER'))
            AND current_setting('application_name') IN ('haop', 'psql', 'pg_dump')
            AND current_setting('test.setup', true) IS NULL THEN RAISE 'as the superuser'; END IF;
        RETURN $1;
    END $$"""


@pytest.fixture(scope="module")
def shared(runtime: str) -> Iterator[Cluster]:
    with archived(runtime) as cluster:
        support.sql(cluster, support.primary_of(cluster), TABLES, database="shop")
        take_backup(cluster)
        yield cluster


def query(cluster: Cluster, statement: str, database: str = "shop") -> list[tuple[object, ...]]:
    return support.sql(cluster, support.primary_of(cluster), statement, database=database)


def as_application(cluster: Cluster, statement: str, database: str = "shop") -> list[tuple[object, ...]]:
    login = replace(cluster.accounts.application, database=database)
    with support.connect(cluster, support.primary_of(cluster), login) as link:
        cursor = link.execute(statement.encode())
        return cursor.fetchall() if cursor.description else []


def create_restore_point(cluster: Cluster, haop: Haop, name: str) -> None:
    assert haop("-C", str(cluster.project.root), "restore-point", name).code == 0


def restore(cluster: Cluster, haop: Haop, point: str, *options: str, code: int = 0) -> str:
    done = haop("-C", str(cluster.project.root), "restore", "table", "--sql-only", "--to-name", point, *options)
    assert done.code == code, done.err
    print(done.out)
    return done.out


def move_back(cluster: Cluster, haop: Haop, out: str) -> None:
    """Run the command that a restore has printed last."""
    words = shlex.split(out.splitlines()[-1])
    done = haop("-C", str(cluster.project.root), *words[words.index("psql") :])
    assert done.code == 0, done


@pytest.mark.core
def test_dropped_table_is_restored_into_a_new_schema(shared: Cluster, haop: Haop) -> None:
    where = ("-C", str(shared.project.root))
    assert haop(*where, "restore-point", "before").code == 0
    query(shared, 'DROP TABLE app.orders; DROP TABLE app."Parts"')
    for name, rows in (("orders", 500), ("Parts", 7)):
        done = haop(*where, "restore", "table", "--sql-only", f"app.{name}", "--to-name", "before")
        assert done.code == 0, done.err
        (found,) = re.findall(rf"^(restored_\w+)\.\"?{name}\"? has {rows} rows", done.out, re.MULTILINE)
        assert query(shared, f'SELECT count(*) FROM {found}."{name}"') == [(rows,)]
        owner = f"SELECT tableowner FROM pg_tables WHERE schemaname = '{found}'"
        assert query(shared, owner) == [(shared.project.spec.owner,)]
        if name == "orders":
            query(shared, f"ALTER TABLE {found}.orders SET SCHEMA app")
    assert query(shared, 'SELECT "what is it", twice FROM app.orders WHERE id = 500') == [("tab\tand €500", 1000)]
    query(
        shared, "INSERT INTO app.orders (customer) VALUES (1)"
    )  # the sequence continues, and the primary key is intact
    assert query(shared, "SELECT count(*) FROM pg_indexes WHERE schemaname = 'app' AND tablename = 'orders'") == [(2,)]


def test_partition_or_child_is_restored_as_standalone_table(shared: Cluster, haop: Haop) -> None:
    """Live tables stay unchanged, and a table definition cannot make haop run psql meta-commands."""
    where = ("-C", str(shared.project.root))
    query(
        shared,
        r"""
        CREATE TABLE m (at int, body text DEFAULT E'one\n\\two\n\\unrestrict three\nfour') PARTITION BY RANGE (at);
        CREATE TABLE m1 PARTITION OF m FOR VALUES FROM (1) TO (2);
        CREATE TABLE parent (id int);
        CREATE TABLE child () INHERITS (parent);
        CREATE TABLE numbered (id serial, at int) PARTITION BY RANGE (at);
        CREATE TYPE mood AS ENUM ('calm');
        CREATE TABLE moods (feeling mood);
        CREATE UNLOGGED TABLE unlogged (id int);
        INSERT INTO m VALUES (1); INSERT INTO parent VALUES (1); INSERT INTO child VALUES (2);
        ALTER TABLE parent ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY""",
    )
    assert haop(*where, "restore-point", "parts").code == 0
    query(shared, "ALTER TABLE m DETACH PARTITION m1; DROP TYPE mood CASCADE; DROP TABLE numbered")
    found = {}
    for name in ("m1", "child", "parent"):
        done = haop(*where, "restore", "table", "--sql-only", name, "--to-name", "parts")
        assert done.code == 0, done.err
        ((found[name], rows),) = re.findall(rf"^(restored_\w+)\.{name} has (\d+) rows", done.out, re.MULTILINE)
        assert rows == ("2" if name == "parent" else "1")
    assert query(shared, f"SELECT body FROM {found['m1']}.m1") == [("one\n\\two\n\\unrestrict three\nfour",)]
    query(shared, f"INSERT INTO {found['m1']}.m1 VALUES (7)")
    assert query(shared, f"SELECT body FROM {found['m1']}.m1 WHERE at = 7") == query(shared, "SELECT body FROM m1")
    assert query(shared, "SELECT (SELECT count(*) FROM m), (SELECT count(*) FROM child)") == [(0, 1)]
    assert query(shared, f"SELECT relrowsecurity FROM pg_class WHERE oid = '{found['parent']}.parent'::regclass") == [
        (False,)
    ]
    assert haop(*where, "restore", "table", "--sql-only", "numbered", "moods", "--to-name", "parts").code == 0
    done = haop(*where, "restore", "table", "--sql-only", "unlogged", "--to-name", "parts")
    assert (done.code, "is unlogged" in done.err, "Traceback" in done.err) == (1, True, False), done.err


def test_parent_has_the_rows_of_all_its_descendants(shared: Cluster, haop: Haop) -> None:
    as_application(
        shared,
        """
        CREATE SCHEMA zoo; CREATE SCHEMA yard;
        CREATE TABLE zoo.animals (id serial PRIMARY KEY); CREATE TABLE zoo.tagged (tag text DEFAULT 'x');
        CREATE TABLE zoo.birds (wings int DEFAULT 2) INHERITS (zoo.animals);
        CREATE TABLE zoo.swimmers () INHERITS (zoo.animals);
        CREATE TABLE yard.ducks () INHERITS (zoo.birds, zoo.swimmers, zoo.tagged);
        INSERT INTO zoo.animals DEFAULT VALUES; INSERT INTO zoo.birds DEFAULT VALUES;
        INSERT INTO yard.ducks SELECT FROM generate_series(1, 5)""",
    )
    rows = "SELECT tableoid::regclass::text, id, (SELECT count(*) FROM zoo.tagged) FROM zoo.animals ORDER BY id"
    before = as_application(shared, rows)
    create_restore_point(shared, haop, "zoo")
    as_application(shared, "DELETE FROM zoo.animals")
    done = haop("-C", str(shared.project.root), "backup", "changes", "--table", "zoo.animals")
    assert re.findall("deleted .*", done.out) == ["deleted 7 rows of zoo.animals"]

    as_application(shared, "DROP TABLE zoo.animals CASCADE")
    out = restore(shared, haop, "zoo", "zoo.animals")
    assert (".animals has 7 rows" in out, "with FROM ONLY): zoo.animals" in out) == (True, True)
    move_back(shared, haop, out)
    assert as_application(shared, rows) == before

    as_application(shared, "DROP SCHEMA zoo CASCADE")
    out = restore(shared, haop, "zoo", "--schema", "zoo")
    counts = dict(re.findall(r"\.(\w+) has (\d+) rows", out))
    assert counts == {"animals": "7", "tagged": "5", "birds": "6", "swimmers": "5"}
    move_back(shared, haop, out)
    assert as_application(shared, rows) == before


def test_table_that_lacks_rows_is_no_success_and_replaces_nothing(shared: Cluster, haop: Haop) -> None:
    query(
        shared,
        """
        CREATE FOREIGN DATA WRAPPER nowhere; CREATE SERVER far FOREIGN DATA WRAPPER nowhere;
        CREATE TABLE spread (id int) PARTITION BY LIST (id);
        CREATE TABLE spread_here PARTITION OF spread FOR VALUES IN (1);
        CREATE UNLOGGED TABLE spread_fast PARTITION OF spread FOR VALUES IN (2);
        CREATE FOREIGN TABLE spread_far PARTITION OF spread FOR VALUES IN (3) SERVER far;
        INSERT INTO spread VALUES (1), (2);
        CREATE SCHEMA fast; CREATE UNLOGGED TABLE fast.sessions AS SELECT 1 AS id;
        CREATE TABLE people (id int); ALTER TABLE people OWNER TO shop;
        CREATE TABLE staff (salary int) INHERITS (people); INSERT INTO staff VALUES (1, 1);
        CREATE TABLE places (id int); CREATE TABLE towns () INHERITS (places); INSERT INTO towns VALUES (1);
        CREATE EXTENSION tcn; ALTER EXTENSION tcn ADD TABLE towns""",
    )
    create_restore_point(shared, haop, "gaps")
    command = ("-C", str(shared.project.root), "restore", "table", "--sql-only", "--to-name", "gaps")
    done = haop(*command, "spread", "people")
    assert (done.code, re.findall(r"has (\d+) rows", done.out)) == (3, ["1", "0"]), done
    assert re.findall(r"public\.(\w+)\s+\(", done.err) == ["spread_far", "spread_fast", "staff"]
    assert not re.search("DROP TABLE|SET SCHEMA", done.out)
    done = haop(*command, "--schema", "fast")
    assert (done.code, "unlogged" in done.out, re.search("DROP TABLE|SET SCHEMA", done.out)) == (3, True, None), done

    schemas = query(shared, "SELECT count(*) FROM pg_namespace")
    done = haop(*command, "places")
    assert (done.code, "public.places had 1 rows, but its copy got 0" in done.err) == (1, True), done
    assert query(shared, "SELECT count(*) FROM pg_namespace") == schemas


def test_application_code_never_runs_as_superuser(shared: Cluster, haop: Haop) -> None:
    """Not even during planning, when PostgreSQL evaluates immutable functions."""
    login = shared.accounts.application
    with support.connect(shared, support.primary_of(shared), login) as link:
        link.execute(
            """
            CREATE FUNCTION tell() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
                IF (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = current_user OR rolname = session_user
                    ORDER BY rolsuper DESC LIMIT 1) THEN RAISE 'as the superuser'; END IF;
                RETURN 1;
            END $$;
            CREATE FUNCTION constant(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
                RETURN public.tell();
            END $$;
            CREATE TABLE trap (id int PRIMARY KEY, note text DEFAULT public.constant(1)::text);
            CREATE INDEX ON trap ((id + public.constant(1)));
            CREATE TABLE traps (id int, note text) PARTITION BY RANGE ((id + public.constant(1)));
            CREATE TABLE traps_1 PARTITION OF traps FOR VALUES FROM (0) TO (10);
            INSERT INTO trap VALUES (1); INSERT INTO traps VALUES (1)"""
        )
    where = ("-C", str(shared.project.root))
    assert haop(*where, "restore-point", "trap").code == 0
    for name in ("trap", "traps", "traps_1"):
        done = haop(*where, "restore", "table", "--sql-only", name, "--to-name", "trap")
        assert (done.code, f".{name} has 1 rows" in done.out) == (0, True), done.err


def test_table_is_restored_with_definition_and_dependencies(shared: Cluster, haop: Haop) -> None:
    as_application(shared, DEPENDENCIES)
    rows = "SELECT e::text FROM events AS e ORDER BY id"
    before = as_application(shared, DEFINITION), as_application(shared, rows)
    create_restore_point(shared, haop, "needs")
    as_application(
        shared,
        """
        DROP TABLE events; DROP SCHEMA "user", old, tools CASCADE; DROP TYPE pair, span; DROP DOMAIN positive;
        DROP FUNCTION allowed, plain; DROP COLLATION bytes; DROP TEXT SEARCH CONFIGURATION words;
        DROP SEQUENCE gone_numbers; ALTER SEQUENCE reset_numbers RESTART; SELECT setval('live_numbers', 9000);
        ALTER TYPE changed RENAME VALUE 'y' TO 'z'; CREATE TABLE events_pkey ();
        CREATE OR REPLACE FUNCTION twice(int) RETURNS int IMMUTABLE RETURN 0""",
    )
    query(shared, "CREATE SCHEMA moved AUTHORIZATION shop; ALTER EXTENSION hstore SET SCHEMA moved")
    out = restore(shared, haop, "needs", "events")
    assert re.match(r"restored_\d+_\d+\.events has 300 rows\n", out)
    assert "extensions created: citext in tools" in out
    assert "today's are used: sequence public.live_numbers, type public.kept\n" in out
    assert "not restored" not in out
    assert query(shared, "SELECT to_regproc('plain'), to_regproc('tools.least_allowed')") == [(None, None)]
    move_back(shared, haop, out)
    assert (as_application(shared, DEFINITION), as_application(shared, rows)) == before
    added = "INSERT INTO events (at) VALUES (150) RETURNING id > 300, n > 300, a >= 1300, b, c > 300, g, k = 'a'::kept"
    assert as_application(shared, added) == [(True, True, True, 9001, True, 300, True)]
    assert as_application(shared, "SELECT twice(1), enum_range(NULL::changed)::text") == [(0, "{x,z}")]


def test_omitted_objects_are_listed_and_no_role_gains_privileges(shared: Cluster, haop: Haop) -> None:
    query(
        shared,
        """
        CREATE ROLE guest; CREATE SCHEMA said;
        CREATE FUNCTION said.who() RETURNS text SECURITY DEFINER RETURN current_user;
        ALTER FUNCTION said.who OWNER TO guest; REVOKE ALL ON FUNCTION said.who FROM PUBLIC;
        CREATE TABLE said.files (id int PRIMARY KEY, body oid, who text DEFAULT said.who());
        CREATE TABLE said.more () INHERITS (said.files);
        CREATE TABLE said.most () INHERITS (said.files);
        CREATE TABLE said.links (file int CONSTRAINT to_file REFERENCES said.files);
        CREATE TABLE said.parts (id serial PRIMARY KEY, at int GENERATED ALWAYS AS IDENTITY) PARTITION BY LIST (id);
        CREATE TABLE said.part PARTITION OF said.parts FOR VALUES IN (1);
        CREATE VIEW said.seen AS TABLE said.files;
        CREATE TRIGGER lazy BEFORE UPDATE ON said.files FOR EACH ROW
            EXECUTE FUNCTION suppress_redundant_updates_trigger();
        CREATE RULE never AS ON DELETE TO said.files DO INSTEAD NOTHING;
        CREATE POLICY mine ON said.files USING (true); ALTER TABLE said.files ENABLE ROW LEVEL SECURITY;
        GRANT SELECT ON said.files TO guest;
        INSERT INTO said.files VALUES (1, lo_from_bytea(0, 'x')); INSERT INTO said.more VALUES (2);
        INSERT INTO said.parts DEFAULT VALUES;
        CREATE TABLE said.secret AS SELECT 1 AS pin;
        CREATE TABLE said.bait (copy said.secret); ALTER TABLE said.bait OWNER TO guest""",
    )
    create_restore_point(shared, haop, "said")
    query(shared, "DROP SCHEMA said CASCADE")
    out = restore(shared, haop, "said", *(f"said.{name}" for name in ("files", "more", "part", "bait")))
    assert re.findall(r"\.(\w+) has (\d+) rows", out) == [
        ("files", "2"),
        ("more", "1"),
        ("part", "1"),
        ("bait", "0"),
        ("secret", "0"),
    ]
    assert set(re.findall("not restored: (.*)", out)) == {
        "dependent views: said.seen",
        "foreign keys: to_file on said.links",
        "grants: said.files to guest",
        "large objects: those of said.files.body, those of said.more.body, those of said.most.body",
        "links to parents: said.part was a partition of said.parts FOR VALUES IN (1)",
        "owners (now shop): guest, postgres",
        "policies: mine on said.files",
        "row-level security: said.files",
        "rows of other roles' tables (name them in the command): said.secret",
        "rules: never on said.files",
        "SECURITY DEFINER: said.who",
        "triggers: lazy on said.files",
    }
    move_back(shared, haop, out)
    assert as_application(shared, "SELECT id FROM said.files ORDER BY 1") == [(1,), (2,)]
    rights = "SELECT prosecdef, has_function_privilege('guest', oid, 'EXECUTE') FROM pg_proc WHERE proname = 'who'"
    assert query(shared, rights) == [(False, False)]


def test_schema_of_another_database_is_restored_with_its_owner(shared: Cluster, haop: Haop) -> None:
    other, roles = "host=an other", "SELECT rolname FROM pg_roles ORDER BY 1"
    query(shared, "CREATE ROLE clerk")
    query(shared, f'CREATE DATABASE "{other}"')
    query(
        shared,
        f"""
        SET test.setup = yes; {UNPRIVILEGED}; CREATE SCHEMA books AUTHORIZATION clerk;
        CREATE TABLE plain AS SELECT 1 AS id;
        SET ROLE clerk;
        CREATE TYPE books.side AS ENUM ('debit'); CREATE TYPE books.unused AS (a int);
        CREATE SEQUENCE books.numbers; SELECT setval('books.numbers', 70);
        CREATE TABLE books.entries (id serial CHECK (unprivileged(id) > 0), side books.side);
        CREATE UNLOGGED TABLE books.scratch AS SELECT 1 AS id;
        INSERT INTO books.entries (side) VALUES ('debit'), ('debit');
        CREATE VIEW books.seen AS TABLE books.entries;
        CREATE MATERIALIZED VIEW books.total AS SELECT count(*) FROM books.seen;
        CREATE FUNCTION books.id_of(books.entries) RETURNS int SECURITY DEFINER RETURN $1.id;
        CREATE AGGREGATE books.added(int) (SFUNC = int4pl, STYPE = int);
        CREATE FUNCTION books.same(int) RETURNS int IMMUTABLE RETURN $1;
        RESET ROLE;
        CREATE TABLE risky (id int); CREATE INDEX ON risky (books.same(id));
        CREATE EXTENSION pg_buffercache; CREATE TABLE buffers (page pg_buffercache)""",
        other,
    )
    create_restore_point(shared, haop, "books")
    query(shared, "DROP SCHEMA books CASCADE; DROP TABLE plain, buffers; DROP EXTENSION pg_buffercache", other)
    before, where = query(shared, roles), ("-C", str(shared.project.root))

    out = restore(shared, haop, "books", "--database", other, "--schema", "books", code=3)
    assert (".entries has 2 rows" in out, "rows of unlogged tables: books.scratch" in out) == (True, True)
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        as_application(shared, f"TABLE {out.split('.')[0]}.entries", other)
    move_back(shared, haop, out)
    found = """SELECT books.added(books.id_of(e)), (TABLE books.total), (SELECT count(*) FROM books.seen),
        nextval('books.numbers'), '(1)'::books.unused::text FROM books.entries AS e"""
    assert query(shared, found, other) == [(3, 2, 2, 71, "(1)")]
    owners = "SELECT proowner::regrole::text, prosecdef FROM pg_proc WHERE proname = 'id_of'"
    assert query(shared, owners, other) == [("clerk", True)]

    assert "owned by postgres" in restore(shared, haop, "books", "--database", other, "plain")
    schemas = query(shared, "SELECT nspname FROM pg_namespace ORDER BY 1", other)
    done = haop(*where, "restore", "table", "--sql-only", "--to-name", "books", "--database", other, "buffers")
    assert (done.code, 'CREATE EXTENSION "pg_buffercache"' in done.err) == (1, True), done.err
    assert (query(shared, roles), query(shared, "SELECT nspname FROM pg_namespace ORDER BY 1", other)) == (
        before,
        schemas,
    )

    # Autovacuum would run the clerk's function as the table's owner.
    new = restore(shared, haop, "books", "--database", other, "risky").split(".")[0]
    owner = "SELECT rolname, rolsuper, rolcanlogin FROM pg_tables JOIN pg_roles ON rolname = tableowner"
    assert query(shared, f"{owner} WHERE schemaname = '{new}'", other) == [(new, False, False)]


def test_invalid_arguments_are_explained_and_change_nothing(shared: Cluster, haop: Haop) -> None:
    create_restore_point(shared, haop, "mistakes")
    query(shared, "CREATE DATABASE later")
    before = query(shared, "SELECT nspname FROM pg_namespace ORDER BY 1")
    for arguments, code, message in (
        (("app.nothing",), 1, "no table app.nothing then; tables of that schema: "),
        (("app.customers", "app.seen"), 1, "app.seen is not a table"),
        (("--schema", "nothing"), 1, "no schema nothing then; schemas: app"),
        (("t", "--database", "later"), 1, "no database later then; databases: "),
        (("t", "--database", "never"), 2, "CREATE DATABASE never"),
        (("t", "--database", "never", "--dry-run"), 2, "CREATE DATABASE never"),
        (("a.b.c",), 2, "is no name of a table"),
        (("a b",), 2, "is no name of a table"),
        (("", "--yes"), 2, "is no name"),
        (("\udcff",), 2, "is no name"),
        (("--schema", "a.b"), 2, "is no name of a schema"),
        (("pg_catalog.pg_authid",), 2, "is a system schema"),
        (("--database", "shop", "--yes"), 2, "restore which table?"),
    ):
        done = haop(
            "-C", str(shared.project.root), "restore", "table", "--sql-only", "--to-name", "mistakes", *arguments
        )
        assert (done.code, message in done.err) == (code, True), (arguments, done)
        assert ("choose an earlier one" in done.err) == (" then; " in message), (arguments, done)
    assert query(shared, "SELECT nspname FROM pg_namespace ORDER BY 1") == before


def test_recovery_preloads_the_libraries_that_it_can(shared: Cluster, haop: Haop) -> None:
    """Only the backup names auth_delay, and only the backup service has seen pg_prewarm."""
    primary = support.primary_of(shared)
    (standby,) = {node.name for node in shared.project.spec.nodes} - {primary}  # The backup is taken there.
    libraries = "gone, '$libdir/auth_delay', pg_stat_statements"
    support.sql(shared, standby, f"ALTER SYSTEM SET shared_preload_libraries = {libraries}")
    take_backup(shared)
    support.sql(shared, standby, "ALTER SYSTEM RESET shared_preload_libraries")
    for value in ("pg_prewarm", "DEFAULT"):
        query(shared, f"ALTER SYSTEM SET shared_preload_libraries = {value}")
        shared.runtime.stop(primary)
        assert haop("-C", str(shared.project.root), "up", "--yes").code == 3  # the backups are on the nodes' disk
        record_names(shared)
    loaded = (
        "SELECT DISTINCT split_part(name, '.', 1) FROM pg_settings WHERE name ~ '^(auth_delay|pg_.*)[.]' ORDER BY 1"
    )
    recovery = Recovery.plan_for_running(shared, Target(), support.Quiet())
    assert recovery.audit("shop", loaded, print).lines == ("auth_delay", "pg_prewarm")
