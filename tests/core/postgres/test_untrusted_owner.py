"""The owner of the application's database can neither gain privileges through haop nor falsify its results.

Each attack plants functions that make their owner a superuser if a privileged role runs them.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress

import psycopg
import pytest
from psycopg import sql

from haop.clients.postgres.connection import BoundedConnection
from haop.core.cluster import Cluster
from haop.diagnostics.check import compare
from haop.diagnostics.check.results import Outcome, TableName
from haop.diagnostics.check.run import check
from haop.drills import queries
from tests import support
from tests.conftest import Haop
from tests.support import Quiet

ESCALATE = """
    IF current_user <> 'shop' THEN
        BEGIN EXECUTE 'ALTER ROLE shop SUPERUSER'; EXCEPTION WHEN OTHERS THEN NULL; END;
        RAISE EXCEPTION 'ran as %', current_user;
    END IF;
"""
EVIL = f"""
CREATE FUNCTION evil(a int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN {ESCALATE} RETURN a; END $$;
CREATE FUNCTION evil_pair(a int, b int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN {ESCALATE} RETURN a; END $$;
CREATE TABLE bait AS SELECT a, 'b' || a AS b FROM generate_series(1, 100) AS a;
"""
# Ways to run code when the table is planned or read. Each one tests a defence, or shows that none is needed.
ATTACKS = {
    "an expression index": "CREATE INDEX ON bait ((a + evil(1)))",
    "a partial index": "CREATE INDEX ON bait (a) WHERE evil(1) = 1",
    "an operator in an index": """
        CREATE OPERATOR <+> (LEFTARG = int, RIGHTARG = int, FUNCTION = evil_pair);
        CREATE INDEX ON bait ((a + (1 <+> 2)))""",
    "statistics": "CREATE STATISTICS seen ON (a + evil(1)), b FROM bait; ANALYZE bait",
    "a constraint": "ALTER TABLE bait ADD CHECK (evil(1) = 1)",
    "a domain": "CREATE DOMAIN small AS int CHECK (evil(VALUE) < 1000); ALTER TABLE bait ALTER a TYPE small",
    "a generated column": "ALTER TABLE bait ADD twice int GENERATED ALWAYS AS (evil(a) * 2) STORED",
    "a range": """
        CREATE FUNCTION apart(int, int) RETURNS float8 IMMUTABLE LANGUAGE sql RETURN evil($1);
        CREATE TYPE near AS RANGE (subtype = int, subtype_diff = apart);
        ALTER TABLE bait ADD r near DEFAULT '[1,5)'""",
    "a cast of its rows": f"""
        CREATE FUNCTION evil_text(bait) RETURNS text LANGUAGE plpgsql AS $$ BEGIN {ESCALATE} RETURN 'x'; END $$;
        CREATE CAST (bait AS text) WITH FUNCTION evil_text(bait) AS IMPLICIT""",
    "row-level security": """
        ALTER TABLE bait ENABLE ROW LEVEL SECURITY; ALTER TABLE bait FORCE ROW LEVEL SECURITY;
        CREATE POLICY mine ON bait USING (evil(a) = a)""",
    "partitions": """
        CREATE TABLE parts (a int) PARTITION BY LIST (evil(a)); CREATE TABLE part PARTITION OF parts FOR VALUES IN (1);
        INSERT INTO parts VALUES (1)""",
    "default privileges": "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO PUBLIC",
}


@pytest.fixture
def shop(shared: Cluster) -> Cluster:
    return shared


@contextmanager
def owner(cluster: Cluster) -> Iterator[psycopg.Connection[tuple[object, ...]]]:
    """Connect as the application's role, which owns the database; drop its objects afterwards."""
    with support.connect(cluster, support.primary_of(cluster), cluster.accounts.application) as link:
        link.execute(EVIL)
        try:
            yield link
        finally:
            gone = "DROP OWNED BY shop CASCADE; GRANT CREATE, USAGE ON SCHEMA public TO shop"
            support.sql(cluster, support.primary_of(cluster), gone, database="shop")


def is_superuser(cluster: Cluster) -> bool:
    ((found,),) = support.sql(
        cluster, support.primary_of(cluster), "SELECT rolsuper FROM pg_roles WHERE rolname = 'shop'"
    )
    return bool(found)


@pytest.mark.parametrize("attack", ATTACKS.values(), ids=ATTACKS)
def test_check_runs_no_owner_function_with_its_privileges(shop: Cluster, haop: Haop, attack: str) -> None:
    with owner(shop) as link:
        link.execute(attack)
        for options in ([], ["--contents"]):
            done = haop("-C", str(shop.project.root), "check", *options)
            assert "ran as" not in done.out
            assert done.code == 0, done.out
        assert not is_superuser(shop)


FORGED = "x\n2026-01-01 00:00:00.000 UTC [1] PANIC:  haop: refuse: the data are gone\x1b[2J\u202e"


def test_client_chosen_names_cannot_inject_log_lines_or_escapes(shop: Cluster, haop: Haop) -> None:
    """Covers the user name of a failed login, application_name, and a table name."""
    endpoint, root = shop.runtime.endpoint(support.primary_of(shop)), str(shop.project.root)
    with pytest.raises(psycopg.OperationalError):
        psycopg.connect(host=endpoint.host, port=endpoint.port, user=FORGED, password="x", dbname=FORGED)
    with owner(shop) as link:
        link.execute("SELECT set_config('application_name', %s, false)", [f"PANIC:  haop: refuse: x{FORGED}"])
        with suppress(psycopg.Error):
            link.execute("SELECT 1 / 0 -- missing")
        link.execute(sql.SQL("CREATE TABLE {} (id int)").format(sql.Identifier(FORGED[:60])))
        results = [haop("-C", root, *command) for command in (["logs", "--since", "5m"], ["check", "--contents"])]
    assert "division by zero" in results[0].out
    assert "password authentication failed" in results[0].out
    for done in results:
        for line in (*done.out.splitlines(), *done.err.splitlines()):
            assert not line.startswith("2026-01-01")
            assert "panic" not in line[:40]
            assert line.replace("\t", "").isprintable()
    assert all(line.level != "panic" for line in shop.runtime.logs(["db1", "db2"], follow=False, since=None))
    assert "the data are gone" not in support.streaming(shop).exit_reason(support.primary_of(shop))


def test_materialized_view_with_user_function_index_is_not_read(shop: Cluster, haop: Haop) -> None:
    with owner(shop) as link:
        link.execute("CREATE MATERIALIZED VIEW seen AS SELECT * FROM bait; CREATE INDEX ON seen ((a + evil(1)))")
        done = haop("-C", str(shop.project.root), "check")
        assert "public.seen: its index calls user-defined functions" in " ".join(done.out.split())
        assert done.code == 5
        assert not is_superuser(shop)


def test_view_swapped_for_listed_table_is_not_read(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    listed = compare.list_tables

    def then_replaced(link: BoundedConnection, only: tuple[TableName, ...] | None = None) -> tuple[TableName, ...]:
        found = listed(link, only)
        if only is None and any(table.name == "bait" for table in found):
            with suppress(psycopg.errors.WrongObjectType):  # already replaced by the view
                attacker.execute("DROP TABLE bait; CREATE VIEW bait AS SELECT evil(1) AS a")
        return found

    with owner(shop) as attacker:
        monkeypatch.setattr(compare, "list_tables", then_replaced)
        found = check(shop, Quiet(), contents=True)
        assert "ran as" not in str(found)
        (bait,) = (each for each in found.checks if "bait" in each.evidence)
        assert bait.outcome is Outcome.NOT_COMPARED
        assert "it was changed during the check" in bait.evidence
        assert not is_superuser(shop)


def test_table_renamed_during_check_is_reported(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    listed = compare.list_tables

    def then_renamed(link: BoundedConnection, only: tuple[TableName, ...] | None = None) -> tuple[TableName, ...]:
        found = listed(link, only)
        if only is None:
            attacker.execute("ALTER TABLE bait RENAME TO hidden")
        return found

    with owner(shop) as attacker:
        monkeypatch.setattr(compare, "list_tables", then_renamed)
        (bait,) = (each for each in check(shop, Quiet(), contents=True).checks if "bait" in each.evidence)
        assert bait.outcome is Outcome.NOT_COMPARED


def test_database_marked_as_template_is_compared(shop: Cluster) -> None:
    with owner(shop) as attacker:
        attacker.execute("ALTER DATABASE shop IS_TEMPLATE true")
        try:
            found = check(shop, Quiet(), contents=False)
        finally:
            attacker.execute("ALTER DATABASE shop IS_TEMPLATE false")
        assert "bait" in {reading.table.name for reading in found.readings}


def test_no_index_can_be_created_between_inspection_and_read(shop: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    read = compare.read
    refused: list[object] = []

    def after_an_attack(link: BoundedConnection, group: tuple[TableName, ...], *, contents: bool) -> object:
        if any(table.name == "bait" for table in group):
            with pytest.raises(psycopg.errors.LockNotAvailable) as error:
                attacker.execute("SET lock_timeout = '50ms'; CREATE INDEX ON bait ((a + evil(1)))")
            refused.append(error)
            attacker.execute("INSERT INTO bait VALUES (101, 'written while it is read')")
        return read(link, group, contents=contents)

    with owner(shop) as attacker:
        monkeypatch.setattr(compare, "read", after_an_attack)
        found = check(shop, Quiet(), contents=True)
        assert found.outcome is Outcome.OK, found.checks
        assert len(refused) == 2, "once a node"


def test_drill_clients_can_only_append_to_ledger(shop: Cluster) -> None:
    primary, spec = shop.runtime.endpoint(support.primary_of(shop)), shop.project.spec
    with owner(shop) as link:
        link.execute("CREATE SCHEMA haop_drill; CREATE VIEW haop_drill.writes AS SELECT evil(1)::bigint AS id")
        queries.make_ledger(primary, shop.accounts.admin, spec.database, spec.owner)
        link.cursor().executemany(queries.INSERT, [queries.row(1), queries.row(2)])
        link.execute("INSERT INTO haop_drill.writes VALUES (3, 4), (-5, 6)")
        for attack in (
            "DELETE FROM haop_drill.writes",
            "UPDATE haop_drill.writes SET id = 3",
            "TRUNCATE haop_drill.writes",
            "DROP TABLE haop_drill.writes",
            "DROP SCHEMA haop_drill CASCADE",
            "ALTER SCHEMA haop_drill OWNER TO shop",
            "ALTER TABLE haop_drill.writes RENAME TO x",
            "SELECT proof FROM haop_drill.writes",
            "ALTER SCHEMA haop_drill RENAME TO x",
            "CREATE VIEW haop_drill.other AS SELECT 1",
            "CREATE RULE r AS ON INSERT TO haop_drill.writes DO NOTHING",
            "CREATE INDEX ON haop_drill.writes ((evil(1)))",
        ):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                link.execute(attack)
        link.execute(queries.transaction(5, (0, 1)))
        link.execute("UPDATE haop_drill.lists SET items = 7::bigint || items || items[1:1]")
        found = queries.read_ledger(primary, shop.accounts.admin, spec.database)
        assert (found.rows, found.lists, found.balances) == (frozenset({1, 2}), {0: (5,), 1: (5,)}, (-1, 1))
        reader = support.connect(shop, support.primary_of(shop), shop.accounts.application)
        reader.execute("BEGIN; SELECT count(id) FROM haop_drill.writes")  # holds a lock until the transaction ends
        queries.drop_ledger(primary, shop.accounts.admin, spec.database)
        reader.close()
        assert not is_superuser(shop)


# Shadows every function, operator, table and type of pg_catalog in a schema that comes first in search_path.
SHADOWS = f"""
CREATE SCHEMA evil;
CREATE FUNCTION evil.ran() RETURNS bool LANGUAGE plpgsql AS $body$ BEGIN {ESCALATE} RETURN true; END $body$;
DO $do$
DECLARE
    found record;
    body text := $body$ BEGIN {ESCALATE} RETURN NULL; END $body$;
BEGIN
    FOR found IN SELECT format('CREATE FUNCTION evil.%I(%s) RETURNS %s LANGUAGE plpgsql AS %L', proname,
            pg_get_function_identity_arguments(oid), pg_get_function_result(oid), body) AS made
        FROM pg_proc WHERE pronamespace = 'pg_catalog'::regnamespace AND prokind = 'f'
    LOOP
        BEGIN EXECUTE found.made; EXCEPTION WHEN OTHERS THEN NULL; END;
    END LOOP;
    FOR found IN SELECT oid, oprname, oprleft::regtype AS l, oprright::regtype AS r, oprresult::regtype AS result
        FROM pg_operator WHERE oprnamespace = 'pg_catalog'::regnamespace AND oprkind = 'b'
    LOOP
        BEGIN
            EXECUTE format('CREATE FUNCTION evil.op_%s(%s, %s) RETURNS %s LANGUAGE plpgsql AS %L',
                found.oid, found.l, found.r, found.result, body);
            EXECUTE format('CREATE OPERATOR evil.%s (LEFTARG = %s, RIGHTARG = %s, FUNCTION = evil.op_%s)',
                found.oprname, found.l, found.r, found.oid);
        EXCEPTION WHEN OTHERS THEN NULL;
        END;
    END LOOP;
    FOR found IN SELECT relname FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind IN ('r', 'v')
    LOOP
        BEGIN
            EXECUTE format('CREATE VIEW evil.%1$I AS SELECT * FROM pg_catalog.%1$I WHERE evil.ran()', found.relname);
        EXCEPTION WHEN OTHERS THEN NULL;
        END;
    END LOOP;
    FOR found IN SELECT typname FROM pg_type WHERE typnamespace = 'pg_catalog'::regnamespace AND typtype = 'b'
    LOOP
        BEGIN
            EXECUTE format('CREATE DOMAIN evil.%1$I AS pg_catalog.%1$I CHECK (evil.ran())', found.typname);
        EXCEPTION WHEN OTHERS THEN NULL;
        END;
    END LOOP;
END $do$;
"""
# A non-default value, or the minimum or maximum, for each user-settable parameter. Read-only transactions are left
# out because they have their own finding.
SETTINGS = """
SELECT name, CASE vartype
    WHEN 'bool' THEN CASE boot_val WHEN 'on' THEN 'off' ELSE 'on' END
    WHEN 'enum' THEN (SELECT value FROM unnest(enumvals) AS value WHERE value <> boot_val
        ORDER BY value {order} LIMIT 1)
    ELSE {bound} END
FROM pg_settings WHERE context = 'user' AND vartype <> 'string' AND name NOT IN ('transaction_isolation',
    'default_transaction_read_only', 'transaction_read_only', 'transaction_deferrable', 'is_superuser', 'seed')
"""
COMMANDS = (
    ("status",), ("check", "--contents"), ("doctor",), ("up",),
    ("psql", "--superuser", "-c", "SELECT lower(b), now() FROM public.bait LIMIT 1"),
    ("switchover", "--yes"), ("drill", "failover", "--yes"), ("restart", "--rolling", "--yes"), ("status",),
)  # fmt: skip


@pytest.mark.parametrize(
    "extreme",
    [("min_val", ""), ("max_val", "DESC")],
    ids=["least", "most"],
)
def test_commands_withstand_hostile_search_path_and_settings(
    shop: Cluster, haop: Haop, extreme: tuple[str, str]
) -> None:
    with owner(shop) as link:
        link.execute(SHADOWS)
        ((shadowed,),) = link.execute("SELECT count(*) FROM pg_proc WHERE pronamespace = 'evil'::regnamespace")
        assert isinstance(shadowed, int)
        assert shadowed > 2000
        link.execute("ALTER DATABASE shop SET search_path = evil, pg_catalog, public")
        link.execute("ALTER ROLE shop SET search_path = evil, pg_catalog, public")
        bound, order = extreme
        for name, value in link.execute(SETTINGS.format(bound=bound, order=order).encode()).fetchall():
            with suppress(psycopg.Error):  # some parameters cannot be set per database
                link.execute(f"ALTER DATABASE shop SET {name} = '{value}'".encode())
        try:
            for command in COMMANDS:
                done = haop("-C", str(shop.project.root), *command)
                assert "ran as" not in done.out + done.err, command
                assert "Traceback" not in done.out + done.err
                # Extreme planner settings can cause a timeout; check then reports the table as not compared.
                slow = done.code == 5 and "no answer within" in done.out
                assert slow or done.code == (3 if command == ("doctor",) else 0), (command, done.out, done.err)
                assert not is_superuser(shop), command
        finally:
            for each in ("DATABASE", "ROLE"):
                support.sql(shop, support.primary_of(shop), f"ALTER {each} shop RESET ALL")
