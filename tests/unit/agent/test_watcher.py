"""When the watcher deletes Patroni's leader key, and which etcd members it defragments."""

from types import SimpleNamespace

import pytest

from haop.agent import watcher
from haop.agent.transport import RequestFailed, encoded

MEMBERS, KEY, MB = ["etcd1", "etcd2", "etcd3"], "/haop/shop/leader", 2**20


def container(service="db1", status="exited", *, restarting=False):
    state = {"Status": status, "Restarting": restarting}
    return SimpleNamespace(labels={watcher.SERVICE: service}, attrs={"State": state})


class FakeHost:
    """A watcher of db1, with a fake Docker and a fake etcd."""

    def __init__(self, monkeypatch):
        self.containers = [container()]  # the result of listing the node's containers
        self.leader, self.down, self.compare_succeeds = "db1", set(), True
        self.sizes = dict.fromkeys(MEMBERS, (MB, MB))  # of each member's file: total, in use
        self.requests = []
        client = SimpleNamespace(containers=SimpleNamespace(list=lambda **_: self.containers))
        monkeypatch.setattr(watcher.docker, "from_env", lambda: client)
        self.watcher = watcher.Watcher({"project": "shop", "nodes": ["db1"], "etcd": MEMBERS, "key": KEY})
        monkeypatch.setattr(self.watcher, "etcd_post", self.post)

    def post(self, url, method, document, _seconds=1):
        if url in self.down:
            raise RequestFailed(url)
        self.requests.append((url, method, document))
        return {
            "kv/range": {"kvs": [{"value": encoded(self.leader), "mod_revision": "7"}]} if self.leader else {},
            "kv/txn": {"succeeded": True} if self.compare_succeeds else {},
            "lease/grant": {"ID": "1"},
            "maintenance/status": dict(zip(("dbSize", "dbSizeInUse"), map(str, self.sizes[url]), strict=True)),
            "maintenance/defragment": {},
        }[method]

    def sent(self, method):
        return {url: document for url, each, document in self.requests if each == method}


@pytest.fixture
def host(monkeypatch):
    return FakeHost(monkeypatch)


def test_leader_key_of_an_exited_primary_is_deleted_at_the_revision_that_was_read(host, caplog):
    host.watcher.check(container())
    assert host.sent("kv/txn") == {
        "etcd1": {
            "compare": [{"key": encoded(KEY), "target": "MOD", "result": "EQUAL", "mod_revision": "7"}],
            "success": [{"request_delete_range": {"key": encoded(KEY)}}],
        }
    }
    assert "its key is deleted" in caplog.text


@pytest.mark.parametrize(
    "seen",
    [
        container(status="running"),
        container(status="paused"),
        container(status="created"),
        container(restarting=True),
        container("pooler"),
    ],
    ids=["running", "paused", "created", "restarting", "no node of this host"],
)
def test_only_an_exited_node_causes_a_request(host, seen):
    host.watcher.check(seen)
    assert host.requests == []


@pytest.mark.parametrize("leader", ["db2", None])
def test_leader_key_stays_if_the_exited_node_does_not_hold_it(host, leader):
    host.leader = leader
    host.watcher.check(container())
    assert [method for _, method, _ in host.requests] == ["kv/range"]


@pytest.mark.parametrize(
    "containers",
    [[container(status="running")], [container(), container(status="running")], []],
    ids=["restarted", "replaced", "removed"],
)
def test_leader_key_stays_unless_a_second_inspection_proves_the_exit(host, containers):
    host.containers = containers
    host.watcher.check(container())
    assert [method for _, method, _ in host.requests] == ["kv/range"]


def test_failed_comparison_is_not_logged_as_a_deletion(host, caplog):
    host.compare_succeeds = False
    host.watcher.check(container())
    assert host.sent("kv/txn")
    assert "deleted" not in caplog.text


def test_unreachable_etcd_member_is_skipped(host):
    host.down = {"etcd1"}
    host.watcher.check(container())
    assert [*host.sent("kv/txn")] == ["etcd2"]


def test_member_is_defragmented_if_over_16_mb_and_over_half_of_its_file_are_unused(host):
    host.sizes = {"etcd1": (17 * MB, MB), "etcd2": (18 * MB, MB), "etcd3": (100 * MB, 50 * MB)}
    watcher.defragment(host.watcher, "lock")
    assert [*host.sent("maintenance/defragment")] == ["etcd2"]


def test_no_member_is_defragmented_without_the_lock(host):
    host.sizes["etcd1"], host.compare_succeeds = (100 * MB, MB), False
    watcher.defragment(host.watcher, "lock")
    assert host.sent("kv/txn")
    assert not host.sent("maintenance/defragment")


def test_no_member_is_defragmented_while_another_is_down(host):
    host.sizes["etcd1"], host.down = (100 * MB, MB), {"etcd3"}
    with pytest.raises(RequestFailed):
        watcher.defragment(host.watcher, "lock")
    assert not host.sent("maintenance/defragment")


@pytest.mark.parametrize(
    ("error", "policy", "starts"),
    [("no such folder", "unless-stopped", 1), ("", "unless-stopped", 0), ("no such folder", "no", 0)],
    ids=["its start failed", "stopped on purpose", "it must not restart"],
)
def test_only_a_container_whose_start_failed_is_started(host, monkeypatch, error, policy, starts):
    backup, started = container("backup"), []
    backup.attrs["State"]["Error"], backup.attrs["HostConfig"] = error, {"RestartPolicy": {"Name": policy}}
    backup.start = lambda: started.append(1)
    monkeypatch.setattr(host.watcher, "containers", lambda: {"backup": backup})
    host.watcher.start_failed()
    assert len(started) == starts
