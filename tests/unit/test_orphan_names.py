"""Only an orphaned node may be a primary; the other services that a returned host still runs block nothing."""

from types import SimpleNamespace

import pytest

from haop.core.cluster import orphans
from haop.core.runtimes.names import is_node
from haop.errors import Refused
from haop.model.service import ServiceState, State
from tests import support

SERVICES = ["notify@10.0.0.9", "monitoring@10.0.0.9", "backup@10.0.0.9", "backup", "etcd-h9", "watch-h9", "proxy-h9"]
NODES = ["db9", "db1@10.0.0.9"]


def without_primary(folder, orphan):
    """A cluster over hosts that has lost its primary, beside a running orphan."""
    return SimpleNamespace(
        project=support.make_project(folder / "shop", runtime="hosts").project,
        runtime=SimpleNamespace(orphans=lambda: [orphan], state=lambda _: ServiceState(State.RUNNING)),
        deployment=SimpleNamespace(has_guard=False),
        engine=SimpleNamespace(role_on_disk=lambda _: None),
        may_be_primary=lambda _: False,
    )


@pytest.mark.parametrize("name", SERVICES)
def test_orphaned_service_is_no_possible_primary(tmp_path, name):
    cluster = without_primary(tmp_path, name)
    assert orphans.find(cluster) == [name]
    assert "deletes its container" in orphans.removal_plan(cluster, [name])[0]


@pytest.mark.parametrize("name", NODES)
def test_orphaned_node_is_a_possible_primary(tmp_path, name):
    with pytest.raises(Refused, match="may be"):
        orphans.find(without_primary(tmp_path, name))


def test_on_one_machine_a_node_may_be_named_like_a_service_of_a_host(tmp_path):
    assert is_node(support.make_project(tmp_path / "shop").project.spec, "proxy-db")
