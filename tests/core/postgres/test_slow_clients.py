"""No default of haop disconnects a client that is only slow."""

import psycopg
import pytest

from haop.core.operations.up import up
from tests import support


@pytest.fixture(scope="module")
def shop(runtime):
    with (
        support.folder() as folder,
        support.running(
            support.make_project(folder / "shop", runtime=runtime, parameters={"wal_level": "logical"})
        ) as cluster,
    ):
        yield cluster


def test_only_the_timeouts_of_standbys_differ_from_the_defaults_of_postgresql(shop):
    changed = "SELECT name FROM pg_settings WHERE name LIKE '%timeout' AND reset_val <> boot_val"
    with support.connect(shop, support.primary_of(shop), shop.accounts.application) as link:
        assert link.execute(changed).fetchall() == [("wal_receiver_timeout",)]


def test_logical_consumer_has_the_default_timeout_unless_the_operator_sets_one(shop):
    primary = support.primary_of(shop)
    place, secrets = shop.runtime.endpoint(primary), shop.secrets

    def timeout(replication, user="postgres", password=secrets.postgres_password):
        login = {"user": user, "password": password, "replication": replication}
        with psycopg.connect(host=place.host, port=place.port, autocommit=True, **login) as link:
            return link.pgconn.exec_(b"SHOW wal_sender_timeout").get_value(0, 0)

    assert timeout("database") == b"1min"
    assert timeout("true", secrets.replication_user, secrets.replication_password) == b"10s"
    for change, expected in (("SET wal_sender_timeout = '5min'", b"5min"), ("RESET wal_sender_timeout", b"1min")):
        support.sql(shop, primary, f"ALTER SYSTEM {change}")
        support.sql(shop, primary, "SELECT pg_reload_conf()")
        up(shop, support.Quiet())
        assert timeout("database") == expected
