"""What the notifier sees on a machine that has given the writes to another one."""

from dataclasses import replace

import pytest

from haop.monitoring.snapshot import Snapshot
from tests.observed import cluster, fenced, haop_toml

pytestmark = pytest.mark.quick


def codes(*nodes, has_yielded):
    unknown = {"vitals": {}, "paused": False, "events": (), "drilled_at": None, "slow": None, "is_overdue": False}
    snapshot = Snapshot(spec=haop_toml(), status=cluster(*nodes), has_yielded=has_yielded, **unknown)
    return {finding.code for finding in snapshot.findings}


@pytest.mark.parametrize(("has_yielded", "expected"), [(False, {"no-primary", "fenced"}), (True, set())])
def test_fenced_nodes_are_an_outage_unless_the_other_machine_takes_the_writes(has_yielded, expected):
    assert codes(fenced("db1"), fenced("db2"), has_yielded=has_yielded) == expected


def test_server_on_the_fenced_data_is_reported():
    node = fenced("db1")
    started_by_hand = replace(node, service=replace(node.service, intruder="process 4711"))
    assert codes(started_by_hand, fenced("db2"), has_yielded=True) == {"fence-broken"}
