"""Errors that `haop doctor` finds in a real server reach the notifier, and end only when they are repaired."""

import shlex
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from haop.clients.docker.examination import parse_data_directory
from haop.clients.postgres import examine
from haop.clients.postgres.connection import query
from haop.core.cluster import hazards
from haop.errors import ConnectionFailed
from haop.model.config.spec import Durability
from haop.monitoring.alerts import OTHER, alert_of
from haop.monitoring.snapshot import Sampler
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require


def observe(sampler):
    """The codes that raise an alert, and whether a missing one counts as solved."""
    sampler.refresh_slow_metrics()
    with patch.object(sampler, "refresh_slow_metrics"):
        seen = sampler.snapshot().observation
    return {each.code for each in seen.findings if alert_of(each) is OTHER}, seen.complete


def found_with(cluster, durability):
    """The primary's hazards, if the cluster had that durability."""
    server = examine.server_facts(cluster.runtime.endpoint("db1"), cluster.accounts.admin, "shop")
    return [*hazards.of_servers(replace(cluster.project.spec, durability=durability), {"db1": server}, "db1")]


def test_hazards_raise_alerts_until_they_are_repaired(folder, haop):
    made = support.make_project(folder / "shop", postgres=require(15, "local"), parameters={"fsync": "on"})
    with support.running(made) as shop, closing(Sampler(shop)) as sampler:

        def on_primary(*statements):
            for statement in statements:
                support.sql(shop, "db1", statement)

        on_primary("CREATE DATABASE sorted TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'es' ENCODING 'UTF8'")
        assert observe(sampler) == (set(), True)

        on_primary("UPDATE pg_database SET datcollversion = NULL WHERE datname = 'sorted'")  # as musl leaves it
        ((change,),) = support.sql(shop, "db1", query("collations"))
        assert change.startswith("database sorted (none, now ")

        on_primary("UPDATE pg_database SET datcollversion = '1' WHERE datname = 'sorted'")
        with patch.object(sampler, "is_upgrading", return_value=True):
            assert observe(sampler) == (set(), True), "the upgrade is about to rebuild the indexes"

        rules = Path(support.sql(shop, "db1", "SHOW hba_file")[0][0])
        valid = rules.read_text()
        rules.write_text(f"{valid}host all all nonsense/99 scram-sha-256\n")
        on_primary("ALTER SYSTEM SET fsync = off", "SELECT pg_reload_conf()")
        wanted = ({"not-durable", "hba-broken", "collation-changed"}, True)
        wait_until(lambda: observe(sampler) == wanted, deadline=30, waiting_for="the three findings")
        assert sampler.snapshot().assessment.health == "degraded", "of the three, haop status has the collation"

        with patch.object(examine, "server_facts", side_effect=ConnectionFailed("timeout")):
            assert observe(sampler) == ({"not-examined"}, False)

        rules.write_text(valid)
        on_primary("ALTER SYSTEM RESET fsync", "SELECT pg_reload_conf()", "DROP DATABASE sorted")
        wait_until(lambda: observe(sampler) == (set(), True), deadline=30, waiting_for="the repair")

        on_primary(
            "ALTER DATABASE shop SET synchronous_commit = false", "ALTER ROLE shop SET synchronous_commit = local"
        )
        assert found_with(shop, Durability.ASYNC) == []
        (finding,) = found_with(shop, Durability.SYNC)
        assert "for ROLE ALL IN DATABASE shop, ROLE shop:" in finding.message
        assert haop("-C", "shop", *shlex.split(finding.hint)[1:]).code == 0
        assert found_with(shop, Durability.SYNC) == []


@pytest.mark.quick
@pytest.mark.parametrize(("mode", "codes"), [("700", []), ("2700", []), ("755", ["data-mode"])])
def test_setgid_bit_of_a_data_directory_is_no_hazard(mode, codes):
    disk = parse_data_directory("db1", f"/dev/sda1 1000 400 600 40% /data {mode} postgres")
    assert [each.code for each in hazards.of_data_directory("db1", disk)] == codes
