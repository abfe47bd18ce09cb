"""A new Patroni cluster with `sync_strict`: its first primary has no standby yet."""

import pytest

from haop.cluster import Cluster
from haop.project import load
from tests import support
from tests.conftest import require_compose


@pytest.mark.timeout(300)
def test_first_up_succeeds_and_commits_then_wait_for_a_standby(folder):
    require_compose()
    root = support.make_project(folder / "shop", runtime="hosts", durability="sync").project.root
    config = root / "haop.toml"
    config.write_text(config.read_text().replace("# sync_strict", "sync_strict"))
    with support.running(Cluster.of(load(root))) as cluster:
        primary = support.primary_of(cluster)
        (standby,) = cluster.engine.observe().standbys
        assert support.sql(cluster, primary, "SHOW synchronous_standby_names") == [(f"ANY 1 ({standby.name})",)]
