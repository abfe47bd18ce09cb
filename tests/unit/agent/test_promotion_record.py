"""With sync, which discarded commits count as lost, by what etcd had at the promotion."""

import json

import pytest

from haop.agent import diverged_wal, etcd, promotion_record, wal_saver

REQUEST = {"failover": json.dumps({"member": "db2"})}


def sync(standbys, quorum, leader="db1"):
    return {"sync": json.dumps({"leader": leader, "sync_standby": standbys, "quorum": quorum})}


@pytest.mark.parametrize(
    ("state", "is_forced"),
    [
        pytest.param(sync("db2,db3", 1), False, id="automatic"),
        pytest.param(sync("db2,db3", 1) | {"failover": "{}"}, False, id="an earlier request was cleared"),
        pytest.param(sync("db2,db3", 1) | REQUEST, True, id="another standby may have confirmed"),
        pytest.param(sync(None, 0) | REQUEST, True, id="commits waited for no standby"),
        pytest.param(sync("db2", 0) | REQUEST, False, id="every commit waited for it"),
        pytest.param(sync(None, 0, leader="db2") | REQUEST, False, id="it was the primary"),
        pytest.param(sync("db2,db3", 1) | REQUEST | {"losses/judged/db2": "db2"}, False, id="haop failover"),
    ],
)
def test_whether_the_promotion_of_db2_was_forced(state, is_forced):
    assert bool(promotion_record.forced(state, "db2")) is is_forced


def promotion(timeline, why=None, system="7", considered=("db1", "db2")):
    return {f"losses/promotions/{timeline}": json.dumps({"system": system, "why": why, "considered": considered})}


@pytest.mark.parametrize(
    ("records", "altered", "is_loss"),
    [
        pytest.param(promotion(3), "", False, id="they were waiting"),
        pytest.param({}, "", False, id="no record"),
        pytest.param(promotion(3, "forced"), "", True, id="a reason"),
        pytest.param(promotion(2, "forced") | promotion(3) | promotion(10, "forced"), "", False, id="other promotions"),
        pytest.param(promotion(3, "forced", system="6"), "", False, id="before an upgrade"),
        pytest.param(promotion(3, considered=("db3", "db2")), "", True, id="a standby that was not compared"),
        pytest.param(promotion(3, considered=None), "", False, id="the synchronous standbys are unknown"),
        pytest.param(promotion(3), "synchronous_commit = 'off'", True, id="ALTER SYSTEM"),
        pytest.param(promotion(3), "synchronous_commit = 'on'", False, id="a harmless ALTER SYSTEM"),
    ],
)
def test_whether_the_commits_that_db1_discards_on_timeline_2_are_lost(tmp_path, monkeypatch, records, altered, is_loss):
    state = {"config": json.dumps({"synchronous_mode": "quorum"}), "initialize": "7", **records}
    monkeypatch.setattr(etcd.Keys, "of_patroni", lambda _: None)
    monkeypatch.setattr(wal_saver, "read", lambda *_: state)
    monkeypatch.setattr(wal_saver, "_RETRY_SECONDS", 0)
    (tmp_path / "postgresql.auto.conf").write_text(f"work_mem = '4MB'\n{altered}\n")
    config = {"name": "db1", "postgresql": {"data_dir": str(tmp_path)}}
    wal = diverged_wal.Diverged(2, 16, 32, may_have_commits=True, segments=())
    assert wal_saver.discarded_commits(config, wal, kept=None).is_loss is is_loss
