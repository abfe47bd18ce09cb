"""Before a clone, the node accounts for its old WAL also if the primary changes or the disk fails."""

import errno
import json
import subprocess

import pytest

from haop.agent import clone, diverged_wal, etcd, last_primary, wal_saver

CONFIG = {"name": "db1", "postgresql": {"data_dir": "/nonexistent"}}
WAL = diverged_wal.Diverged(1, 16, 32, may_have_commits=True, segments=())


@pytest.fixture
def keys(monkeypatch):
    stored = {"leader": "db3", "members/db3": json.dumps({"conn_url": "postgres://10.0.0.3:5433/postgres"})}
    monkeypatch.setattr(etcd.Keys, "of_patroni", lambda _: None)
    monkeypatch.setattr(wal_saver, "read", lambda *_: stored)
    monkeypatch.setattr(wal_saver, "write", lambda _, name, value: stored.update({name: value}))
    monkeypatch.setattr(diverged_wal, "written_segments", lambda _: ["a segment"])
    monkeypatch.setattr(clone, "_RETRY_SECONDS", 0)
    return stored


def bad_disk(*_):
    raise OSError(errno.EIO, "Input/output error")


def test_it_asks_the_next_leader_if_the_primary_fails(keys, monkeypatch):
    asked = []

    def find(_, conninfo):
        asked.append(conninfo)
        if len(asked) == 1:
            raise subprocess.CalledProcessError(2, "psql")

    monkeypatch.setattr(wal_saver, "find", find)
    clone.account_for_old_data(CONFIG, "host=10.0.0.2 port=5432 dbname=postgres")
    assert asked[1] == "dbname=postgres host=10.0.0.3 port=5433"


def test_wal_that_cannot_be_kept_is_reported(keys, monkeypatch):
    monkeypatch.setattr(wal_saver, "find", lambda *_: WAL)
    monkeypatch.setattr(wal_saver, "_fill", bad_disk)
    clone.account_for_old_data(CONFIG, "")
    assert json.loads(keys["losses/open/db1-1-16-32"])["kept"] is None


def test_wal_that_cannot_be_read_counts_as_missing(keys, monkeypatch):
    reported = []
    monkeypatch.setattr(diverged_wal, "written_segments", bad_disk)
    monkeypatch.setattr(last_primary, "report_missing_data", lambda config, _: reported.append(config["name"]))
    clone.account_for_old_data(CONFIG, "")
    assert reported == ["db1"]
