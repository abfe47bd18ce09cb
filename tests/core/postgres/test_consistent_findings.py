"""All commands report the same findings, also if a healthy server rejects the application or haop's roles."""

import shlex
from collections.abc import Iterator

import pytest

from haop.core.cluster import Cluster
from haop.core.operations import status, switchover
from haop.core.operations.up import up
from haop.drills.run import DrillRun
from haop.drills.scenarios import find
from haop.errors import NoPrimary
from haop.model.health import Health
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import Haop
from tests.core.postgres.agreement import assert_all_agree
from tests.support import Quiet

READ_ONLY = [
    ("ALTER DATABASE shop SET default_transaction_read_only = on", "ALTER DATABASE shop RESET ALL"),
    ("ALTER ROLE shop SET default_transaction_read_only = on", "ALTER ROLE shop RESET ALL"),
]
REFUSED = [
    ("ALTER ROLE shop NOLOGIN", "ALTER ROLE shop LOGIN"),
    ("ALTER ROLE shop VALID UNTIL '2020-01-01'", "ALTER ROLE shop VALID UNTIL 'infinity'"),
    ("ALTER ROLE shop CONNECTION LIMIT 0", "ALTER ROLE shop CONNECTION LIMIT -1"),
    ("ALTER DATABASE shop CONNECTION LIMIT 0", "ALTER DATABASE shop CONNECTION LIMIT -1"),
]
# Statements that lock out the replication role; {} is its name.
ROLE_LOCKOUTS = [
    "ALTER ROLE {} VALID UNTIL '2020-01-01'",
    "ALTER ROLE {} CONNECTION LIMIT 0",
    "ALTER ROLE {} NOLOGIN",
    "ALTER ROLE {} NOREPLICATION",
]


@pytest.fixture
def shop(shared: Cluster) -> Iterator[Cluster]:
    assert up(shared, Quiet()).health is Health.HEALTHY
    yield shared
    assert up(shared, Quiet()).health is Health.HEALTHY


def codes(found: set[tuple[str, str, str | None]]) -> set[str]:
    return {code for code, severity, _ in found if severity != "info"}


def test_read_only_or_locked_out_application_is_reported(shop: Cluster, haop: Haop) -> None:
    primary, root = support.primary_of(shop), str(shop.project.root)
    for statements, code in ((READ_ONLY, "application-read-only"), (REFUSED, "application-refused")):
        for break_it, repair_it in statements:
            support.sql(shop, primary, break_it)
            try:
                assert {f.code for f in status.observe(shop).findings} >= {code}, break_it
                if (break_it, repair_it) == statements[0]:
                    assert codes(assert_all_agree(shop)) == {code}
                    assert haop("-C", root, "status").code == 3
                    assert haop("-C", root, "check").code == 3
                    with pytest.raises(NoPrimary, match="drill not started: shop cannot"):
                        DrillRun(shop, find("kill"), Quiet()).run()
                    switchover.plan(shop, None)  # the nodes themselves are healthy
            finally:
                support.sql(shop, primary, repair_it)
            assert not {f.code for f in status.observe(shop).findings} & {code}


@pytest.mark.parametrize("places", [("SYSTEM",), ("ROLE ALL",), ("SYSTEM", "DATABASE shop")], ids=" and ".join)
def test_hint_for_a_read_only_application_undoes_the_setting(shop: Cluster, haop: Haop, places: tuple[str]) -> None:
    def hints() -> list[str]:
        return [each.hint for each in status.observe(shop).findings if each.code == "application-read-only"]

    primary = support.primary_of(shop)
    try:
        for place in places:
            support.sql(shop, primary, f"ALTER {place} SET default_transaction_read_only = on")
        support.sql(shop, primary, "SELECT pg_reload_conf()")
        (hint,) = wait_until(hints, deadline=10, waiting_for="the finding")
        assert haop("-C", str(shop.project.root), *shlex.split(hint)[1:]).code == 0
        wait_until(lambda: not hints(), deadline=10, waiting_for="the end of the finding")
    finally:
        for place in places:
            support.sql(shop, primary, f"ALTER {place} RESET default_transaction_read_only")
        support.sql(shop, primary, "SELECT pg_reload_conf()")


def test_locked_out_haop_role_is_reported_and_repaired_by_up(shop: Cluster) -> None:
    primary, standby = support.primary_of(shop), support.standby_of(shop)
    role = shop.secrets.replication_user
    for statement in ROLE_LOCKOUTS:
        support.sql(shop, primary, statement.format(role))
        assert {f.code for f in status.observe(shop).findings} >= {"role-hindered"}, statement
    assert "role-hindered" in codes(assert_all_agree(shop))
    shop.runtime.stop(standby)  # its next connection would be refused
    assert up(shop, Quiet()).health is Health.HEALTHY
    support.sql(shop, primary, f"ALTER ROLE {shop.secrets.monitor_user} NOLOGIN")
    support.sql(shop, primary, "ALTER ROLE postgres VALID UNTIL '2099-01-01'")
    assert len([f for f in status.observe(shop).findings if f.code == "role-hindered"]) == 2
    assert up(shop, Quiet()).health is Health.HEALTHY
    assert not support.sql(shop, primary, "SELECT 1 FROM pg_roles WHERE NOT rolcanlogin AND rolname !~ '^pg_'")
