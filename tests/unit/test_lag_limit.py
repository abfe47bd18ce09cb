"""The findings about `patroni.maximum_lag_on_failover`."""

import json

import pytest

from haop.core.engines.patroni import lag
from haop.core.engines.patroni.survey import EtcdKeys
from tests.observed import cluster, primary, standby, stopped

KEYS = {"config": json.dumps({"maximum_lag_on_failover": 100}), "status": json.dumps({"optime": 500})}
ABOVE, PREVENTS = ["lag-above-limit"], ["lag-prevents-failover"]


@pytest.mark.parametrize(
    ("nodes", "more", "expected"),
    [
        pytest.param([primary("db1", 500), standby("db2", 399)], {}, ABOVE, id="above the limit"),
        pytest.param([primary("db1", 500), standby("db2", 10, 400)], {}, [], id="received, not replayed"),
        pytest.param([primary("db1", 500), standby("db2"), standby("db3", 500)], {}, [], id="one is near"),
        pytest.param([primary("db1", 500), stopped("db2")], {}, [], id="no standby"),
        pytest.param([stopped("db1"), standby("db2", 399)], {}, PREVENTS, id="no primary"),
        pytest.param([stopped("db1"), standby("db2", 400)], {}, [], id="Patroni is about to promote"),
        pytest.param([stopped("db1"), standby("db2")], {"leader": "db1"}, [], id="the lease has not expired"),
    ],
)
def test_a_lag_is_reported_if_patroni_would_promote_no_standby(nodes, more, expected):
    assert [each.code for each in lag.findings(cluster(*nodes), EtcdKeys(KEYS | more))] == expected
