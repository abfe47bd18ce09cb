"""Databases, startup parameters, settings and roles through the pooler, in an old and a new PgBouncer."""

import json
import socket
import ssl
import struct
import subprocess

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from haop.system.waiting import wait_until
from tests import support
from tests.addons.pooler.support import (
    answers,
    await_writes,
    clients,
    connect,
    pooled,
    pooler_dsn,
    reads_from_standby,
    switch_over,
    version,
)
from tests.conftest import require

OTHER = 'Other-db.2 "b"'
SSL_REQUEST, PROTOCOL = 80877103, 3 << 16
DUMP = rb"""
SET statement_timeout = 0;
SELECT pg_catalog.set_config('search_path', '', false);
SET default_tablespace = '';
CREATE TABLE public.moved (n integer);
COPY public.moved (n) FROM stdin;
7
\.
"""
DEFAULT_PATH = '"$user", public'
SERVERS = [("local", 15), ("compose", 18)]  # the local 18 has no TLS
pytestmark = pytest.mark.parametrize(("runtime", "major"), SERVERS, indirect=["runtime"], scope="module")


@pytest.fixture(scope="module")
def shop(runtime, major):
    """The machine has PgBouncer 1.18, the image 1.26. The database OTHER is created after `haop up`."""
    with pooled(runtime, postgres=require(major, runtime)) as cluster:
        administer(cluster, 'CREATE DATABASE "Other-db.2 ""b""" OWNER shop TEMPLATE template0')
        administer(cluster, "CREATE TABLE pooled (n int); GRANT ALL ON pooled TO PUBLIC", OTHER)
        administer(cluster, "GRANT CONNECT ON DATABASE postgres, shop TO PUBLIC")
        administer(cluster, "CREATE SCHEMA tenant AUTHORIZATION shop", "shop")
        yield cluster


def administer(cluster, statement, database="postgres"):
    return support.sql(cluster, support.primary_of(cluster), statement, database=database)


def address(cluster, **parameters):
    return make_conninfo(pooler_dsn(cluster), **parameters)


def value(link, statement):
    ((found,),) = link.execute(statement).fetchall()
    return found


@pytest.mark.parametrize("database", [OTHER, "postgres"])
def test_the_pooler_serves_every_database(shop, database):
    with connect(address(shop, dbname=database)) as link:
        assert value(link, "SELECT current_database()") == database
    with pytest.raises(psycopg.OperationalError, match="authentication failed"):
        connect(address(shop, dbname=database, password="wrong"))


def test_missing_database_is_named_in_error(shop):
    with pytest.raises(psycopg.OperationalError, match='database "missing" does not exist'):
        connect(address(shop, dbname="missing"))


@pytest.mark.parametrize("database", ["shop", OTHER])
def test_the_pooler_applies_role_changes(shop, database):
    first, second = (address(shop, dbname=database, user="New-role.1", password=each) for each in ("first", "second"))
    administer(shop, """CREATE ROLE "New-role.1" LOGIN PASSWORD 'first'""")
    try:
        wait_until(lambda: answers(first), deadline=30, waiting_for="the new role")
        administer(shop, """ALTER ROLE "New-role.1" PASSWORD 'second'""")
        wait_until(lambda: answers(second), deadline=30, waiting_for="the new password")
        assert not answers(first)
    finally:
        administer(shop, 'DROP ROLE "New-role.1"')
    wait_until(lambda: not answers(second), deadline=30, waiting_for="the refusal of the dropped role")


def test_switchover_pauses_writers_of_every_database_but_not_readers(shop):
    wait_until(lambda: reads_from_standby(shop), deadline=30, waiting_for="reads from the standby")
    old = support.primary_of(shop)
    with clients(address(shop, dbname=OTHER), 3) as writers, connect(pooler_dsn(shop, read=True)) as reader:
        reader.execute("BEGIN")
        switch_over(shop)
        await_writes(writers)
        reader.close()
    assert support.primary_of(shop) != old
    assert not [error for client in writers for error in client.errors]
    wait_until(lambda: reads_from_standby(shop), deadline=30, waiting_for="reads from the new standby")


@pytest.mark.parametrize(
    ("change", "setting", "default"),
    [
        ("SET search_path = tenant", "search_path", DEFAULT_PATH),
        ("SET statement_timeout = '1h'", "statement_timeout", "0"),
        ("SET default_transaction_read_only = on", "default_transaction_read_only", "off"),
        ("SET ROLE pg_database_owner", "role", "none"),
    ],
)
def test_set_does_not_leak_to_other_clients(shop, change, setting, default):
    with connect(pooler_dsn(shop)) as one, connect(pooler_dsn(shop)) as other:
        one.execute(change)
        assert {value(other, f"SHOW {setting}") for _ in range(10)} == {default}


def test_dump_settings_do_not_leak_to_other_clients(shop):
    psql = support.installation(require(15), None).bindir / "psql"
    with connect(pooler_dsn(shop)) as other:
        subprocess.run((psql, "-Xq1", "-v", "ON_ERROR_STOP=1", pooler_dsn(shop)), input=DUMP, check=True)
        assert {value(other, "SELECT n FROM moved") for _ in range(10)} == {7}


def test_statement_timeout_is_accepted_at_login(shop):
    """Sent as a separate startup parameter, as node-postgres does; libpq can send it only in `options`."""
    parameters = b"\0".join((b"user", b"shop", b"database", b"shop", b"statement_timeout", b"300000", b"", b""))
    tls = ssl.create_default_context(cafile=shop.accounts.admin.ca)
    with socket.create_connection(("127.0.0.1", shop.project.spec.sidecars["pooler"].port), timeout=30) as plain:
        plain.sendall(struct.pack("!ii", 8, SSL_REQUEST))
        assert plain.recv(1) == b"S"
        with tls.wrap_socket(plain, server_hostname="127.0.0.1") as link:
            link.sendall(struct.pack("!ii", len(parameters) + 8, PROTOCOL) + parameters)
            assert b"SCRAM-SHA-256" in link.recv(1000)


def test_options_are_accepted_from_1_20_on(shop):
    asked = address(shop, options="-c statement_timeout=300000 -c TimeZone=Asia/Tokyo")
    if version(shop) < (1, 20):
        with pytest.raises(psycopg.OperationalError, match="unsupported startup parameter: options"):
            connect(asked)
        return
    with connect(asked) as link:
        assert {value(link, "SHOW TimeZone") for _ in range(3)} == {"Asia/Tokyo"}


def test_startup_search_path_is_kept_or_refused(shop):
    asked = address(shop, options="-c search_path=tenant")
    if version(shop) < (1, 26):
        with pytest.raises(psycopg.OperationalError, match="unsupported startup parameter"):
            connect(asked)
        return
    with connect(asked) as tenant, connect(pooler_dsn(shop)) as other:
        paths = [value(link, "SHOW search_path") for link in (tenant, tenant, other) * 10]
    assert paths == ["tenant", "tenant", DEFAULT_PATH] * 10


def test_superuser_owner_is_not_reported_as_outage(shop, haop):
    administer(shop, "ALTER ROLE shop SUPERUSER")
    try:
        wait_until(lambda: not answers(pooler_dsn(shop)), deadline=30, waiting_for="the refusal")
        done = haop("-C", str(shop.project.root), "status", "--json")
    finally:
        administer(shop, "ALTER ROLE shop NOSUPERUSER")
        wait_until(lambda: answers(pooler_dsn(shop)), deadline=30, waiting_for="the owner to be accepted again")
    found = [each for each in json.loads(done.out)["findings"] if each["code"].startswith("pooler")]
    assert [(each["code"], each["severity"]) for each in found] == [("pooler-superuser", "info")]
    assert done.code == 0


def test_pooler_rejects_superuser_and_hides_credentials(shop):
    admin = shop.accounts.admin
    with pytest.raises(psycopg.OperationalError):
        psycopg.connect(make_conninfo(pooler_dsn(shop), user=admin.user, password=admin.password))
    allowed = "SELECT has_function_privilege('shop', 'haop_pooler.credentials(text)', 'EXECUTE')"
    assert support.sql(shop, support.primary_of(shop), allowed, database="haop_maintenance") == [(False,)]
