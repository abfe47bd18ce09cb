"""Whose data a protected container has, and what its `haop.toml` may say."""

import tomllib
from dataclasses import replace
from unittest.mock import MagicMock

import pytest

from haop.features import sidecar_kinds
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError
from haop.model.service import Endpoint
from haop.steps.protect import client, server
from haop.steps.protect.lineage import ServerWal, WalEnd, judge, unproven_gap
from haop.steps.protect.records import EXAMINATION, Verdict
from haop.system.clock import SYSTEM_CLOCK
from tests import support

END = WalEnd.parse("77\n000000020000000000000003 50331648 8192\n 16 d1 00 2a\n 00 00\n")
SERVER = ServerWal(
    system="77", major=17, timeline=2, position=50331648 + 8196, content="16d1002a", started="1", port=5432
)
CONFIG = """
cluster = {name = "shop-ha", postgres = 17, runtime = "container"}
container = {name = "db"}
database = {name = "shop", owner = "shop"}
backup = {repository = "/mnt/backups"}
guard = {service = true}
notify = {}
"""


@pytest.mark.parametrize(
    ("end", "change", "before", "verdict"),
    [
        pytest.param(END, {}, Verdict.OLDER, Verdict.OWN, id="the same WAL"),
        pytest.param(END, {"content": "16d1ff2a"}, Verdict.OWN, Verdict.OWN, id="a hole in the archive"),
        pytest.param(END, {"content": "16d1002b"}, Verdict.OWN, Verdict.OLDER, id="other WAL"),
        pytest.param(END, {"position": SERVER.position - 1}, Verdict.OWN, Verdict.OLDER, id="less WAL"),
        pytest.param(END, {"content": None}, Verdict.FOREIGN, Verdict.OWN, id="a gap"),
        pytest.param(END, {"content": None}, Verdict.OLDER, Verdict.OLDER, id="an old copy that has removed that WAL"),
        pytest.param(END, {"timeline": 1}, Verdict.OWN, Verdict.OLDER, id="a copy from before a restore"),
        pytest.param(
            END, {"timeline": 3, "history": "1\t0/1\thaop restore at=1\n"}, Verdict.OLDER, Verdict.OWN, id="a restore"
        ),
        pytest.param(END, {"timeline": 3, "history": "2\t0/3002004\t-\n"}, Verdict.OWN, Verdict.OWN, id="a promotion"),
        pytest.param(
            END, {"timeline": 3, "history": "2\t0/3002000\t-\n"}, Verdict.OWN, Verdict.OLDER, id="a stale standby"
        ),
        pytest.param(END, {"system": "78"}, Verdict.OWN, Verdict.FOREIGN, id="initdb"),
        pytest.param(WalEnd.parse("76\n"), {}, Verdict.OWN, Verdict.FOREIGN, id="initdb before any WAL"),
        pytest.param(WalEnd.parse(""), {}, Verdict.UNKNOWN, Verdict.OWN, id="a new repository"),
        pytest.param(WalEnd.parse(""), {"major": 18}, Verdict.OWN, Verdict.FOREIGN, id="another version"),
    ],
)
def test_verdict(end, change, before, verdict):
    assert judge(end, replace(SERVER, **change), 17, before)[0] is verdict


@pytest.mark.parametrize(
    ("writers", "verdict"),
    [
        pytest.param({1: "-", 2: "copy-a"}, Verdict.OLDER, id="a copy"),
        pytest.param({1: "copy-a"}, Verdict.OLDER, id="a copy of an earlier timeline"),
        pytest.param({1: "-", 2: "copy-a", 3: "copy-a"}, Verdict.OLDER, id="a copy with a restore of its own"),
        pytest.param({1: "copy-a", 2: "copy-a"}, Verdict.OWN, id="a restore of an accepted copy"),
        pytest.param({1: "-", 2: "b"}, Verdict.OWN, id="a restore on a new machine"),
    ],
)
def test_volume_of_haop_copy_has_other_data(writers, verdict):
    history = "\n".join(
        f"{ended}\t0/{ended}\thaop restore at=1 left=2 end=0/9 writer={name} after=-\n"
        for ended, name in writers.items()
    )
    assert judge(END, replace(SERVER, timeline=4, history=history), 17, Verdict.OWN)[0] is verdict


def test_gap_names_the_end_of_the_archive():
    without_segment = replace(SERVER, content=None)
    assert "--to-lsn 0/3002004 " in unproven_gap(END, without_segment)
    assert unproven_gap(END, SERVER) == ""
    assert unproven_gap(END, replace(without_segment, timeline=3)) == ""
    assert unproven_gap(WalEnd(), without_segment) == ""


def test_alerts_need_no_further_container():
    spec = ClusterSpec.from_toml(tomllib.loads(CONFIG), sidecar_kinds())
    assert ([*spec.sidecars], spec.notify, spec.managed_nodes) == (["guard", "backup"], True, ())


@pytest.mark.parametrize(
    ("change", "key"),
    [
        ({"pooler": {}}, "pooler"),
        ({"postgres": {"parameters": {"work_mem": "9MB"}}}, "postgres"),
        ({"backup": {"repository": "/mnt/backups", "zero_loss": True}}, "backup.zero_loss"),
        ({"guard": {"enabled": False}}, "guard.enabled"),
        ({"container": {"service": "db"}}, "container"),
        ({"container": {"project": "shop", "service": "db", "name": "db"}}, "container"),
    ],
)
def test_key_that_could_not_work_is_refused(change, key):
    with pytest.raises(SpecError) as raised:
        ClusterSpec.from_toml(tomllib.loads(CONFIG) | change, sidecar_kinds())
    assert raised.value.key == key


OLDER = ("other data", "found", judge(END, replace(SERVER, timeline=1), 17, Verdict.OWN)[1])


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        pytest.param([OLDER, ("up", "done", None)], Verdict.OLDER, id="an old copy"),
        pytest.param([OLDER, ("restore", "failed", None)], Verdict.OLDER, id="a restore that failed"),
        pytest.param([OLDER, ("restore", "done", None)], Verdict.OWN, id="a restore"),
        pytest.param([OLDER, ("protect --accept-data", "done", None)], Verdict.OWN, id="accepted data"),
        pytest.param([("other data", "found", "it runs PostgreSQL 18")], Verdict.OWN, id="another version"),
        pytest.param([], Verdict.OWN, id="a gap"),
    ],
)
def test_old_copy_that_has_removed_the_archived_wal_is_not_archived_after_its_record_was_damaged(
    tmp_path, monkeypatch, events, verdict
):
    project = support.make_project(tmp_path / "shop").project
    for action, outcome, detail in events:
        project.record(action, outcome, at=SYSTEM_CLOCK.now(), detail=detail)
    EXAMINATION.path(project).write_bytes(bytes(100))
    docker, address = MagicMock(), Endpoint("127.0.0.1", 5432)
    state = {"Status": "running", "StartedAt": "1"}
    docker.inspect.return_value = {"Id": "1", "State": state, "Config": {}, "HostConfig": {"NetworkMode": "shop"}}
    monkeypatch.setattr(server, "WithUsersContainer", lambda *_: docker)
    monkeypatch.setattr(client, "addresses", lambda *_: [address.host])
    monkeypatch.setattr(client, "routes", lambda *_, **__: (address, address))
    monkeypatch.setattr(server.ProtectedServer, "_wal_end", lambda _: (END, ""))
    monkeypatch.setattr(
        server.ProtectedServer, "_ask", lambda *_: replace(SERVER, major=project.spec.postgres, content=None)
    )

    assert server.ProtectedServer(project, MagicMock()).examine().verdict is verdict
    assert (address.host in docker.execute.call_args.args) is (verdict is Verdict.OWN)
