"""`haop check` finds differences, lists the tables that it could not compare, and has no false alarms under load."""

import itertools
import json
import os
import re
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from psycopg import sql

from haop.clients.postgres.binaries import installation
from haop.clients.postgres.connection import connected, query
from haop.core.cluster import Cluster
from haop.core.operations.up import up
from haop.core.project import load
from haop.diagnostics.check import compare
from haop.diagnostics.check.results import Outcome
from haop.diagnostics.check.run import check
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop, require
from tests.support import Quiet

ODD_TABLES = """
CREATE SCHEMA "We ird.""x";
CREATE TABLE "We ird.""x"."t.""1" (t int, "a b" text, "T" jsonb);
INSERT INTO "We ird.""x"."t.""1" SELECT g, 'ü' || g, jsonb_build_object('a', g) FROM generate_series(1, 100) AS g;
CREATE TABLE no_columns ();
INSERT INTO no_columns DEFAULT VALUES;
CREATE TABLE dropped (a int, b text, c int);
ALTER TABLE dropped DROP COLUMN b;
INSERT INTO dropped VALUES (1, 2);
CREATE TABLE kinds (
    a int, twice int GENERATED ALWAYS AS (a * 2) STORED, x xml, j json, f float8, r real,
    at timestamptz DEFAULT now(), raw bytea, span interval, price money, class regclass, list int[], nothing text
);
INSERT INTO kinds (a, j, f, r, raw, span, price, class, list)
SELECT g, '{"a": 1}', random(), random(), decode(md5(g::text), 'hex'), make_interval(hours => g), 12.5, 'kinds',
    ARRAY[g, NULL] FROM generate_series(1, 100) AS g;
CREATE TABLE parts (k int, v text) PARTITION BY RANGE (k);
CREATE TABLE low PARTITION OF parts FOR VALUES FROM (0) TO (100);
CREATE TABLE "Rest" PARTITION OF parts DEFAULT;
INSERT INTO parts SELECT g, repeat(md5(g::text), 200) FROM generate_series(1, 200) AS g;
CREATE TABLE parent (a int);
CREATE TABLE child (b int) INHERITS (parent);
INSERT INTO child VALUES (1, 2);
CREATE MATERIALIZED VIEW seen AS SELECT * FROM parts;
CREATE MATERIALIZED VIEW unseen AS SELECT 1 AS one WITH NO DATA;
CREATE UNLOGGED TABLE quick (a int);
INSERT INTO quick VALUES (1);
"""
# Unusual identifiers; the second has the maximum length.
ODD_NAMES = (r"""o'%s {} $1 \' "; --""", "Größe\n\t" + "ü" * 27, "a.b", "select", "UPPER")
XML = "UPDATE kinds SET x = '<a>ü</a>'"


@pytest.fixture
def shop(shared: Cluster) -> Cluster:
    return shared


def run_check(haop: Haop, cluster: Cluster, *options: str) -> tuple[int, Any]:
    """Return the exit code and the JSON document."""
    done = haop("-C", str(cluster.project.root), "check", "--json", *options)
    return done.code, json.loads(done.out)


def rows(document: Any, outcome: Outcome) -> list[tuple[str, str, str]]:
    return [(c["check"], c["node"], c["evidence"]) for c in document["checks"] if c["outcome"] == outcome]


@contextmanager
def odd_tables(cluster: Cluster) -> Iterator[dict[str, int]]:
    """Create tables of every kind in the application's database; yield the row count of each, without its children."""
    primary = support.primary_of(cluster)
    support.sql(cluster, primary, ODD_TABLES, database="shop")
    if cluster.runtime.tls:  # the build that has no TLS has no XML either
        support.sql(cluster, primary, XML, database="shop")
    yield {
        't."1': 100,
        "no_columns": 1,
        "dropped": 1,
        "kinds": 100,
        "low": 99,
        "Rest": 101,
        "parent": 0,
        "child": 1,
        "seen": 200,
    }
    gone = (
        'DROP TABLE no_columns, dropped, kinds, parts, parent, child, quick CASCADE; DROP SCHEMA "We ird.""x" CASCADE;'
    )
    support.sql(cluster, primary, f"DROP MATERIALIZED VIEW unseen; {gone}", database="shop")


def test_every_table_of_every_database_is_compared(shop: Cluster, haop: Haop) -> None:
    with odd_tables(shop) as expected:
        code, document = run_check(haop, shop, "--contents")
    assert code == 0, document
    assert document["schema"] == "haop.check/1"
    assert document["outcome"] == "ok"
    primary, standby = document["primary"], support.standby_of(shop)
    counts = {table["table"]: table["nodes"][primary]["rows"] for table in document["tables"]}
    assert counts == {**expected, "quick": None}
    for table in document["tables"]:
        assert table["nodes"][primary] == table["nodes"][standby]
        assert table["table"] == "quick" or table["lsn"]
    assert [row for row in rows(document, Outcome.SKIPPED) if row[0] == "contents"] == [
        ("contents", standby, "postgres: no tables"),
        ("contents", standby, "shop: public.quick: unlogged: its rows are not replicated"),
    ]
    (replay,) = [row for row in document["checks"] if row["check"] == "replay"]
    assert 0 < replay["seconds"] < 15
    kinds = {row["check"] for row in document["checks"]}
    assert kinds == {"replay", "read-only", "replication-role", "tls", "pg_hba", "contents"}
    (read_only,) = [row for row in rows(document, Outcome.OK) if row[0] == "read-only"]
    assert read_only[2] == "25006: cannot execute CREATE SCHEMA in a read-only transaction"
    tls = {row["outcome"] for row in document["checks"] if row["check"] == "tls"}
    assert tls == {"ok" if shop.runtime.tls else "skipped"}


def test_changed_byte_and_torn_page_on_standby_are_found(shop: Cluster, haop: Haop) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    for name in ("changed", "torn", "whole"):
        make = f"CREATE TABLE {name} AS SELECT g, 'needle-' || g AS v FROM generate_series(1, 100) AS g"
        support.sql(shop, primary, make, database="shop")
        # A read would set hint bits, which writes full-page images that replay would apply over the damage.
        support.sql(shop, primary, f"VACUUM (FREEZE) {name}", database="shop")
    files = [
        str(support.sql(shop, primary, f"SELECT pg_relation_filepath('{name}')", database="shop")[0][0])
        for name in ("changed", "torn")
    ]
    support.sql(shop, primary, "CHECKPOINT")
    assert run_check(haop, shop, "--contents")[0] == 0  # this also waits until the checkpoint is replayed
    support.sql(shop, standby, "CHECKPOINT")  # a restartpoint, so that recovery starts after it
    shop.runtime.stop(standby)

    code, document = run_check(haop, shop)
    assert code == 5
    assert {row[:2] for row in rows(document, Outcome.NOT_COMPARED)} == {
        (name, standby) for name in ("replay", "read-only", "tls", "pg_hba", "rows")
    }
    assert not rows(document, Outcome.DIFFERENT)

    flip = 'cd "$PGDATA"; at=$(grep -abo needle-77 {0} | cut -d: -f1); printf N | dd of={0} bs=1 seek=$at conv=notrunc'
    changed, torn = (flip.format(path) for path in files)
    rewrite = "pg_checksums --disable; pg_checksums --enable"
    support.run_shell_on_node(shop, standby, f"({changed}) 2>&1; ({rewrite}); ({torn}) 2>&1")
    up(shop, Quiet())
    code, document = run_check(haop, shop)
    assert code == 3
    ((kind, node, evidence),) = rows(document, Outcome.DIFFERENT)  # the row counts match; one page is unreadable
    assert (kind, node) == ("rows", standby)
    assert "shop: public.torn: cannot be read: invalid page in block 0" in evidence

    code, document = run_check(haop, shop, "--contents")
    assert code == 3
    (first, second) = rows(document, Outcome.DIFFERENT)
    assert first[:2] == second[:2] == ("contents", standby)
    assert f"shop: public.changed: 100 rows as on {primary}, but the contents differ (at 0/" in first[2]
    assert "shop: public.torn: cannot be read:" in second[2]
    assert any("1 table, 100 rows as on" in row[2] for row in rows(document, Outcome.OK))
    support.sql(shop, primary, "DROP TABLE changed, torn, whole", database="shop")
    assert run_check(haop, shop, "--contents")[0] == 0


PRIVILEGES = {
    "ALTER ROLE replicator CREATEDB": ("CREATEDB", "ALTER ROLE replicator NOCREATEDB"),
    "GRANT pg_monitor TO replicator": ("member of pg_monitor", "REVOKE pg_monitor FROM replicator"),
    "CREATE ROLE haop_roles IN ROLE pg_monitor ROLE replicator": ("member of haop_roles", "DROP ROLE haop_roles"),
    "GRANT SELECT (a), UPDATE ON mine TO replicator": (
        "SELECT on column a of table public.mine of shop; UPDATE on table public.mine of shop",
        "REVOKE ALL ON mine FROM replicator; REVOKE ALL (a) ON mine FROM replicator",
    ),
    "GRANT EXECUTE ON FUNCTION pg_read_file(text) TO replicator": (
        "EXECUTE on function pg_read_file(text) of shop", "REVOKE ALL ON FUNCTION pg_read_file(text) FROM replicator",
    ),
    "ALTER TABLE owned OWNER TO replicator": ("owns table public.owned of shop", "ALTER TABLE owned OWNER TO postgres"),
    "GRANT CONNECT ON DATABASE shop TO replicator": (
        "CONNECT on database shop", "REVOKE ALL ON DATABASE shop FROM replicator",
    ),
    "GRANT CONNECT ON DATABASE postgres TO PUBLIC": (
        "CONNECT on database postgres", "REVOKE CONNECT ON DATABASE postgres FROM PUBLIC",
    ),
    "GRANT SET ON PARAMETER work_mem TO replicator": (
        "SET on parameter work_mem", "REVOKE ALL ON PARAMETER work_mem FROM replicator",
    ),
    "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO replicator": (
        "SELECT on default privileges on new relations belonging to role postgres of shop",
        "ALTER DEFAULT PRIVILEGES REVOKE SELECT ON TABLES FROM replicator",
    ),
}  # fmt: skip


def test_small_tables_are_read_in_batches_and_compared_separately(shop: Cluster) -> None:
    primary = support.primary_of(shop)
    make = "; ".join(f"CREATE TABLE many.t{number:03} AS SELECT {number} AS a" for number in range(300))
    statement = f"CREATE SCHEMA many; {make}; CREATE MATERIALIZED VIEW many.t150_view AS SELECT 1 AS a"
    support.sql(shop, primary, statement, database="shop")
    login = replace(shop.accounts.admin, database="shop")
    with support.connect(shop, primary, login) as writer, writer.transaction():
        writer.execute("INSERT INTO many.t042 VALUES (1)")
        found = check(shop, Quiet(), contents=True, patience=1.0)
    (busy,) = (each for each in found.checks if each.outcome is Outcome.NOT_COMPARED)
    assert busy.evidence == "shop: many.t042: lock timeout: another session is using the table"
    many = [reading for reading in found.readings if reading.table.schema == "many"]
    assert len(many) == 301
    assert any("300 tables, 300 rows as on" in each.evidence for each in found.checks), found.checks
    assert len({reading.lsn for reading in many}) < 30, "one position for many tables"
    support.sql(shop, primary, "DROP SCHEMA many CASCADE", database="shop")


def test_small_tables_are_read_without_parallel_workers(shop: Cluster) -> None:
    primary = support.primary_of(shop)
    make = "; ".join(f"CREATE TABLE many.t{number} AS SELECT {number} AS a" for number in range(100))
    support.sql(shop, primary, f"CREATE SCHEMA many; {make}", database="shop")
    with connected(shop.runtime.endpoint(primary), replace(shop.accounts.admin, database="shop")) as link:
        link.execute(query("diagnostics/check/pinned"))
        statement = compare.checksum_sql(compare.list_tables(link), contents=False)
        plan = [line for (line,) in link.execute(sql.SQL("EXPLAIN ") + statement)]
    assert sum("Seq Scan" in line for line in plan) == 100
    assert not [line for line in plan if "Gather" in line]
    support.sql(shop, primary, "DROP SCHEMA many CASCADE", database="shop")


def test_unusual_table_names_are_compared(shop: Cluster, haop: Haop) -> None:
    primary = support.primary_of(shop)
    quoted = ['"{}"'.format(name.replace('"', '""')) for name in ODD_NAMES]
    first, second, *_ = quoted
    make = (
        f"CREATE TABLE {first}.{name} AS SELECT 1 AS a; CREATE MATERIALIZED VIEW {second}.{name} AS SELECT 1 AS a"
        for name in quoted
    )
    support.sql(shop, primary, f"CREATE SCHEMA {first}; CREATE SCHEMA {second}; {'; '.join(make)}", database="shop")
    code, document = run_check(haop, shop, "--contents")
    assert code == 0, document
    found = {(table["schema"], table["table"]): table["nodes"][primary]["rows"] for table in document["tables"]}
    assert found == {(schema, name): 1 for schema in ODD_NAMES[:2] for name in ODD_NAMES}
    support.sql(shop, primary, f"DROP SCHEMA {first} CASCADE; DROP SCHEMA {second} CASCADE", database="shop")


def test_excess_privileges_of_replication_role_are_reported(shop: Cluster, haop: Haop) -> None:
    primary, role = support.primary_of(shop), shop.secrets.replication_user
    support.sql(shop, primary, "CREATE TABLE mine (a int); CREATE TABLE owned (a int)", database="shop")
    for grant in PRIVILEGES:
        support.sql(shop, primary, grant.replace("replicator", role), database="shop")
    code, document = run_check(haop, shop)
    assert code == 3
    ((kind, node, evidence),) = rows(document, Outcome.DIFFERENT)
    assert (kind, node) == ("replication-role", primary)
    found = evidence.removeprefix(f"{role}: ").split("; ")
    assert sorted(found) == sorted(part for privileges, _ in PRIVILEGES.values() for part in privileges.split("; "))
    for _, revoke in PRIVILEGES.values():
        support.sql(shop, primary, revoke.replace("replicator", role), database="shop")
    support.sql(shop, primary, f"DROP TABLE mine, owned; CREATE ROLE haop_roles ADMIN {role}", database="shop")
    assert rows(run_check(haop, shop)[1], Outcome.DIFFERENT) == [(kind, node, f"{role}: member of haop_roles")]
    support.sql(shop, primary, "DROP ROLE haop_roles")
    code, document = run_check(haop, shop)
    assert code == 0, rows(document, Outcome.DIFFERENT)


def test_trust_in_pg_hba_is_reported(shop: Cluster, haop: Haop) -> None:
    rules = support.applied_file(shop, "pg_hba.conf")
    before = rules.read_text()
    try:
        with rules.open("a") as file:
            file.write("host all all 203.0.113.0/24 trust\n")
        code, document = run_check(haop, shop)
        assert code == 3
        found = rows(document, Outcome.DIFFERENT)
        assert [row[:2] for row in found] == [("pg_hba", "db1"), ("pg_hba", "db2")]
        assert all("host all all 203.0.113.0 255.255.255.0 trust" in row[2] for row in found)
    finally:
        rules.write_text(before)
    assert run_check(haop, shop)[0] == 0


@pytest.fixture
def permissive(folder: Path, runtime: str) -> Iterator[Cluster]:
    """A cluster that accepts connections without TLS, too."""
    made = support.make_project(folder / "shop", runtime=runtime)
    config = made.project.root / "haop.toml"
    config.write_text(config.read_text().replace("require_tls = true", "require_tls = false"))
    with support.running(Cluster.of(load(config.parent))) as cluster:
        yield cluster


@pytest.mark.runtimes("compose")  # the image has TLS, which a local build may lack
def test_replication_without_tls_is_reported(permissive: Cluster) -> None:
    shop = permissive
    standby = support.standby_of(shop)
    ((conninfo,),) = support.sql(shop, standby, "SHOW primary_conninfo")
    plain = f"{conninfo} sslmode=disable channel_binding=disable"
    for value in (plain, conninfo):
        support.sql(shop, standby, "ALTER SYSTEM SET primary_conninfo = '{}'".format(str(value).replace("'", "''")))
        support.sql(shop, standby, "SELECT pg_reload_conf()")
        wanted = Outcome.DIFFERENT if value == plain else Outcome.OK

        def seen(wanted: Outcome = wanted) -> bool:
            found = check(shop, Quiet(), contents=False).checks
            return [row.outcome for row in found if row.check == "tls" and row.node == standby] == [wanted]

        wait_until(seen, deadline=30, waiting_for=f"the stream to be {wanted}", pause=0.1)


def test_locked_table_and_paused_replay_are_reported(shop: Cluster, haop: Haop) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    support.sql(shop, primary, "CREATE TABLE busy (a int); CREATE TABLE idle (a int)", database="shop")
    with support.connect(shop, primary, replace(shop.accounts.admin, database="shop")) as held:
        held.execute("BEGIN; INSERT INTO busy VALUES (1)")
        done = haop("-C", str(shop.project.root), "check")
        assert done.code == 5
        assert "shop: public.busy: lock timeout: another session is using the table" in done.out
        assert "shop: 1 table, 0 rows as on" in done.out
        assert "some checks could not run (0 different, 1 not compared)" in done.out
    support.sql(shop, standby, "SELECT pg_wal_replay_pause()")
    try:
        found = check(shop, Quiet(), contents=False, patience=0.5)
        assert found.outcome is Outcome.DIFFERENT
        evidence = {row.check: row.evidence for row in found.checks if row.outcome not in {Outcome.OK, Outcome.SKIPPED}}
        assert re.search(r"it did not replay the token at \S+ within 0.5 s", evidence["replay"])
        assert "shop: public.busy, public.idle: it did not replay" in evidence["rows"]
        support.sql(shop, primary, "INSERT INTO busy VALUES (1)", database="shop")  # nothing is locked any more
    finally:
        support.sql(shop, standby, "SELECT pg_wal_replay_resume()")
    support.sql(shop, primary, "DROP TABLE busy, idle", database="shop")


def test_nothing_differs_on_a_busy_cluster(folder: Path, haop: Haop, runtime: str) -> None:
    major = require(15)
    with support.running(support.make_project(folder / "shop", runtime=runtime, postgres=major)) as cluster:
        primary = support.primary_of(cluster)
        with odd_tables(cluster), pgbench(cluster, major), rewriting(cluster, primary):
            for _ in range(2):
                before = transactions(cluster, primary)
                code, document = run_check(haop, cluster, "--contents")
                assert code == 0, [row for row in document["checks"] if row["outcome"] != "ok"]
                tables = {table["table"]: table for table in document["tables"]}
                assert tables["pgbench_accounts"]["nodes"]["db2"]["rows"] == 100_000
                assert tables["pgbench_history"]["nodes"]["db2"]["rows"] > 0
                assert transactions(cluster, primary) > before + 20  # it was busy


def test_check_fails_without_primary(folder: Path, haop: Haop) -> None:
    support.make_project(folder / "shop")
    done = haop("-C", "shop", "check", "--json")
    assert (done.code, json.loads(done.out)["primary"], json.loads(done.out)["checks"]) == (4, None, [])
    assert "error: no node accepts writes" in done.err


def transactions(cluster: Cluster, node: str) -> int:
    return int(str(support.sql(cluster, node, "SELECT count(*) FROM pgbench_history", database="shop")[0][0]))


@contextmanager
def pgbench(cluster: Cluster, major: int) -> Iterator[None]:
    """Four clients that read and write."""
    endpoint = cluster.runtime.endpoint(support.primary_of(cluster))
    environment = {**os.environ, "PGPASSWORD": cluster.secrets.postgres_password, "PGSSLMODE": "prefer"}
    program = str(installation(major).bindir / "pgbench")
    argv = (program, "-h", endpoint.host, "-p", str(endpoint.port), "-U", "postgres", "shop")
    subprocess.run((*argv, "-i", "-q"), env=environment, check=True, capture_output=True, timeout=60)
    running = subprocess.Popen(
        (*argv, "-c", "4", "-T", "600", "-n"), env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    )
    try:
        wait_until(lambda: transactions(cluster, support.primary_of(cluster)), deadline=30, waiting_for="pgbench")
        yield
        assert running.poll() is None, running.communicate()[1]
    finally:
        running.kill()
        running.communicate()


@contextmanager
def rewriting(cluster: Cluster, node: str) -> Iterator[None]:
    """Keep truncating and filling a table, and refreshing a materialized view with and without CONCURRENTLY."""
    make = """
        CREATE TABLE churn (a int);
        CREATE MATERIALIZED VIEW view AS SELECT a FROM churn;
        CREATE UNIQUE INDEX ON view (a);
    """
    steps = (
        "BEGIN; TRUNCATE churn; INSERT INTO churn SELECT generate_series(1, {}); COMMIT",
        "REFRESH MATERIALIZED VIEW view",
        "INSERT INTO churn VALUES ({} + 1)",
        "REFRESH MATERIALIZED VIEW CONCURRENTLY view",
    )
    support.sql(cluster, node, make, database="shop")
    over, turns = threading.Event(), itertools.count(1)

    def rewrite() -> int:
        for turn in turns:
            for step in steps:
                support.sql(cluster, node, step.format(turn), database="shop")
            if over.wait(0.05):
                break
        return turn

    with ThreadPoolExecutor(1) as pool:
        rewriter = pool.submit(rewrite)
        try:
            yield
        finally:
            over.set()
        assert rewriter.result() > 3
