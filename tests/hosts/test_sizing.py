"""Memory and WAL are sized for the hosts, and Patroni's servers get those settings."""

import pytest

from haop.engines.patroni.services import ETCD_IMAGE
from tests import support
from tests.conftest import require_compose, require_hosts
from tests.hosts.lab import hosts

_SIZED = {"shared_buffers", "max_wal_size", "max_slot_wal_keep_size"}


@pytest.fixture(autouse=True)
def _with_sizing(monkeypatch):
    monkeypatch.delenv("HAOP_SIZING")


def test_disk_is_measured_over_ssh(folder):
    require_hosts()
    with hosts(1, [ETCD_IMAGE]) as (machine,):
        cluster = support.make_project(folder / "shop", runtime="hosts", hosts=[machine.option])
    assert cluster.project.spec.sizing.keys() == _SIZED


def test_servers_get_the_sized_settings(folder):
    require_compose()
    with support.running(support.make_project(folder / "shop", runtime="hosts")) as cluster:
        spec = cluster.project.spec
        assert spec.sizing.keys() == _SIZED
        for node in spec.nodes:
            assert {name: support.sql(cluster, node.name, f"SHOW {name}")[0][0] for name in _SIZED} == spec.sizing
