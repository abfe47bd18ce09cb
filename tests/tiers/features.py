"""The feature and the deployment that a case tests, or that a file implements. Both are read from the path."""

import re

from tests.tiers.groups import module, runtime

# The first that matches holds. What none matches is the cluster's life: init, up, down, status.
_FEATURES = {
    "adoption": r"adopt|applications/|journeys/",
    "move": r"[/_]move",
    "upgrade": r"upgrade",
    "backup": r"backup|rclone",
    "pooler": r"pooler|pgbouncer",
    "endpoint": r"endpoint",
    "monitoring": r"monitoring|notify",
    "logical": r"logical|agent/slots",
    "drills": r"drill",
    "django": r"django|[/_]web\b",
    "diagnostics": r"doctor|diagnostics|report/|[/_]check\b|unreplicated",
    "guard": r"guard|fast_failover|agent/(watcher|votes|fence)",
    "failover": r"failover|switchover|promot|fenc|salvage|rejoin|rebuild|[/_]wal|lost|engines/|agent/|[/_]node",
}
_DEPLOYMENTS = {
    "hosts": r"hosts|patroni|etcd|agent/",
    "compose": r"(haop|templates|tests|runtimes)/(compose|docker|applications|journeys)/|^compose/",
    "local": r"runtimes/local/",
}
_CODE = re.compile(r"(haop|templates|compose|tests(?!/unit|/tiers))/(?!.*\.md$)")


def of_case(case):
    """
    >>> of_case("tests/hosts/test_backups.py::test_a"), of_case("tests/postgres/test_rejoin.py::test_b[compose-0]")
    (('backup', 'hosts'), ('failover', 'compose'))
    """
    path = module(case)
    return _first(_FEATURES, path) or "cluster", runtime(case) or _first(_DEPLOYMENTS, path) or "local"


def of_file(path):
    """The pairs of a feature and a deployment that a change of this file can break first."""
    if not _CODE.match(path):
        return []
    feature, deployment = _first(_FEATURES, path) or "cluster", _first(_DEPLOYMENTS, path)
    # The programs of `compose/` run in containers, on one machine and over hosts.
    deployments = ["compose", "hosts"] if path.startswith("compose/") and deployment == "compose" else [deployment]
    return [(feature, each) for each in (deployments if deployment else _DEPLOYMENTS)]


def _first(patterns, path):
    return next((name for name, pattern in patterns.items() if re.search(pattern, path)), None)
