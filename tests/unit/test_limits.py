"""The rules for what runs out, and the rates that they get from samples."""

from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace

import pytest

from haop.cluster import limits, trends
from haop.cluster.trends import Counters, History, Sample
from haop.model.config.hosts import HostSpec, HostsSpec
from haop.model.finding import Finding, Gap, Severity
from haop.model.health import Health
from haop.model.service import DiskFacts
from haop.operations.status import Assessment, blocking_finding
from haop.postgres.stats import ServerStats
from tests.observed import NOW, cluster, haop_toml, primary, slot, standby

GB, MB = 2**30, 2**20
E, W, INFO = Severity.ERROR, Severity.WARNING, Severity.INFO
NOTHING = History((), 0.0)
CALM = ServerStats(
    connections=10,
    connections_limit=100,
    transaction_id_age=200_000_000,
    oldest_transaction_seconds=1.0,
    deadlocks=5000,
    commits=1,
    checkpoints_timed=1,
    checkpoints_requested=5000,
)


def disk(free, size=100 * GB, filesystem="/dev/vda"):
    return DiskFacts(filesystem=filesystem, free_bytes=int(free), size_bytes=size, mode=0o700, owned=True)


def minutes(values, make, *, ago=0):
    """One sample a minute, the last one `ago` minutes old."""
    samples = [Sample(at=60.0 * minute, **make(value)) for minute, value in enumerate(values)]
    return History(samples, samples[-1].at + 60 * ago)


def free(values, **when):
    return minutes(values, lambda value: {"disks": {"db1": disk(value)}}, **when)


def losing(per_hour, until, count=31):
    return [until + per_hour * minute / 60 for minute in reversed(range(count))]


def severities(findings):
    return {finding.code: finding.severity for finding in findings}


@pytest.mark.parametrize(
    ("facts", "history", "expected", "words"),
    [
        (disk(10 * GB), NOTHING, {}, ""),
        (disk(4 * GB), NOTHING, {"disk-short": E}, "4.0 GB (4 %) free"),
        (disk(20 * MB, 600 * MB), NOTHING, {"disk-short": E}, "20.0 MB (3 %)"),
        (disk(1 * GB, 5 * GB), NOTHING, {}, ""),
        (disk(45 * GB, 500 * GB), NOTHING, {"disk-short": INFO}, "(9 %)"),
        (disk(0, 0), NOTHING, {}, ""),
        (disk(20 * GB), free(losing(2 * GB, 20 * GB)), {"disk-filling": INFO}, "full in 10 h"),
        (disk(20 * GB), free(losing(GB / 2, 20 * GB)), {}, ""),
        (disk(40 * GB), free(losing(20 * GB, 40 * GB)), {}, ""),
        (disk(8 * GB), free(losing(GB / 8, 8 * GB)), {"disk-short": INFO}, "full in 2 d 16 h"),
        (disk(8 * GB), free(losing(16 * GB, 8 * GB)), {"disk-short": E, "disk-filling": INFO}, "full in 30 min"),
    ],
)
def test_disk(facts, history, expected, words):
    found = [*limits.disk(["db1"], facts, history)]
    assert severities(found) == expected
    assert all(words in finding.message for finding in found)


@pytest.mark.parametrize(
    ("history", "hours"),
    [
        pytest.param(free(losing(GB, 20 * GB)), 20, id="steady"),
        pytest.param(free([60 * GB] * 300 + losing(10 * GB, 20 * GB)), 2, id="sudden"),
        pytest.param(free(losing(GB, 20 * GB, 300) + [20 * GB] * 40), 20, id="slow, with a rest"),
        pytest.param(free([50 * GB] * 15 + [20 * GB] * 15), None, id="one large file"),
        pytest.param(free(losing(-GB, 20 * GB)), None, id="emptying"),
        pytest.param(free(losing(GB, 20 * GB, 5)), None, id="too few samples"),
        pytest.param(free(losing(GB, 20 * GB), ago=10), None, id="no guard any more"),
        pytest.param(free(losing(GB, 20 * GB), ago=-60), None, id="clock set back"),
        pytest.param(minutes(losing(GB, GB), lambda n: {"disks": {"db1": disk(n, GB, "b")}}), None, id="another disk"),
    ],
)
def test_time_left(history, hours):
    assert history.seconds_left("db1", disk(20 * GB)) == (hours and pytest.approx(hours * 3600))


def test_disks_of_the_same_name_are_one_only_on_one_host():
    disks = {"db1": disk(GB), "db2": disk(50 * GB), "db3": Gap("stopped")}
    assert [*limits.distinct_disks(haop_toml(), disks)] == [(["db1", "db2"], disk(GB))]
    spec = haop_toml(
        runtime="hosts", hosts=HostsSpec.of(tuple(HostSpec(h, f"ssh://{h}", h) for h in ("h1", "h2", "h3")))
    )
    assert [*limits.distinct_disks(spec, disks)] == [(["db1"], disk(GB)), (["db2"], disk(50 * GB))]


@pytest.mark.parametrize(
    ("slots", "facts", "expected"),
    [
        ({"db1": [slot("db2", retained=2 * GB)]}, disk(50 * GB), []),
        ({"db1": [slot("db2", retained=3 * GB)]}, disk(50 * GB), [("db2", INFO)]),
        ({"db1": [slot("db2", retained=3 * GB)]}, Gap("unknown"), [("db2", INFO)]),
        ({"db1": [slot("db2", retained=3 * GB)]}, disk(2 * GB), [("db2", W)]),
        ({"db1": [slot("db2", retained=GB)]}, disk(2 * GB, 3 * GB), [("db2", INFO)]),
        ({"db1": [slot("cdc", retained=3 * GB, physical=False)]}, disk(50 * GB), [("db1", INFO)]),
        ({node: [slot("db2", retained=3 * GB)] for node in ("db1", "db3")}, disk(50 * GB), [("db2", INFO)]),
    ],
)
def test_slots(slots, facts, expected):
    assert [(each.node, each.severity) for each in limits.slots(haop_toml(), slots, {"db1": facts})] == expected


@pytest.mark.parametrize(("days", "expected"), [(91, []), (89, [INFO]), (4, [INFO]), (2, [E]), (-1, [E])])
def test_certificates(days, expected):
    ends = {"db1": NOW + timedelta(days=days), "db2": Gap("stopped")}
    assert [finding.severity for finding in limits.certificates(ends, NOW)] == expected


def counted(name, values, timelines=None):
    pairs = zip(values, timelines or [1] * len(values), strict=True)
    return minutes(pairs, lambda pair: {"counters": {"db1": Counters(**{name: pair[0]}, timeline=pair[1])}})


@pytest.mark.parametrize(
    ("changes", "history", "expected"),
    [
        ({}, NOTHING, {}),
        ({"connections": 80}, NOTHING, {}),
        ({"connections": 81}, NOTHING, {"connections-high": INFO}),
        ({"connections": 96}, NOTHING, {"connections-high": INFO, "connections-short": INFO}),
        ({"oldest_transaction_seconds": 901}, NOTHING, {"long-transaction": INFO}),
        ({"transaction_id_age": 600_000_000}, NOTHING, {"transaction-id-age": INFO}),
        ({"transaction_id_age": 1_600_000_000}, NOTHING, {"transaction-id-age": E}),
        ({"multixact_id_age": 1_600_000_000}, NOTHING, {"transaction-id-age": E}),
        ({}, counted("deadlocks", [100, 105, 110]), {}),
        ({}, counted("deadlocks", [100, 105, 111]), {"deadlocks": INFO}),
        ({}, counted("deadlocks", [0, *[50] * 62]), {}),  # more than an hour ago
        ({}, counted("deadlocks", [100, 0, 3]), {}),  # a reset
        ({}, counted("deadlocks", [100, 106, 0, 6]), {"deadlocks": INFO}),
        ({}, counted("checkpoints_requested", [0, 5]), {}),
        ({}, counted("checkpoints_requested", [0, 3, 6]), {"checkpoints-forced": INFO}),
        ({}, counted("checkpoints_requested", [0, 50, 90, 91], [0, 0, 2, 2]), {}),  # a standby until lately
        ({}, counted("checkpoints_requested", [0, 50, 51, 52], [1, 1, 3, 3]), {}),  # primary again
    ],
)
def test_load(changes, history, expected):
    stats = replace(CALM, **changes)
    assert severities([*limits.server("db1", stats, history), *limits.primary("db1", stats, history)]) == expected


def test_no_finding_of_these_rules_blocks_a_switchover():
    found = (
        *limits.disk(["db1"], disk(GB), NOTHING),
        *limits.slots(haop_toml(), {"db1": [slot("db2", retained=3 * GB)]}, {"db1": disk(GB)}),
        *limits.certificates({"db1": NOW}, NOW),
        *limits.primary("db1", replace(CALM, transaction_id_age=2 * 10**9), NOTHING),
    )
    assert {finding.code for finding in found if finding.severity is not INFO} == limits.DANGER_CODES
    shop = SimpleNamespace(project=SimpleNamespace(spec=haop_toml()))
    assert not blocking_finding(shop, Assessment(cluster(primary("db1"), standby("db2")), found, Health.DEGRADED, {}))


def test_one_problem_of_a_node_is_listed_once():
    high, short, other = (
        Finding(code=f"connections-{code}", severity=INFO, node=node, message="")
        for code, node in (("high", "db1"), ("short", "db1"), ("high", "db2"))
    )
    assert [*limits.without_repeats([high, short, other])] == [short, other]


def test_days_of_samples_stay_few_and_keep_the_rate():
    kept = []
    for each in free(losing(GB, 20 * GB, 2000)).samples:
        kept = History([*kept, each], each.at).thinned()
    assert len(kept) < 100
    assert 5.5 * 3600 < kept[-1].at - kept[0].at <= 6 * 3600
    assert History(kept, kept[-1].at).seconds_left("db1", disk(20 * GB)) == pytest.approx(20 * 3600)


@pytest.mark.parametrize("content", [b"", b"\xff", b"[{", b"7", b'{"at": 1}', b'[{"at": 1, "disks": []}]', b"[{}]"])
def test_damaged_samples_are_no_samples(tmp_path, content):
    (tmp_path / "trends.json").write_bytes(content)
    assert trends.read(SimpleNamespace(state=tmp_path)).samples == []
