"""The application gets the same answers after an upgrade, or the plan names what differs."""

import json
from contextlib import closing

import pytest

from haop.model.versions import VERSIONS
from haop.upgrade import major, records, rehearsal, stored_results
from haop.upgrade.conversion import Target
from tests import support
from tests.upgrade.support import current, haop, old_cluster, programs, sql, to, upgrade

PEOPLE = """CREATE EXTENSION pg_trgm; CREATE EXTENSION unaccent;
    CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT public.unaccent($1)';
    CREATE TABLE people AS SELECT name FROM unnest('{Ángela added,Жанна,1º}'::text[]) AS name, generate_series(1, 50);
    CREATE INDEX words ON people USING gin (to_tsvector('simple', name));
    CREATE INDEX stems ON people USING gist (to_tsvector('english', name));
    CREATE INDEX trigrams ON people USING gin (name gin_trgm_ops);
    CREATE INDEX unaccented ON people (plain(name));
    CREATE INDEX lowered ON people (lower(name));
    CREATE INDEX names ON people (name);
    ALTER TABLE people ADD stored tsvector GENERATED ALWAYS AS (to_tsvector('simple', name)) STORED,
        ADD filled tsvector;
    UPDATE people SET filled = stored; ALTER TABLE people OWNER TO shop;
    CREATE MATERIALIZED VIEW copied AS SELECT name, stored FROM people;
    CREATE TABLE rare AS SELECT 'ɤ' AS line; CREATE INDEX raised ON rare (upper(line))"""
LETTERS = """SELECT c, lower(c), upper(c), c ~ '[[:alpha:]]', c ~ '[[:lower:]]', c ~ '[[:upper:]]'
    FROM generate_series(128, 55295) AS n, chr(n) AS c WHERE unicode_assigned(c)"""
SEARCHES = [
    "to_tsvector('simple', name) @@ plainto_tsquery('simple', 'Ángela')",
    "to_tsvector('english', name) @@ plainto_tsquery('english', 'added')",
    "name ILIKE '%анна%'",
    "plain(name) = plain('1º')",
]


@pytest.fixture(scope="module")
def shared(runtime):
    """The application's database has the locale that haop 0.2.0 chose."""
    with old_cluster(runtime, 17, parameters={"timezone": "Asia/Tokyo", "shop.currency": "yen"}) as cluster:
        sql(cluster, "DROP DATABASE shop", "postgres")
        sql(cluster, "CREATE DATABASE shop OWNER shop TEMPLATE template0 LC_CTYPE 'C'", "postgres")
        sql(cluster, PEOPLE)
        yield cluster


@pytest.fixture
def shop(shared):
    yield shared
    if records.read(shared.project):
        upgrade(shared, "--back")
        upgrade(shared, "--finish")


def found(cluster, conditions=SEARCHES):
    now = current(cluster)
    with closing(support.connect(now, support.primary_of(now), now.accounts.application)) as session:
        session.execute("SET enable_seqscan = off")
        return [
            session.execute(f"SELECT count(*) FROM people WHERE {each}".encode()).fetchone()[0] for each in conditions
        ]


def stale(cluster):
    checks = json.loads(haop(cluster, "doctor", "--json", code=3).stdout)["checks"]
    return json.dumps([each for each in checks if each["code"] == "search-stale" and each["outcome"] != "passed"])


def test_indexes_generated_columns_and_views_are_rebuilt_and_other_columns_are_named(shop, runtime):
    sql(shop, "GRANT SELECT ON people TO shop")
    assert (found(shop), stale(shop)) == ([50] * 4, "[]")
    letters = {*sql(shop, LETTERS, "postgres")}
    done = upgrade(shop, *to(runtime, 19))
    rebuilt = {each["name"].removeprefix("public.") for each in done["plan"]["indexes"]}
    assert rebuilt == {"words", "stems", "trigrams", "unaccented", "raised"}
    assert found(shop) == [50] * 4
    warnings = " ".join(done["warnings"])
    assert "the column public.people.filled" in warnings
    assert "people.stored" not in warnings
    for relation in ("people", "copied"):
        search = f"SELECT count(*) FROM public.{relation} WHERE stored @@ plainto_tsquery('simple', 'Ángela')"
        assert sql(shop, search) == [(50,)]
    reported = stale(shop)
    assert ("people.stored" in reported, "people.filled" in reported, "the index" in reported) == (False, True, False)

    # The table of versions lists every letter that the new version treats differently.
    listed = "".join(change.characters for each in VERSIONS.values() for change in each.changes)
    changed = "".join(row[0] for row in letters - {*sql(shop, LETTERS, "postgres")})
    assert changed
    assert sql(shop, f"SELECT regexp_replace('{changed}', '[{listed}]', '', 'g')") == [("",)]


def test_doctor_finds_the_indexes_that_an_earlier_upgrade_has_left(shop, runtime, monkeypatch):
    sql(shop, "GRANT SELECT ON people TO shop")
    monkeypatch.setattr(stored_results, "dependents", lambda *_, **__: [])
    plan = rehearsal.rehearse(current(shop), Target(programs(runtime, 19)), support.Quiet())
    major.upgrade(plan.conversion, support.Quiet(), update_extensions=True)
    assert found(shop)[:2] == [0, 0]
    reported = stale(shop)
    assert all(f"REINDEX INDEX public.{name}" in reported for name in ("words", "stems", "trigrams")), reported
    sql(shop, "REINDEX TABLE people; UPDATE people SET name = name; UPDATE people SET filled = stored")
    sql(shop, "REFRESH MATERIALIZED VIEW copied")
    assert stale(shop) == "[]"


def test_dump_computes_with_the_settings_of_the_cluster_and_names_what_differs(shop, runtime):
    sql(
        shop,
        """CREATE MATERIALIZED VIEW days AS
            SELECT '2026-01-31 20:00+00'::timestamptz::date::text || current_setting('shop.currency') AS day;
        CREATE MATERIALIZED VIEW chance AS SELECT random();
        ALTER DATABASE shop SET default_transaction_read_only = on; ALTER ROLE postgres SET statement_timeout = 1""",
    )
    try:
        done = upgrade(shop, *to(runtime, 19), "--by-dump")
    finally:
        with current(shop).connected(support.primary_of(current(shop))) as session:
            session.execute("ALTER DATABASE shop RESET ALL; ALTER ROLE postgres RESET ALL")
    assert sql(shop, "TABLE days") == [("2026-02-01yen",)]
    assert "the materialised view public.days of the database shop" in done["plan"]["computed"]
    assert sorted(each.partition(" values in ")[2] for each in done["warnings"] if "other values" in each) == [
        "the materialised view public.chance of the database shop",
        "the materialised view public.copied of the database shop",
        "the table public.people of the database shop",
    ]
    upgrade(shop, "--back")
    assert haop(shop, "upgrade", *to(runtime, 19), "--check").stdout.startswith("the rehearsal passed")
    with current(shop).connected(support.primary_of(current(shop))) as session:
        session.execute("ALTER DATABASE shop RESET ALL; ALTER ROLE postgres RESET ALL")
    sql(shop, "DROP MATERIALIZED VIEW days, chance")


def test_dump_into_the_same_version_gives_a_locale_that_knows_unicode_and_has_a_way_back(shop):
    question = "SELECT to_tsvector('simple', '¿Vienes?')::text, (SELECT count(*) FROM people)"
    assert sql(shop, question) == [("'¿vienes':1", 150)]
    upgrade(shop, "--by-dump", "--ctype", "C.UTF-8")
    assert sql(shop, question) == [("'vienes':1", 150)]
    assert "haop upgrade --finish" in haop(shop, "upgrade", "--by-dump", "--yes", code=2).stderr
    sql(shop, "DELETE FROM people")
    upgrade(shop, "--back")
    assert sql(shop, question) == [("'¿vienes':1", 150)]
    upgrade(shop, "--finish")
    assert not [*(shop.project.dot_haop / "local").glob("*/postgres-17*")]
