"""The feature and the deployment that a case tests, or that a file implements. Both are read from the path."""

import re

from tests.tiers.groups import module, runtime

# The first that matches holds.
_FEATURES = {
    "second machine": r"follow(er)?[/.]|second_machine",
    "adoption": r"adopt|applications/|journeys/",
    "move": r"[/_]move",
    "upgrade": r"upgrade",
    "backup": r"backup|rclone|restore|archive",
    "pooler": r"pooler|pgbouncer",
    "endpoint": r"endpoint",
    "monitoring": r"monitoring|notify",
    "logical": r"logical|agent/slots",
    "drills": r"drill",
    "django": r"django|[/_]web\b",
    "diagnostics": r"doctor|diagnostics|report/|[/_]check\b|unreplicated",
    "guard": r"guard|fast_failover|agent/(watcher|votes|fence)",
    "failover": r"failover|switchover|promot|fenc|salvage|rejoin|rebuild|[/_]wal|lost|[/_]node|/data\.py|agent/"
    r"|engines/(?!.*(converge|findings|services|engine\.py))",
    "cluster": "",  # its life: init, up, down, status
}
# Likewise. A test that names no runtime counts for the first of its deployments.
_DEPLOYMENTS = {
    ("hosts",): r"hosts|patroni|etcd|agent/|lost_machines",
    ("compose", "hosts"): r"^compose/|haop/docker/",
    ("compose",): r"(haop|templates|tests|runtimes)/(compose|adoption|applications|journeys|follow)/",
    ("local",): r"runtimes/local/",
    ("local", "compose"): r"engines/streaming/|templates/node/",
    ("local", "compose", "hosts"): "",
}
_CODE = re.compile(r"(haop|templates|compose|tests(?!/unit|/tiers))/(?!.*\.md$)")


def of_case(case):
    """
    >>> of_case("tests/hosts/test_backups.py::test_a"), of_case("tests/postgres/test_rejoin.py::test_b[compose-0]")
    (('backup', 'hosts'), ('failover', 'compose'))
    >>> of_case("tests/journeys/test_lost_machines.py::test_c")
    ('adoption', 'hosts')
    """
    path = module(case)
    return _first(_FEATURES, path), runtime(case) or _first(_DEPLOYMENTS, path)[0]


def of_file(path):
    """The pairs of a feature and a deployment that a change of this file can break first."""
    return [(_first(_FEATURES, path), each) for each in _first(_DEPLOYMENTS, path)] if _CODE.match(path) else []


def _first(patterns, path):
    return next(name for name, pattern in patterns.items() if re.search(pattern, path))
