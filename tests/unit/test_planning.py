"""Pure planning: the promotion candidate, the nodes that `up` starts, and the validation of haop.toml."""

import tomllib
from typing import Any

import pytest

from haop.core.engines.streaming.converge import plan_up
from haop.core.engines.streaming.failover import candidate, require_no_primary
from haop.errors import NoPrimary, Refused
from haop.features import sidecar_kinds
from haop.model.config.spec import ClusterSpec
from haop.model.config.table import SpecError
from haop.model.service import ServiceState
from haop.model.status import NodeStatus
from tests.observed import ABSENT, FENCED, RUNNING, STOPPED, cluster, primary, standby, stopped


@pytest.mark.parametrize(
    ("nodes", "to", "chosen"),
    [
        ((stopped("db1"), standby("db2", 10), standby("db3", 20)), None, "db3"),
        ((stopped("db1"), standby("db2", 10, 30), standby("db3", 20)), None, "db2"),
        ((stopped("db1"), standby("db2", 10, timeline=2), standby("db3", 20)), None, "db2"),
        ((stopped("db1"), standby("db2", 20), standby("db3", 20)), "db3", "db3"),
        # With the same WAL, the standby that has replayed more is promoted sooner; more received WAL always wins.
        ((stopped("db1"), standby("db2", 10, 30), standby("db3", 20, 30)), None, "db3"),
        ((stopped("db1"), standby("db2", 10, 31), standby("db3", 20, 30)), None, "db2"),
        ((stopped("db1"), standby("db2", 10, 30), standby("db3", 20, 30)), "db2", "db2"),
    ],
)
def test_the_most_advanced_standby_is_promoted(nodes: tuple[NodeStatus, ...], to: str | None, chosen: str) -> None:
    assert candidate(cluster(*nodes), to) == chosen


def test_promotion_is_refused_with_a_live_primary_or_without_that_standby() -> None:
    with pytest.raises(Refused, match="db1 is primary and answers"):
        require_no_primary(cluster(primary("db1", 10), standby("db2", 10)))
    with pytest.raises(Refused, match="db1 is not a standby"):
        candidate(cluster(stopped("db1"), standby("db2", 10)), "db1")


@pytest.mark.parametrize(
    ("states", "primaries", "expected"),
    [
        ({"db1": ABSENT, "db2": ABSENT}, set(), ("db1", ("db2",), ())),
        ({"db1": STOPPED, "db2": STOPPED}, {"db2"}, ("db2", ("db1",), ())),
        ({"db1": RUNNING, "db2": ABSENT}, {"db1"}, (None, ("db2",), ())),
        ({"db1": FENCED, "db2": RUNNING}, {"db1", "db2"}, (None, (), ("db1",))),
        ({"db1": RUNNING, "db2": RUNNING}, {"db1"}, (None, (), ())),
        ({"db1": STOPPED, "db2": RUNNING}, {"db1", "db2"}, (None, ("db1",), ())),
    ],
)
def test_plan_up(
    states: dict[str, ServiceState], primaries: set[str], expected: tuple[str | None, tuple[str, ...], tuple[str, ...]]
) -> None:
    plan = plan_up(states, frozenset(primaries), frozenset(name for name, state in states.items() if state == ABSENT))
    assert (plan.primary, plan.standbys, plan.rejoin) == expected
    assert (str(plan) == "all nodes were running") == (expected == (None, (), ()))


def test_a_node_that_runs_without_data_is_not_taken_for_a_primary() -> None:
    empty = frozenset({"db2"})
    assert plan_up({"db1": STOPPED, "db2": RUNNING}, frozenset({"db1"}), empty).primary == "db1"
    both = frozenset({"db1", "db2"})
    plan = plan_up({"db1": RUNNING, "db2": RUNNING}, frozenset(), both)
    assert (plan.resume, plan.primary, plan.standbys, plan.rejoin) == ((), None, (), ()), "the first initialises"
    assert plan_up({"db1": STOPPED, "db2": RUNNING}, frozenset(), both).primary == "db1"


def test_up_does_not_guess_which_of_two_primaries_is_ahead() -> None:
    with pytest.raises(NoPrimary, match="db1 and db2 all have a primary's data"):
        plan_up({"db1": STOPPED, "db2": STOPPED}, frozenset({"db1", "db2"}), frozenset())


def test_up_never_starts_a_fenced_primary_on_its_own() -> None:
    with pytest.raises(NoPrimary, match="fenced"):
        plan_up({"db1": FENCED, "db2": STOPPED}, frozenset({"db1"}), frozenset())


GOOD = """
[cluster]
name = "shop"
postgres = 18
[database]
name = "shop"
owner = "shop"
[[nodes]]
name = "db1"
port = 5432
[[nodes]]
name = "db2"
port = 5433
"""


def read(text: str) -> ClusterSpec:
    return ClusterSpec.from_toml(tomllib.loads(text), sidecar_kinds())


def test_minimal_config_takes_the_defaults() -> None:
    spec = read(GOOD)
    assert (spec.durability, spec.objectives.write_recovery_seconds, spec.node("db2").port) == ("async", 5.0, 5433)


@pytest.mark.parametrize(
    ("old", "new", "problem"),
    [
        ('name = "shop"\npostgres', "postgres", "cluster.name: missing"),
        ("postgres = 18", "postgres = 14", "cluster.postgres: expected 15, 16, 17, 18 or 19, not 14"),
        ("postgres = 18", 'postgres = 18\ndurabilty = "sync"', "unknown key; did you mean 'durability'?"),
        (
            "postgres = 18",
            'postgres = 18\nruntime = "nomad"',
            "cluster.runtime: expected compose, local, hosts or container",
        ),
        ('"db2"', '"db1"', "nodes\\[1\\].name: 'db1' is already the name of nodes\\[0\\]"),
        ("5433", "5432", "nodes\\[1\\].port: 5432 is already the port of node 'db1'"),
        ("5433", "70000", "nodes\\[1\\].port: expected a whole number from 1 to 65535"),
        ("5433", "true", "nodes\\[1\\].port: expected a whole number"),
        ('owner = "shop"', 'owner = "public"', "database.owner: 'public' is reserved by PostgreSQL"),
        (
            "[database]",
            '[objectives]\nwrite_recovery = "soon"\n[database]',
            "objectives.write_recovery: expected a duration",
        ),
        (
            "[database]",
            "[postgres.parameters]\nport = 1\n[database]",
            "postgres.parameters.port: haop sets this itself",
        ),
        # Values that PostgreSQL parses, but with which it does not start, or standbys cannot follow.
        (
            "[database]",
            "[postgres.parameters]\nmax_connections = 3\n[database]",
            "max_connections: expected at least 4: 3 of them are reserved",
        ),
        (
            "[database]",
            "[postgres.parameters]\nmax_wal_senders = 2\n[database]",
            "max_wal_senders: expected at least 3",
        ),
        (
            "[database]",
            "[postgres.parameters]\nmax_replication_slots = 1\n[database]",
            "max_replication_slots: expected at least 2",
        ),
        ("[database]", "[patroni]\nfast_failover = true\n[database]", 'patroni: only with runtime = "hosts"'),
        ("[database]", "[nonsense]\n[database]", "nonsense: unknown key"),
    ],
)
def test_invalid_config_key_is_named(old: str, new: str, problem: str) -> None:
    assert old in GOOD
    with pytest.raises(SpecError, match=problem):
        read(GOOD.replace(old, new, 1))


def test_parameters_become_text_as_postgresql_reads_it() -> None:
    text = GOOD + '[postgres.parameters]\nmax_connections = 200\njit = false\nshared_buffers = "1GB"\n'
    expected: dict[str, Any] = {"max_connections": "200", "jit": "off", "shared_buffers": "1GB"}
    assert read(text).parameters == expected
