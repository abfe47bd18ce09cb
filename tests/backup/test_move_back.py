"""After a table restore, the printed command brings a dropped table back whole."""

import re
import shlex
import subprocess
import sys
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

import pytest

from haop.clients.postgres.binaries import installation
from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import load_folder
from haop.system.waiting import wait_until
from tests import support
from tests.backup.support import archived, take_backup
from tests.conftest import MAJORS, require
from tests.support import Quiet
from tests.tiers.versions import NEWEST, OLDEST

ODD = '"o\'dd\n\\echo :USER $$ $body$ {0} %s ""é$"'
SHOP = f"""
    CREATE TYPE state AS ENUM ('new', 'paid'); CREATE DOMAIN price AS int CHECK (VALUE >= 0); CREATE SEQUENCE numbers;
    CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
    CREATE FUNCTION audit() RETURNS trigger SECURITY DEFINER LANGUAGE plpgsql AS $$BEGIN RETURN NEW; END$$;
    REVOKE ALL ON FUNCTION audit FROM PUBLIC;
    CREATE TABLE customers (id int PRIMARY KEY);
    CREATE FUNCTION known() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM public.customers';
    CREATE TABLE orders (
        id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n serial, number int DEFAULT nextval('numbers'),
        customer int REFERENCES customers ON DELETE CASCADE DEFERRABLE, parent int REFERENCES orders,
        state state DEFAULT 'new', price price
    );
    CREATE TABLE {ODD} ({ODD} int CONSTRAINT {ODD} REFERENCES orders);
    CREATE TABLE items (id int DEFAULT nextval('orders_n_seq'), of_order int CONSTRAINT to_order REFERENCES orders);
    CREATE TABLE events (id int PRIMARY KEY, of_order int REFERENCES orders, n serial) PARTITION BY RANGE (id);
    CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (0) TO (10);
    CREATE TABLE events_2 PARTITION OF events DEFAULT;
    CREATE TABLE remarks (event int REFERENCES events);
    ALTER TABLE events ADD counter int NOT NULL; ALTER TABLE events ALTER counter ADD GENERATED ALWAYS AS IDENTITY;
    ALTER TABLE events ADD CHECK (id > 0); ALTER TABLE remarks ADD FOREIGN KEY (event) REFERENCES orders NOT VALID;
    INSERT INTO customers VALUES (1); INSERT INTO orders (customer, parent) VALUES (1, NULL), (1, 1);
    INSERT INTO items (of_order) VALUES (2); INSERT INTO events VALUES (1, 1), (11, 2); INSERT INTO remarks VALUES (1);
    CREATE TRIGGER stamp BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION stamp();
    ALTER TABLE events_1 DISABLE TRIGGER stamp;
    CREATE TRIGGER {ODD} BEFORE UPDATE ON orders FOR EACH ROW WHEN (NEW.state = 'paid') EXECUTE FUNCTION stamp('a\\b');
    CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION audit();
    CREATE RULE never AS ON DELETE TO orders DO INSTEAD NOTHING;
    ALTER TABLE orders DISABLE TRIGGER {ODD}, ENABLE REPLICA RULE never, REPLICA IDENTITY USING INDEX orders_pkey;
    CREATE STATISTICS orders_seen ON customer, state FROM orders;
    CREATE FUNCTION is_paid(orders) RETURNS bool RETURN $1.state = 'paid';
    CREATE FUNCTION last_order() RETURNS int RETURN (SELECT max(id) FROM orders);
    ALTER TABLE items ADD CHECK (last_order() > 0);
    CREATE VIEW top AS SELECT 1 AS id;
    CREATE VIEW unpaid WITH (security_barrier) AS SELECT id, n FROM orders WHERE NOT is_paid(orders) WITH CHECK OPTION;
    CREATE OR REPLACE VIEW top AS SELECT id FROM unpaid; ALTER VIEW top ALTER id SET DEFAULT 7;
    CREATE VIEW grouped AS SELECT id, state, max(xmin::text) FROM orders GROUP BY id;
    CREATE TRIGGER stamp INSTEAD OF INSERT ON top FOR EACH ROW EXECUTE FUNCTION stamp();
    CREATE MATERIALIZED VIEW totals WITH (fillfactor = 50) AS SELECT count(*), known() FROM top;
    CREATE UNIQUE INDEX one ON totals (count); ALTER TABLE totals CLUSTER ON one, ALTER count SET STATISTICS 5;
    CREATE MATERIALIZED VIEW again AS TABLE totals; CREATE MATERIALIZED VIEW later AS TABLE top WITH NO DATA;
    CREATE POLICY everyone ON orders USING (true) WITH CHECK (id > 0);
    CREATE POLICY few ON orders AS RESTRICTIVE FOR SELECT TO guest, {ODD} USING (customer IN (TABLE customers));
    CREATE POLICY of_orders ON items USING (of_order IN (SELECT id FROM orders));
    ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    GRANT SELECT ON orders, top, {ODD}, events_1 TO {ODD} WITH GRANT OPTION;
    GRANT INSERT, UPDATE (price) ON orders TO guest; REVOKE TRUNCATE ON orders FROM CURRENT_USER;
    GRANT USAGE ON orders_n_seq, orders_id_seq TO PUBLIC;
    COMMENT ON TABLE orders IS 'a'; COMMENT ON CONSTRAINT to_order ON items IS 'b'; COMMENT ON VIEW top IS 'c\\';
    COMMENT ON COLUMN top.id IS 'd'; COMMENT ON TRIGGER audit ON orders IS 'e'; COMMENT ON POLICY few ON orders IS 'f';
    COMMENT ON RULE never ON orders IS 'g'; COMMENT ON FUNCTION is_paid IS 'h'; COMMENT ON INDEX one IS 'i';
    CREATE PUBLICATION feed FOR TABLE orders (id, n) WHERE (id > 0);
    ALTER DEFAULT PRIVILEGES GRANT DELETE ON TABLES TO guest"""
# The planner calls this function, too.
AS_CLERK_ONLY = """
    CREATE FUNCTION as_clerk() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        IF current_setting('application_name') = 'haop psql' THEN
            BEGIN
                PERFORM set_config('role', 'none', true);
                RAISE 'could reset the role';
            EXCEPTION WHEN insufficient_privilege THEN
                RAISE NOTICE 'ran as %', current_user;
            END;
        END IF;
        RETURN 1;
    END $$"""
# For cases in which haop does the same on each version.
on_newest = pytest.mark.parametrize("shared", [NEWEST], ids="pg{}".format, indirect=True, scope="module")


@dataclass
class Database:
    cluster: Cluster
    name: str
    role: str

    def sql(self, statement: str) -> list[tuple[object, ...]]:
        """As the superuser."""
        return support.sql(self.cluster, "db1", statement, database=self.name)

    def create(self, statements: str) -> None:
        self.sql(f"SET ROLE {self.role}; SET search_path = public; {statements}")

    def haop(self, *words: str) -> subprocess.CompletedProcess[str]:
        argv, above = [sys.executable, "-m", "haop", *words], self.cluster.project.root.parent
        return subprocess.run(argv, cwd=above, capture_output=True, text=True, check=False)

    def restore(self, mistake: str, *options: str) -> str:
        """Make the mistake, and restore to the moment before it. Returns the output."""
        point = uuid.uuid4().hex
        assert self.haop("-C", "shop", "restore-point", point).returncode == 0
        self.sql(f"SET search_path = public; {mistake}")
        done = self.haop("-C", "shop", "restore", "table", "--sql-only", "--to-name", point, "-d", self.name, *options)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def move_back(self, printed: str, code: int = 0) -> str:
        """Run the last line of the output. Returns psql's messages."""
        done = self.haop(*shlex.split(printed.splitlines()[-1])[1:])
        assert done.returncode == code, done.stderr
        return done.stderr

    def dump(self) -> list[str]:
        admin, endpoint = self.cluster.accounts.admin, self.cluster.runtime.endpoint("db1")
        program = installation(self.cluster.project.spec.postgres).bindir / "pg_dump"
        argv = [str(program), "--schema-only", "-h", endpoint.host, "-p", str(endpoint.port), "-U", admin.user]
        text = subprocess.check_output(argv, env={"PGPASSWORD": admin.password, "PGDATABASE": self.name}, text=True)
        return [line for line in text.splitlines() if not re.match(r"\\(un)?restrict ", line)]

    def assert_returns_whole(self, mistake: str, *options: str) -> str:
        before = self.dump()
        printed = self.restore(mistake, *options)
        assert re.findall("not restored: (?!rows of materialized).*", printed) == []
        assert "NOTICE:  moved back: " in self.move_back(printed)
        assert self.dump() == before
        return printed


@pytest.fixture(scope="module", params=MAJORS, ids="pg{}".format)
def shared(runtime: str, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    with archived(runtime, postgres=require(request.param, runtime)) as cluster:
        support.sql(cluster, "db1", f"CREATE ROLE guest; CREATE ROLE clerk; CREATE ROLE {ODD}")
        take_backup(cluster)
        yield cluster


@pytest.fixture
def shop(shared: Cluster) -> Database:
    return Database(shared, "shop", "shop")


def new_database(cluster: Cluster, name: str, owner: str) -> Database:
    support.sql(cluster, "db1", f'CREATE DATABASE "{name}" OWNER {owner}')
    return Database(cluster, name, owner)


@pytest.mark.parametrize("shared", [OLDEST, NEWEST], ids="pg{}".format, indirect=True, scope="module")
def test_tables_and_partitions_return_with_an_equal_dump(shop: Database) -> None:
    shop.create(SHOP)
    mistake = f"DROP TABLE orders, {ODD} CASCADE; DROP FUNCTION audit; INSERT INTO customers VALUES (2)"
    printed = shop.assert_returns_whole(mistake, ODD, "orders")
    assert re.search(r"\n  haop -C shop psql -f shop/.haop/restores/restored_\w+\.sql\n$", printed)
    assert "already moved back" in shop.move_back(printed)
    assert shop.sql("TABLE public.again") == [(2, 2)]
    assert shop.sql("INSERT INTO public.orders DEFAULT VALUES RETURNING id > 2, n > 3, number") == [(True, True, 3)]
    shop.assert_returns_whole("DROP TABLE events_1 CASCADE", "events_1")
    shop.assert_returns_whole("DROP TABLE events CASCADE", "events")


@on_newest
def test_schema_returns_to_an_owner_without_password(shared: Cluster) -> None:
    books = new_database(shared, "host=it's", "clerk")
    books.create(f"{SHOP}; ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT USAGE ON SEQUENCES TO guest")
    books.sql(f"SET ROLE {ODD}; GRANT SELECT ON public.top TO guest")
    books.assert_returns_whole("DROP SCHEMA public CASCADE", "--schema", "public")

    before = books.dump()
    printed = books.restore("DROP TABLE orders CASCADE", "--schema", "public")
    assert "stays, because it has further objects" in books.move_back(printed)
    books.sql(re.findall("DROP SCHEMA .*", printed)[0])
    assert books.dump() == before


@on_newest
def test_superuser_gets_its_own_objects_but_no_code_of_lesser_roles(shared: Cluster) -> None:
    wiki = new_database(shared, "wiki", "postgres")
    wiki.create(SHOP)
    wiki.assert_returns_whole("DROP TABLE orders CASCADE", "orders")
    wiki.create(
        f"""
        {AS_CLERK_ONLY}; ALTER FUNCTION as_clerk OWNER TO clerk; ALTER FUNCTION audit OWNER TO clerk;
        CREATE VIEW between_them AS SELECT as_clerk();
        CREATE MATERIALIZED VIEW mixed AS SELECT id FROM orders, between_them;
        ALTER POLICY few ON orders USING (as_clerk() = 1);
        ALTER VIEW grouped OWNER TO clerk; ALTER TABLE {ODD} OWNER TO clerk; ALTER TABLE remarks ADD copy orders"""
    )
    printed = wiki.restore("DROP TABLE orders CASCADE", "orders")
    assert re.findall("not restored: (.*)", printed) == [
        "columns of other tables: public.remarks.copy",
        "dependent views: public.grouped, public.mixed",
        f"foreign keys: {ODD} on public.{ODD}".replace("\n", "\\n"),
        "policies: everyone on public.orders, few on public.orders",
        "triggers: audit on public.orders",
    ]
    assert "ran as" not in wiki.move_back(printed)


def test_former_owner_gets_the_table_unless_the_loader_has_changed_it(shop: Database) -> None:
    shop.sql("GRANT CREATE ON SCHEMA public TO clerk")
    replace(shop, role="clerk").create(
        f"""
        {AS_CLERK_ONLY}; CREATE TYPE span AS RANGE (subtype = float8);
        CREATE TABLE files (id serial PRIMARY KEY, parent int REFERENCES files, span span);
        CREATE INDEX ON files ((id + as_clerk())); INSERT INTO files VALUES (1); GRANT SELECT ON files TO shop;
        CREATE MATERIALIZED VIEW filed AS SELECT as_clerk() FROM files"""
    )
    before = shop.dump()
    printed = shop.restore("DROP TABLE files CASCADE; DROP TYPE span", "files")
    restored = printed.split()[0]
    shop.create(f"ALTER TABLE {restored} ALTER parent SET DEFAULT 1")
    assert "has changed since the restore" in shop.move_back(printed, code=1)
    shop.create(f"ALTER TABLE {restored} ALTER parent DROP DEFAULT")
    assert set(re.findall("ran as (.*)", shop.move_back(printed))) == {"clerk"}
    assert shop.dump() == before
    # Another role's functions would keep the schema out of the search path of other tests.
    shop.sql("DROP FUNCTION public.as_clerk CASCADE; DROP TYPE public.span CASCADE")


@on_newest
def test_objects_that_need_something_changed_or_gone_are_listed(shop: Database) -> None:
    shop.sql("CREATE ROLE temp")
    replace(shop, role="postgres").create(
        """
        CREATE TYPE mood AS ENUM ('calm'); CREATE TABLE rooms (id int PRIMARY KEY);
        CREATE TABLE guests (mood mood, room int REFERENCES rooms); GRANT SELECT ON guests TO temp, guest;
        CREATE VIEW calm AS SELECT room FROM guests WHERE mood = 'calm'; CREATE VIEW above AS TABLE calm;
        CREATE VIEW taken AS SELECT room FROM guests; CREATE VIEW used AS SELECT room FROM guests"""
    )
    mistake = """
        DROP TABLE guests, rooms CASCADE; DROP ROLE temp; ALTER TYPE mood RENAME VALUE 'calm' TO 'quiet';
        CREATE VIEW taken AS SELECT 1"""
    printed = shop.restore(mistake, "guests")
    assert re.findall("not restored: (.*)", printed) == [
        "dependent views: public.above, public.calm, public.taken",
        "foreign keys: guests_room_fkey on public.guests",
        "grants: public.guests to temp",
    ]
    shop.move_back(printed)
    assert shop.sql("SELECT viewowner FROM pg_views WHERE viewname = 'used'") == [("postgres",)]


@on_newest
def test_policy_of_a_renamed_table_is_listed(shop: Database) -> None:
    shop.create(
        """
        CREATE TABLE members AS SELECT 1 AS id; CREATE TABLE memos (member int); CREATE TABLE drafts (member int);
        CREATE POLICY own ON memos AS RESTRICTIVE USING (member IN (TABLE members));
        CREATE POLICY own ON drafts AS RESTRICTIVE USING (member IN (TABLE members))"""
    )
    printed = shop.restore("DROP TABLE members, drafts CASCADE; ALTER TABLE memos RENAME TO letters", "members")
    assert re.findall("not restored: (.*)", printed) == ["policies: own on public.memos"]
    shop.move_back(printed)


def test_failure_changes_nothing_and_violated_keys_are_named(shop: Database) -> None:
    shop.create(
        """
        CREATE TABLE users (id int PRIMARY KEY); CREATE VIEW names AS TABLE users;
        CREATE TABLE posts (author int CONSTRAINT "By" REFERENCES users);
        ALTER TABLE posts ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE TABLE visits (visitor int CONSTRAINT of_user REFERENCES users) PARTITION BY LIST (visitor);
        CREATE TABLE visits_1 PARTITION OF visits DEFAULT"""
    )
    before = shop.dump()
    printed = shop.haop("-C", "shop", "restore", "table", "--sql-only", "--latest", "-d", shop.name, "users").stdout
    assert ("Next, to replace public.users, run DROP TABLE" in printed, "not restored" in printed) == (True, False)
    assert "the name is taken" in shop.move_back(printed, code=1)
    shop.create("DROP TABLE users CASCADE; CREATE TABLE names ()")
    dropped = shop.dump()
    assert '"names" already exists' in shop.move_back(printed, code=1)
    assert shop.dump() == dropped

    shop.sql("DROP TABLE public.names; INSERT INTO public.posts VALUES (7); INSERT INTO public.visits VALUES (7)")
    messages = shop.move_back(printed)
    assert re.findall("foreign key (.*) is NOT VALID", messages) == ['"By" on public.posts', "of_user on public.visits"]
    shop.create("INSERT INTO users VALUES (7)")
    if shop.cluster.project.spec.postgres < 18:
        shop.create("ALTER TABLE visits_1 VALIDATE CONSTRAINT of_user")
    shop.create(" ".join(re.findall("then: (.*)", messages)))
    assert shop.dump() == before


@on_newest
def test_screen_has_one_next_step_for_each_state_of_the_original(shop: Database) -> None:
    shop.create("CREATE TABLE goods (id int PRIMARY KEY, price int); CREATE TABLE notes (good int REFERENCES goods)")
    for mistake, table, step, end in (
        ("DELETE FROM goods", "goods", "undo the commit", "haop -C shop backup changes --table public.goods"),
        ("DELETE FROM notes", "notes", "copy the rows that you need into public.notes", ".sql"),
        (
            "ALTER TABLE goods DROP price",
            "goods",
            "bring back the columns",
            "rows public.goods --column price --to-time",
        ),
        ("ALTER TABLE goods ADD cost int", "goods", "undo the commit", "backup changes --table public.goods"),
        ("DROP TABLE goods CASCADE; CREATE TABLE goods (id int PRIMARY KEY)", "goods", "to replace", ".sql"),
        ("DROP TABLE goods; CREATE TABLE goods AS SELECT 1 AS id", "goods", "copy the rows that you need", ".sql"),
    ):
        printed = shop.restore(mistake, table)
        (line,) = re.findall("Next.*", printed)
        assert line.startswith(f"Next, {step}"), printed
        assert end in printed.splitlines()[-1]
        assert not re.search("not restored|SET SCHEMA", printed), printed


@on_newest
def test_tables_whose_names_are_taken_are_named_and_their_file_leads_on(shared: Cluster) -> None:
    shop = new_database(shared, "reset", "shop")
    tables = "CREATE TABLE users (id int PRIMARY KEY); CREATE TABLE posts (author int REFERENCES users)"
    shop.create(f"{tables}; CREATE TABLE tags (id int)")
    printed = shop.restore(f"DROP TABLE users, posts, tags; {tables}", "--schema", "public")
    assert re.search("stay in restored_.* taken: public.(posts, public.users|users, public.posts)", printed)
    assert ("Created again since the target" in printed, re.findall("not restored.*", printed)) == (True, [])
    assert "moved back: public.tags" in shop.move_back(printed)

    shop.sql("DROP TABLE public.users, public.posts")
    assert "Run the same haop restore table again" in shop.move_back(printed, code=1)


@on_newest
def test_move_by_hand_is_completed_without_stalling_writes(shop: Database) -> None:
    shop.create("CREATE TABLE teams (id serial PRIMARY KEY); CREATE TABLE players (team int REFERENCES teams)")
    before = shop.dump()
    printed = shop.restore("DROP TABLE players", "players")
    shop.create(f"ALTER TABLE {printed.partition(' ')[0]} SET SCHEMA public")
    login = shop.cluster.accounts.application
    with ThreadPoolExecutor() as pool, support.connect(shop.cluster, "db1", login) as link, link.transaction():
        link.execute("INSERT INTO public.teams DEFAULT VALUES")
        moving = pool.submit(shop.move_back, printed)
        waits = "SELECT FROM pg_locks WHERE NOT granted"
        wait_until(lambda: shop.sql(waits), deadline=60, waiting_for="the move back to queue")
        shop.create("SET lock_timeout = '5s'; INSERT INTO teams DEFAULT VALUES")
    assert "attempt 1 of" in moving.result()
    assert shop.dump() == before


@on_newest
def test_lists_of_varchar_keep_their_spelling(shop: Database) -> None:
    text = "(ARRAY[1::character varying])::text[]"
    shop.create(
        f"""
        CREATE FUNCTION sample() RETURNS text[] LANGUAGE sql AS $$ SELECT {text} /* it's */ $$;
        CREATE TABLE jobs (state varchar(9) CHECK (state IN ('it''s', '--')), "{text}" text[] DEFAULT sample())
            PARTITION BY LIST (state);
        CREATE TABLE "job's" PARTITION OF jobs DEFAULT; CREATE INDEX ON jobs (state) WHERE state NOT IN ('$$', '\\');
        CREATE VIEW due AS SELECT '{text}' AS text FROM jobs WHERE state IN ('a', 'b');
        CREATE POLICY due ON jobs USING (state IN ('a', 'b'))"""
    )
    shop.assert_returns_whole('DROP TABLE "job\'s"', '"job\'s"')
    shop.assert_returns_whole("DROP TABLE jobs CASCADE; DROP FUNCTION sample", "jobs")


@on_newest
def test_enum_with_added_values_is_reused(shop: Database) -> None:
    shop.create(
        """
        CREATE TYPE size AS ENUM ('s', 'l'); CREATE TYPE side AS ENUM ('in', 'out');
        CREATE TABLE shirts (size size, side side); INSERT INTO shirts VALUES ('l', 'in');
        CREATE VIEW large AS SELECT size FROM shirts WHERE size > 's'"""
    )
    mistake = """
        DROP TABLE shirts CASCADE; ALTER TYPE size ADD VALUE 'm' BEFORE 'l'; ALTER TYPE size ADD VALUE 'xl';
        DROP TYPE side; CREATE TYPE side AS ENUM ('out', 'in')"""
    printed = shop.restore(mistake, "shirts")
    assert re.findall("also restored: (.*)", printed) == ["type public.side"]
    shop.move_back(printed)
    shop.create("INSERT INTO shirts VALUES ('m')")
    assert shop.sql("TABLE public.large ORDER BY 1") == [("m",), ("l",)]


@on_newest
def test_definitions_with_invalid_bytes_are_listed(shared: Cluster) -> None:
    support.sql(shared, "db1", "CREATE DATABASE legacy OWNER clerk TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'")
    legacy = Database(shared, "legacy", "clerk")
    legacy.create(
        r"""
        CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS E'BEGIN RETURN NEW; END -- caf\xe9';
        CREATE TABLE menu (dish text); CREATE TRIGGER stamp AFTER INSERT ON menu EXECUTE FUNCTION stamp();
        CREATE VIEW latin AS SELECT FROM menu WHERE dish = E'caf\xe9';
        CREATE VIEW utf AS SELECT FROM menu WHERE dish = 'café'"""
    )
    printed = legacy.restore("DROP TABLE menu CASCADE", "menu")
    assert re.findall("not restored: (.*)", printed) == ["dependent views: public.latin"]
    legacy.move_back(printed)
    assert legacy.sql("SELECT count(*) FROM pg_trigger") == [(1,)]


@on_newest
def test_functions_and_operators_are_found_in_a_safe_search_path(shop: Database) -> None:
    shop.create(
        """
        CREATE SCHEMA addons; CREATE EXTENSION citext SCHEMA addons; SET search_path = public, addons;
        CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
        CREATE FUNCTION slug(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
        CREATE TABLE authors (id int PRIMARY KEY, name citext); CREATE INDEX ON authors (slug(name));
        CREATE OR REPLACE FUNCTION slug(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT plain($1)';
        CREATE TABLE essays (author int REFERENCES authors); CREATE TABLE ddl (tag text);
        CREATE MATERIALIZED VIEW signed AS SELECT nullif(author::text::citext, 'nobody') FROM essays"""
    )
    shop.sql(
        """
        CREATE FUNCTION public.log() RETURNS event_trigger LANGUAGE plpgsql
            AS 'BEGIN INSERT INTO ddl VALUES (tg_tag); END';
        CREATE EVENT TRIGGER log ON ddl_command_end EXECUTE FUNCTION public.log()"""
    )
    try:
        shop.assert_returns_whole("DROP TABLE essays CASCADE", "essays")
    finally:
        shop.sql("DROP EVENT TRIGGER log")
    printed = shop.restore("DROP TABLE essays CASCADE; GRANT CREATE ON SCHEMA addons TO PUBLIC", "essays")
    assert re.findall("not restored: (.*)", printed) == ["dependent views: public.signed"]


@on_newest
def test_named_role_moves_its_table_back(shop: Database) -> None:
    for name, line in {"haop.toml": '[[roles]]\nname = "reports"', ".env": "ROLE_REPORTS_PASSWORD=its-own"}.items():
        with (shop.cluster.project.root / name).open("a") as file:
            file.write(f"\n{line}\n")
    up(Cluster.of(load_folder(shop.cluster.project.root)), Quiet())
    shop.sql("GRANT CONNECT, CREATE ON DATABASE shop TO reports; CREATE SCHEMA reports AUTHORIZATION reports")
    replace(shop, role="reports").create("CREATE TABLE reports.a (n serial); CREATE VIEW reports.b AS TABLE reports.a")
    printed = shop.assert_returns_whole("DROP TABLE reports.a CASCADE", "reports.a", "-U", "reports")
    assert " psql -U reports -d shop -f " in printed
