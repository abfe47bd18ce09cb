"""The script that replaces the bootstrap superuser, in a plain container of each version."""

import pytest

from haop.diagnostics.doctor.checks.trust import ORDINARY_ROLE
from tests.core.compose.application import Stack

OBJECTS = """
    CREATE ROLE admin SUPERUSER LOGIN; CREATE ROLE clerk; CREATE EXTENSION pg_trgm;
    CREATE SCHEMA "My Sales"; ALTER ROLE CURRENT_USER SET search_path = "My Sales", public;
    SET search_path = "My Sales";
    ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO clerk;
    ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;
    CREATE ROLE visitor; CREATE ROLE worker IN ROLE CURRENT_USER;
    CREATE FUNCTION logins() RETURNS bool SECURITY DEFINER RETURN EXISTS (TABLE pg_shadow);
    GRANT EXECUTE ON FUNCTION logins TO clerk;
    CREATE TYPE mood AS ENUM ('a'); CREATE TYPE pair AS (a int); CREATE TYPE span AS RANGE (subtype = int);
    CREATE DOMAIN code AS text; CREATE SEQUENCE counter; CREATE COLLATION plain FROM "C";
    CREATE TABLE item (id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY);
    CREATE STATISTICS s ON id, n FROM item;
    CREATE TABLE log (id int) PARTITION BY LIST (id); CREATE TABLE log1 PARTITION OF log DEFAULT;
    CREATE VIEW v AS TABLE item; CREATE MATERIALIZED VIEW m AS TABLE item;
    CREATE FUNCTION f(mood) RETURNS int RETURN 1; CREATE PROCEDURE p() LANGUAGE sql AS '';
    CREATE AGGREGATE total(int) (sfunc = int4pl, stype = int); CREATE TEXT SEARCH CONFIGURATION words (COPY = simple);
    CREATE TABLE theirs (); ALTER TABLE theirs OWNER TO clerk; SELECT lo_create(7)
"""
USE = """
    INSERT INTO item DEFAULT VALUES; INSERT INTO theirs DEFAULT VALUES; REFRESH MATERIALIZED VIEW m;
    ALTER TYPE mood ADD VALUE 'b'; CREATE TABLE later (); CREATE TABLE public.later (); CREATE EXTENSION citext;
    CREATE FUNCTION private() RETURNS int RETURN 1; SET ROLE visitor; RESET ROLE;
    SELECT lo_unlink(7), nextval('counter'), similarity('a', 'a'), has_table_privilege('clerk', 'later', 'SELECT'),
        current_setting('is_superuser'), has_function_privilege('visitor', 'private()', 'EXECUTE'), logins(),
        has_table_privilege('worker', 'item', 'INSERT')
"""
NOT_OWNED = """
    SELECT relname FROM pg_class WHERE relowner = 10 AND relnamespace = '"My Sales"'::regnamespace
    UNION ALL SELECT proname FROM pg_proc WHERE proowner = 10 AND proname IN ('f', 'p', 'total')
    UNION ALL SELECT typname FROM pg_type WHERE typowner = 10 AND typname IN ('pair', 'span', 'code')
"""


@pytest.mark.parametrize(("major", "old", "new"), [(15, "Shop", "Shop"), (17, "postgres", "app"), (18, "user", "user")])
def test_ordinary_role_has_the_password_and_the_objects(folder, major, old, new):
    stack = Stack(folder, major, f"POSTGRES_USER: {old}, POSTGRES_PASSWORD: first", f"PGUSER: {old}, PGPASSWORD: first")
    psql = ("psql", "-XAtq", "-d", old, "-U")
    with stack.running():
        stack.sql(OBJECTS)
        stack.compose("cp", str(ORDINARY_ROLE), "db:/script.sql")
        script = ("exec", "-T", "db", *psql, "admin", "-f", "/script.sql", "-v")
        assert "there is another role clerk" in stack.attempt(*script, "role=clerk").stderr
        stack.sql("CREATE DATABASE wiki OWNER clerk")
        stack.compose("exec", "-T", "app", *psql, old, "-d", "wiki", "-c", "CREATE TABLE page AS SELECT 1")
        stack.compose(*script, f"role={new}", "-v", "more=on", "-d", "wiki")
        stack.sql("CREATE TABLE audit (); ALTER TABLE audit OWNER TO admin")
        assert 'could not use "My Sales".audit' in stack.attempt(*script, f"role={new}").stderr
        assert stack.sql("DROP TABLE audit; SHOW is_superuser") == "on"
        for _ in range(2):
            stack.compose(*script, f"role={new}")
        assert stack.compose("exec", "-T", "app", *psql, new, "-c", USE, "-c", NOT_OWNED) == "1|1|1|t|off|f|t|t"
        owner = "SELECT datdba::regrole FROM pg_database WHERE datname = 'wiki'"
        assert (
            stack.compose("exec", "-T", "app", *psql, new, "-d", "wiki", "-c", "TABLE page", "-c", owner) == "1\nclerk"
        )
        if old == new:
            assert "authentication failed" in stack.attempt("exec", "-T", "app", *psql, f"{old}_bootstrap").stderr
