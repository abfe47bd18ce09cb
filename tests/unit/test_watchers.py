"""The metrics that the watchers of several hosts bring together (compose/patroni/metrics.py)."""

import importlib.util
import json
from types import SimpleNamespace
from typing import Any

import pytest

from haop.system.resources import shipped


@pytest.fixture
def metrics() -> Any:
    """The module: it is no part of haop, but of an image."""
    spec = importlib.util.spec_from_file_location("watchers_metrics", shipped("compose") / "patroni" / "metrics.py")
    assert spec
    assert spec.loader
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_a_watcher_that_leaves_nothing_new_is_told(metrics: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a clock of its own: it takes two minutes. The clocks of the hosts play no role."""
    clock = SimpleNamespace(now=1000.0)
    monkeypatch.setattr(metrics, "time", SimpleNamespace(monotonic=lambda: clock.now))
    settings = {"port": 0, "secret": "", "folder": "/f/", "rest": {"db1": "", "db2": ""}, "sync": False}
    gathering = metrics.Gathering(None, {**settings, "watchers": {"db1": "watch-a", "db2": "watch-b"}})
    up: dict[str, dict[str, object]] = {"db1": {"xlog": {}}, "db2": {"xlog": {}}}

    def told(**revisions: str) -> list[tuple[str, str]]:
        left = [
            {
                "key": metrics.encoded(f"/f/{node}"),
                "value": metrics.encoded(json.dumps([["disk", {"node": node}, 1]])),
                "mod_revision": revision,
            }
            for node, revision in revisions.items()
        ]
        return [(name, labels["node"]) for name, labels, _ in gathering.of_watchers(left, up)]

    assert told(db1="1", db2="1") == [("disk", "db1"), ("disk", "db2")]
    clock.now += 100
    assert told(db1="2", db2="1") == [("disk", "db1"), ("disk", "db2")]
    clock.now += 100
    assert told(db1="3", db2="1") == [("disk", "db1"), ("haop_finding", "watch-b")]
    up["db2"] = {}  # a node that is down is told by other alerts
    assert told(db1="3", db2="1") == [("disk", "db1")]


def test_the_last_time_of_an_archive_that_has_stopped_stays(metrics: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its alert waits until that time is seven minutes ago."""
    clock = SimpleNamespace(now=1000.0)
    monkeypatch.setattr(metrics, "time", SimpleNamespace(monotonic=lambda: clock.now))
    settings = {"port": 0, "secret": "", "folder": "/f/", "rest": {}, "sync": False, "watchers": {"backup": "watch-a"}}
    gathering, series = metrics.Gathering(None, settings), [["haop_archive_timestamp_seconds", {}, 5]]
    left = [{"key": metrics.encoded("/f/backup"), "value": metrics.encoded(json.dumps(series)), "mod_revision": "1"}]
    assert [*gathering.of_watchers(left, {})] == series
    clock.now += 600
    assert [*gathering.of_watchers(left, {})] == series
