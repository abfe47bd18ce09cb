"""The metrics that the watchers of several hosts aggregate (compose/patroni/metrics.py)."""

import importlib.util
import json
from types import SimpleNamespace
from typing import Any

import pytest

from haop.system.files import shipped


@pytest.fixture
def metrics() -> Any:
    """The module, loaded by path: it belongs to an image, not to the haop package."""
    spec = importlib.util.spec_from_file_location("watchers_metrics", shipped("compose") / "patroni" / "metrics.py")
    assert spec
    assert spec.loader
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_stale_watcher_is_reported(metrics: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a fake clock, because it takes two minutes. The clocks of the hosts do not matter."""
    clock = SimpleNamespace(now=1000.0)
    monkeypatch.setattr(metrics, "time", SimpleNamespace(monotonic=lambda: clock.now))
    settings = {"port": 0, "secret": "", "folder": "/f/", "rest": {"db1": "", "db2": ""}, "sync": False}
    gathering = metrics.Gathering(None, {**settings, "watchers": {"db1": "watch-a", "db2": "watch-b"}})
    up: dict[str, dict[str, object]] = {"db1": {"xlog": {}}, "db2": {"xlog": {}}}

    def gathered(**revisions: str) -> list[tuple[str, str]]:
        left = [
            {
                "key": metrics.encoded(f"/f/{node}"),
                "value": metrics.encoded(json.dumps([["disk", {"node": node}, 1]])),
                "mod_revision": revision,
            }
            for node, revision in revisions.items()
        ]
        return [(name, labels["node"]) for name, labels, _ in gathering.of_watchers(left, up)]

    assert gathered(db1="1", db2="1") == [("disk", "db1"), ("disk", "db2")]
    clock.now += 100
    assert gathered(db1="2", db2="1") == [("disk", "db1"), ("disk", "db2")]
    clock.now += 100
    assert gathered(db1="3", db2="1") == [("disk", "db1"), ("haop_finding", "watch-b")]
    up["db2"] = {}  # other alerts report a node that is down
    assert gathered(db1="3", db2="1") == [("disk", "db1")]


def test_last_archive_timestamp_is_kept_after_the_archive_stops(metrics: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its alert fires only when that timestamp is seven minutes old."""
    clock = SimpleNamespace(now=1000.0)
    monkeypatch.setattr(metrics, "time", SimpleNamespace(monotonic=lambda: clock.now))
    settings = {"port": 0, "secret": "", "folder": "/f/", "rest": {}, "sync": False, "watchers": {"backup": "watch-a"}}
    gathering, series = metrics.Gathering(None, settings), [["haop_archive_timestamp_seconds", {}, 5]]
    left = [{"key": metrics.encoded("/f/backup"), "value": metrics.encoded(json.dumps(series)), "mod_revision": "1"}]
    assert [*gathering.of_watchers(left, {})] == series
    clock.now += 600
    assert [*gathering.of_watchers(left, {})] == series
