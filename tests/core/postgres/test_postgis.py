"""Declared extensions whose scripts need other extensions on the search_path."""

from pathlib import Path

import pytest

from tests import support

_TRAP = """CREATE SCHEMA trap; CREATE FUNCTION trap.lower(text) RETURNS text LANGUAGE sql AS 'SELECT (1 / 0)::text';
    ALTER DATABASE shop SET search_path = trap, pg_catalog, "$user", public"""


def test_topology_and_geocoder_are_created_without_the_path_of_the_owner(runtime, folder, haop):
    if not Path("/usr/share/postgresql/15/extension/postgis_topology.control").exists():
        pytest.skip("the package postgresql-15-postgis-3 is not installed")
    with support.running(support.make_project(folder / "shop", postgres=15)) as cluster:
        support.sql(cluster, "db1", _TRAP, database="shop")
        config = cluster.project.root / "haop.toml"
        declared = 'extensions = ["postgis_topology", "postgis_tiger_geocoder"]'
        config.write_text(config.read_text().replace("\n[database]\n", f"\n[database]\n{declared}\n"))
        assert (done := haop("-C", "shop", "up")).code == 0, done
        path = 'trap, pg_catalog, "$user", public, topology, tiger'
        assert support.sql(cluster, "db1", "SHOW search_path", database="shop") == [(path,)]
        assert support.sql(cluster, "db1", "SELECT CreateTopology('streets')", database="shop") == [(1,)]
