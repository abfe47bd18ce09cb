"""The metrics that the watchers collect on each host and export on Prometheus' host."""

import json
from types import SimpleNamespace

import pytest
import requests
from prometheus_client.parser import text_string_to_metric_families

from haop.agent import metrics

STANDBY = {"xlog": {"replayed_location": 900, "paused": False}, "replication_state": "streaming"}
PRIMARY = {
    "xlog": {"location": 1000},
    "replication": [
        {"application_name": "db2", "state": "streaming", "sync_state": "quorum"},
        {"application_name": "db3", "state": "catchup", "sync_state": "quorum"},
        {"application_name": "backup", "state": "streaming", "sync_state": "sync"},
    ],
}


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=1000.0)
    monkeypatch.setattr(metrics, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


def exporter(clients=None, **settings):
    return metrics.Exporter(clients, {"port": 0, "secret": "", "folder": "/f/", "sync": False, **settings})


def stored(service, series, revision="1"):
    key, value = metrics.encoded(f"/f/{service}"), metrics.encoded(json.dumps(series))
    return {"key": key, "value": value, "mod_revision": revision}


def lines(series):
    return {metrics.sample_line(each).rstrip("\n") for each in series}


def scrape(patroni, etcd=()):
    """The lines for three nodes; `patroni` has the JSON of each URL that answers."""

    def get(url, timeout):
        if url not in patroni:
            raise requests.ConnectionError(url)
        return SimpleNamespace(json=lambda: patroni[url])

    clients = SimpleNamespace(session=SimpleNamespace(get=get), etcd_kv=lambda *_: {"kvs": etcd} if etcd else {})
    made = exporter(clients, rest={node: node for node in ("db1", "db2", "db3")}, watchers={}, sync=True)
    with made.pool:
        return lines(made.series())


def collector(output, *, scheduled=True):
    settings = {"folder": "/f/", "nodes": {"db1": 5432}, "query": "", "archive": "backup", "scheduled": scheduled}
    return metrics.Collector(SimpleNamespace(execute=lambda *_, **__: output), settings)


def test_sample_lines_are_in_the_text_format_of_prometheus():
    series = [("haop_primaries", {}, 1), ("haop_slot_active", {"node": "db1", "slot": 'a"b\\c\n'}, True)]
    families = text_string_to_metric_families("".join(map(metrics.sample_line, series)))
    assert [sample[:3] for family in families for sample in family.samples] == series


def test_scrape_has_roles_lag_synchronous_standbys_and_the_series_of_etcd():
    history = [[1, 50, "", "1970-01-01T00:01:00+00:00", "db2"], [2, 90, "", "1970-01-01T00:02:00+00:00", "db1"]]
    patroni = {"db1/patroni": PRIMARY, "db1/history": history, "db2/patroni": STANDBY}
    assert scrape(patroni, [stored("db1", [["haop_disk_free_bytes", {"node": "db1"}, 7]])]) == {
        "haop_primaries{} 1.0",
        "haop_guard_paused{} 0.0",
        'haop_node_up{node="db1"} 1.0',
        'haop_node_up{node="db2"} 1.0',
        'haop_node_up{node="db3"} 0.0',
        'haop_node_primary{node="db1"} 1.0',
        'haop_node_primary{node="db2"} 0.0',
        'haop_standby_streaming{node="db2"} 1.0',
        'haop_standby_streaming{node="db3"} 0.0',
        'haop_wal_position_bytes_total{node="db1"} 1000.0',
        'haop_wal_position_bytes_total{node="db2"} 900.0',
        'haop_replication_lag_bytes{node="db2"} 100.0',
        "haop_synchronous_standbys{} 1.0",
        "haop_last_failover_timestamp_seconds{} 120.0",
        'haop_disk_free_bytes{node="db1"} 7.0',
    }


def test_two_primaries_are_counted_and_no_lag_is_exported():
    found = scrape({"db1/patroni": PRIMARY, "db2/patroni": STANDBY, "db3/patroni": PRIMARY})
    assert "haop_primaries{} 2.0" in found
    assert not [line for line in found if line.startswith(("haop_replication_lag", "haop_synchronous"))]


def test_node_has_disk_series_even_if_its_server_does_not_answer():
    disk = "/dev/sda1 1000 600 400 60% /var/lib/postgresql\n"
    of_disk = {'haop_disk_free_bytes{node="db1"} 400.0', 'haop_disk_size_bytes{node="db1"} 1000.0'}
    assert lines(collector(disk).node_series("db1")) == of_disk
    answer = {
        "vitals": [{"connections": 3, "commits": 9}],
        "checkpoints": [{"timed": 2}],
        "slots": [{"name": "db2", "active": False, "retained_bytes": 16}],
        "archiver": None,
    }
    assert lines(collector(disk + json.dumps(answer)).node_series("db1")) == of_disk | {
        'haop_connections{node="db1"} 3.0',
        'haop_commits_total{node="db1"} 9.0',
        'haop_checkpoints_total{node="db1",cause="timed"} 2.0',
        'haop_slot_active{node="db1",slot="db2"} 0.0',
        'haop_slot_retained_bytes{node="db1",slot="db2"} 16.0',
    }


def test_time_of_the_last_backup_is_exported_only_with_a_schedule():
    health = "current 50 more\nfree 2 8\nrestorable 19700101T000100Z\nother line\n"
    always = {"haop_archive_timestamp_seconds{} 50.0", "haop_archive_free_bytes{} 2048.0"}
    assert lines(collector(health, scheduled=False).archive_series("backup")) == always
    assert lines(collector(health).archive_series("backup")) == always | {"haop_last_backup_timestamp_seconds{} 60.0"}


def test_stalled_watcher_is_reported(clock):
    made = exporter(rest={"db1": "", "db2": ""}, watchers={"db1": "watch-a", "db2": "watch-b"})
    up = {"db1": {"xlog": {}}, "db2": {"xlog": {}}}

    def exported(**revisions):
        keys = [stored(node, [["disk", {"node": node}, 1]], revision) for node, revision in revisions.items()]
        return [(name, labels["node"]) for name, labels, _ in made.collected_series(keys, up)]

    assert exported(db1="1", db2="1") == [("disk", "db1"), ("disk", "db2")]
    clock.now += 100
    assert exported(db1="2", db2="1") == [("disk", "db1"), ("disk", "db2")]
    clock.now += 100
    assert exported(db1="3", db2="1") == [("disk", "db1"), ("haop_finding", "watch-b")]
    up["db2"] = {}  # other alerts report a node that is down
    assert exported(db1="3", db2="1") == [("disk", "db1")]


def test_timestamp_of_a_stopped_archive_does_not_expire(clock):
    """Its alert fires when the timestamp is seven minutes old."""
    made, series = exporter(rest={}, watchers={"backup": "watch-a"}), [["haop_archive_timestamp_seconds", {}, 5]]
    keys = [stored("backup", series)]
    assert [*made.collected_series(keys, {})] == series
    clock.now += 600
    assert [*made.collected_series(keys, {})] == series
