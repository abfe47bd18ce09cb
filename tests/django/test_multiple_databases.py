"""Objects of a third database, and management commands on each alias, behave as in plain Django."""

import json
from typing import Any

import pytest

from haop.core.cluster import Cluster
from tests import support
from tests.django.scripts import python


@pytest.fixture
def legacy(plain: Cluster) -> Cluster:
    """The cluster with a second database; both have the project's tables."""
    primary = support.primary_of(plain)
    if not support.sql(plain, primary, "SELECT 1 FROM pg_database WHERE datname = 'legacy'"):
        support.sql(plain, primary, "CREATE DATABASE legacy OWNER shop")
        for alias in ("default", "legacy"):
            for what in ("contenttypes", "--run-syncdb"):  # in that order, as the other tables refer to them
                done = python(plain, "-m", "django", "migrate", what, "--database", alias, PLAIN="1")
                assert done.returncode == 0, done.stderr
    return plain


def outcomes(cluster: Cluster, **environment: str) -> Any:
    done = python(cluster, "-m", "tests.django.contract.cases", **environment)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def test_objects_of_another_database_stay_there(legacy: Cluster) -> None:
    expected, found = outcomes(legacy, PLAIN="1"), outcomes(legacy)
    assert expected["delete"][1]["default"][0] == [[1, "default 1"], [2, "default 2"]]
    for case, outcome in expected.items():
        assert found[case] == outcome, case


def test_related_objects_of_a_replica_object_are_read_there(legacy: Cluster) -> None:
    """As for any alias: otherwise a dump would mix the rows of two servers."""
    ask = """if True:
        import django; django.setup()
        from django.db import router
        from tests.django.contract.models import Tag, Thing
        (thing := Thing(pk=1))._state.db = "replica"
        print(router.db_for_read(Tag, instance=thing), router.db_for_write(Tag, instance=thing))"""
    assert python(legacy, "-c", ask).stdout == "replica default\n"


def test_from_replica_leaves_other_databases_alone(legacy: Cluster) -> None:
    ask = """if True:
        import django; django.setup()
        from haop.django import from_replica
        from tests.django.contract.models import Thing
        (old := Thing(pk=1))._state.db = "legacy"
        asked = Thing.objects.using("legacy"), old.parts.all(), Thing.objects.using("default"), Thing.objects
        print(*(from_replica(one).db for one in asked))"""
    assert python(legacy, "-c", ask).stdout == "legacy legacy replica replica\n"


def test_migration_on_a_standby_fails_as_read_only(legacy: Cluster) -> None:
    assert "contract_thing" in str(support.sql(legacy, support.primary_of(legacy), TABLES, database="shop"))
    nothing = python(legacy, "-m", "django", "migrate", "--database", "replica")
    assert nothing.returncode == 0, nothing.stderr
    refused = python(legacy, "-m", "django", "migrate", "sessions", "zero", "--database", "replica")
    assert refused.returncode != 0
    assert "read-only" in refused.stderr
    assert "django_session" in str(support.sql(legacy, support.primary_of(legacy), TABLES, database="shop"))


TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = 'public'"
