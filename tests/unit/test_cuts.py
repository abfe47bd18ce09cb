"""The finding about a standing cut of `fast_failover`."""

import json
from dataclasses import replace

import pytest

from haop.agent.votes import Term, Vote
from haop.core.engines.patroni import cuts
from haop.core.engines.patroni.survey import EtcdKeys
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Severity
from tests.unit.samples.hosts import document

VOTE = json.dumps(Vote(Term("db1", 7, 3, "10.0.0.1", 5432, 8008), "boot"))


def found(keys, *, on=True):
    spec = ClusterSpec.from_toml(document("h1", "h2", "h3", nodes=3))
    return list(cuts.findings(replace(spec, hosts=replace(spec.hosts, fast_failover=on)), EtcdKeys(keys)))


def test_withdrawn_vote_is_no_finding():
    assert found({"leader": "db1", "votes/db2": ""}) == []


@pytest.mark.parametrize(
    ("leader", "severity"),
    [({"leader": "db1"}, Severity.WARNING), ({"leader": "db3"}, Severity.INFO), ({}, Severity.INFO)],
)
def test_only_a_cut_from_the_current_leader_is_a_warning(leader, severity):
    (finding,) = found({**leader, "votes/db2": VOTE})
    assert (finding.code, finding.node, finding.severity) == ("fence-standing", "db2", severity)


def test_cut_that_no_watcher_would_end_names_the_option():
    (finding,) = found({"leader": "db3", "votes/db2": VOTE}, on=False)
    assert "fast_failover = true" in finding.hint
