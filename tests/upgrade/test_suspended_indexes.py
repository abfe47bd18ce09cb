"""Data from the middle of a minor upgrade, as after a restore or a promotion, take writes again after `haop up`."""

from unittest.mock import Mock

import psycopg
import pytest

from haop.core.operations.up import up
from haop.errors import HaopError
from haop.system.progress import NO_PROGRESS
from haop.upgrade import collations, databases
from tests import support


def test_up_rebuilds_the_indexes_that_no_record_names(folder):
    with support.running(support.make_project(folder / "shop")) as cluster:
        primary, database = support.primary_of(cluster), cluster.project.spec.database

        def sql(statement):
            return support.sql(cluster, primary, statement, database=database)

        sql("CREATE TABLE public.users (name text UNIQUE, town text)")
        sql("CREATE INDEX by_town ON public.users (town)")
        changed = [Mock(indexes=["public.users_name_key", "public.by_town"])]
        databases.execute(cluster, database, *collations.suspension(cluster, database, changed).begin)
        with pytest.raises((psycopg.Error, HaopError), match="haop_upgrade_is_rebuilding"):
            sql("INSERT INTO public.users VALUES ('Ana', 'Lima')")

        up(cluster, NO_PROGRESS)

        sql("INSERT INTO public.users VALUES ('Ana', 'Lima')")
        assert sql("SELECT indexrelid FROM pg_index WHERE NOT indisvalid") == []
        assert sql("SELECT setconfig FROM pg_db_role_setting WHERE setconfig::text LIKE '%suspended%'") == []
