"""Decisions from Patroni's answers: the standby for a switchover, and which promotion was a failover."""

from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from haop.core.engines.nodes import choose
from haop.core.engines.patroni import findings
from haop.core.engines.patroni.roles import is_worth_waiting, ready
from haop.core.project import Event
from haop.core.project.audit import promotion_events
from haop.errors import ConnectionFailed
from haop.model.finding import Severity
from haop.model.service import Endpoint
from tests.observed import cluster, primary, standby, stopped

HEALTHY = cluster(primary("db1"), standby("db2"), standby("db3"))
STARTING = cluster(primary("db1"), standby("db2", receiver=None), standby("db3"))
STOPPED = cluster(primary("db1"), stopped("db2"), standby("db3"))
PAUSED = cluster(primary("db1"), standby("db2", receiver=None, replay_wait_event="RecoveryPause"), standby("db3"))


@pytest.mark.parametrize(("status", "db2", "sync", "expected"), [
    (HEALTHY, {"role": "quorum_standby"}, True, {"db2"}),
    (HEALTHY, {"role": "replica"}, True, set()),
    (HEALTHY, {"role": "replica"}, False, {"db2"}),
    (HEALTHY, {"role": "replica", "tags": {"nofailover": True}}, False, set()),
    (STARTING, {"role": "quorum_standby"}, True, set()),
])  # fmt: skip
def test_a_standby_is_ready_if_it_streams_and_patroni_would_promote_it(status, db2, sync, expected):
    assert ready(status, [{"name": "db1", "role": "leader"}, {"name": "db2", **db2}], sync=sync) == expected


@pytest.mark.parametrize(("status", "found", "to", "expected"), [
    (HEALTHY, {"db3"}, None, False),
    (HEALTHY, {"db3"}, "db2", True),
    (HEALTHY, set(), None, True),
    (HEALTHY, set(), "db1", False),
    (STARTING, {"db3"}, None, True),
    (STOPPED, {"db3"}, None, False),
    (STOPPED, {"db3"}, "db2", False),
    (PAUSED, {"db3"}, "db2", False),
    (cluster(stopped("db1"), standby("db2", receiver=None)), set(), None, False),
])  # fmt: skip
def test_switchover_waits_only_for_a_standby_that_will_be_ready(status, found, to, expected):
    assert is_worth_waiting(status, found, to) is expected


@pytest.mark.parametrize("name", ["db2", "db3"])
def test_a_switchover_prefers_the_standby_that_is_ready(name):
    assert choose(HEALTHY, None, {name}).new == name


def at(minute):
    return datetime(2026, 1, 1, 0, minute, tzinfo=UTC)


def test_a_promotion_is_a_failover_unless_a_command_asked_for_it_or_the_primary_stayed():
    seen = enumerate(["db2", "db2", "db1", "db3"], 2)
    history = [[1, 16, "no reason"], *([line, 16, "no reason", at(line).isoformat(), node] for line, node in seen)]
    commands = [
        Event(at=at(minute).replace(second=5), actor="ops", action=action, outcome="done", duration_seconds=10)
        for minute, action in ((4, "switchover"), (5, "drill kill"))
    ]
    assert [(event.at, event.action, event.node) for event in promotion_events(history, commands)] == [
        (at(2), "failover", "db2"),
        (at(3), "promotion", "db2"),
        (at(4), "promotion", "db1"),
        (at(5), "failover", "db3"),
    ]


@pytest.mark.parametrize("has_quorum", [True, False])
def test_etcd_that_cannot_be_read_is_a_gap_and_not_the_end_of_its_findings(monkeypatch, has_quorum):
    nodes = Mock(voters=lambda: [Endpoint("h1", 2379)])
    monkeypatch.setattr(findings.client, "has_quorum", lambda *_: has_quorum)
    monkeypatch.setattr(findings.client, "read_prefix", Mock(side_effect=ConnectionFailed("no answer")))
    found = findings.differences(nodes, Mock(nodes=()))
    assert [(each.code, each.severity) for each in found] == [("not-examined", Severity.INFO)]
