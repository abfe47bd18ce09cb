"""An application's recovery figures in a drill, the cause of its delay, and the check of its health report."""

import json
from collections.abc import Sequence

import pytest

from haop.diagnostics.check.application import judge
from haop.diagnostics.check.results import Outcome
from haop.drills.ledger import Ledger, Page, WriteTarget
from haop.drills.report import Application, measure_pages
from haop.model.config.drills import is_valid_url
from haop.model.service import Endpoint
from haop.model.status import ClusterStatus
from tests.observed import NOW, cluster, primary, standby

OLD = ("127.0.0.1:5432", "db1:5432")
FAULT = 10.0


def page(begun: float, ended: float, status: int | None = 200, *, write: bool = True, error: str = "") -> Page:
    return Page(begun, ended, write, status, error)


def measured(
    pages: Sequence[Page], *, database: float | None = 0.4, targets: Sequence[WriteTarget] = ()
) -> Application:
    ledger = Ledger(fault_at=FAULT, ended_at=10.8, pages=[*pages], write_targets=[*targets])
    found = measure_pages(ledger, database_seconds=database, old=OLD)
    assert found
    return found


def test_without_pages_there_are_no_figures() -> None:
    assert measure_pages(Ledger(), database_seconds=1.0, old=OLD) is None


@pytest.mark.parametrize(
    ("pages", "expected", "failed"),
    [
        ([page(9.9, 9.95), page(10.1, 10.2, 503), page(10.3, 10.4, 503), page(10.5, 10.6)], 0.6, 2),
        ([page(9.9, 9.95), page(10.1, 10.5)], 0.5, 0),  # it waited, and nothing failed
        ([page(9.9, 10.2, None), page(10.3, 10.4)], 0.4, 1),  # it was under way when the primary failed
        ([page(9.9, 9.95), page(10.1, 10.2, 500)], None, 1),
        ([page(10.1, 10.2, 503), page(10.3, 10.4), page(10.5, 10.6, 503), page(10.7, 10.8)], 0.8, 2),
        ([page(9.0, 9.1, 500), page(9.9, 9.95), page(10.1, 10.2)], 0.2, 1),  # what failed before has another reason
    ],
)  # fmt: skip
def test_write_recovery_ends_with_the_first_lasting_success(
    pages: list[Page], expected: float | None, failed: int
) -> None:
    found = measured(pages)
    assert found.write_recovery_seconds == (None if expected is None else pytest.approx(expected))
    assert found.failed_writes == failed
    assert found.summary == (
        f"application writes {'not recovered' if expected is None else f'recovered after {expected:.2f} s'}"
    )


@pytest.mark.parametrize(
    ("pages", "expected"),
    [
        ([page(9.9, 9.95, write=False), page(10.1, 10.2, write=False)], 0.0),
        ([page(10.1, 10.2, 503, write=False), page(10.3, 10.4, write=False)], 0.4),
        ([page(9.9, 9.95, write=False)], None),
    ],
)
def test_read_recovery_is_zero_if_no_read_failed(pages: list[Page], expected: float | None) -> None:
    found = measured(pages)
    assert found.read_recovery_seconds == (None if expected is None else pytest.approx(expected))
    assert (found.writes, found.summary) == (0, "")


def test_longest_write_gap_ends_with_a_success_or_with_the_drill() -> None:
    pages = [page(9.9, 9.95), page(10.1, 10.2, 503), page(10.5, 10.6), page(10.7, 10.8)]
    assert measured(pages).longest_write_gap_seconds == pytest.approx(0.65)
    assert measured(pages[:2]).longest_write_gap_seconds == pytest.approx(0.85)
    assert measured(pages[1:2]).longest_write_gap_seconds is None
    assert measured([page(10.1, 10.2, write=False)]).longest_write_gap_seconds is None


LATE = [page(9.9, 9.95), page(10.1, 10.2, 500), page(12.0, 12.1)]


@pytest.mark.parametrize(
    ("pages", "database", "targets", "expected"),
    [
        ([page(9.9, 9.95), page(10.6, 10.7)], 0.4, [], None),
        (LATE, None, [], None),  # the database itself was not back
        (LATE, 0.05, [WriteTarget(11.0, "db1:5432")], "its connections stay on the old primary"),
        (LATE, 0.05, [WriteTarget(9.5, "db1:5432"), WriteTarget(11.0, "db2:5432")], "unknown"),
        ([page(10.1, 11.0, 500, error="psycopg.errors.ReadOnlySqlTransaction: 25006"), page(12.0, 12.1)], 0.05, [],
         "its connections stay on a read-only node (25006)"),
        ([page(10.1, 11.0, None, error='could not translate host name "db1"'), page(12.0, 12.1)], 0.05, [],
         "it cannot resolve the host name of a node (DNS)"),
        ([page(10.1, 11.0, 500, error="psycopg_pool.PoolTimeout: couldn't get a connection after 30.00 sec")], 0.05, [],
         "its connection pool has no working connection"),
        (LATE, 0.05, [], "unknown"),
    ],
)  # fmt: skip
def test_slow_application_recovery_gets_a_cause(
    pages: list[Page], database: float | None, targets: list[WriteTarget], expected: str | None
) -> None:
    cause = measured(pages, database=database, targets=targets).cause
    assert (cause is None) == (expected is None)
    assert not expected or (cause or "").startswith(expected), json.dumps(cause)


PAIR = cluster(
    primary("db1", endpoint=Endpoint("127.0.0.1", 5432)), standby("db2", endpoint=Endpoint("127.0.0.1", 5433))
)
ALONE = ClusterStatus(PAIR.nodes[:1], NOW)
BOTH = {"default": "connected", "replica": "connected"}
WRITES = {"default": "connected", "replica": "disconnected"}
OK, DIFFERENT, NOT_COMPARED = Outcome.OK, Outcome.DIFFERENT, Outcome.NOT_COMPARED


def health_report(status: object, databases: object, **more: object) -> dict[str, object]:
    return {"status": status, "databases": databases, **more}


def connected_to(place: str | None) -> dict[str, object]:
    return health_report("healthy", BOTH, details={"routes": {"default": {"connected_to": place}}})


@pytest.mark.parametrize(
    ("status", "report", "outcome", "says"),
    [
        (PAIR, health_report("healthy", BOTH), OK, "it reports healthy, which is correct"),
        (PAIR, health_report("healthy", {"default": "connected"}), OK, "which is correct: default connected"),
        (ALONE, health_report("degraded", WRITES), OK, "it reports degraded, which is correct"),
        (ALONE, health_report("healthy", WRITES), DIFFERENT, "no standby answers"),
        (ALONE, health_report("healthy", BOTH), DIFFERENT, "no standby can answer"),
        (PAIR, health_report("unavailable", BOTH), DIFFERENT, "db1 is primary and answers"),
        (PAIR, health_report("degraded", BOTH, redis="disconnected"), DIFFERENT, "connect to redis"),
        (PAIR, connected_to("127.0.0.1:5433"), DIFFERENT, "it writes over a connection to db2, but db1 is primary"),
        (PAIR, connected_to("db2:5432"), DIFFERENT, "it writes over a connection to db2, but db1 is primary"),
        (PAIR, connected_to("127.0.0.1:5432"), OK, "which is correct"),
        (PAIR, connected_to(None), OK, "which is correct"),
        (PAIR, health_report("healthy", BOTH, details={"servers": 1, "routes": []}), OK, "which is correct"),
        (
            PAIR,
            health_report("healthy", BOTH, details={"servers": [{"host": "db1:5432", "role": [1]}, None]}),
            OK,
            "which is correct",
        ),
        (PAIR, health_report("healthy", {}), NOT_COMPARED, "not a database health report"),
        (PAIR, health_report(["healthy"], BOTH), NOT_COMPARED, "not a database health report"),
        (PAIR, health_report("healthy", BOTH | {"\x1b[2J": "connected"}), NOT_COMPARED, "not a database health report"),
    ],
)
def test_health_report_is_compared_with_cluster_status(
    status: ClusterStatus, report: object, outcome: Outcome, says: str
) -> None:
    found = judge(report, status, 0.1)
    assert found.outcome is outcome, found
    assert says in found.evidence
    assert (found.hint is None) == (outcome is Outcome.OK)


@pytest.mark.parametrize(
    ("url", "path", "expected"),
    [
        ("http://127.0.0.1:8000", False, True), ("https://[::1]:8000", False, True), ("HTTP://shop.test", False, True),
        ("http://h:1/", False, False), ("http://h:1?", False, False), ("http://h:1#", False, False),
        ("http://h:1/health?x=1", True, True), ("http://h:1", True, False), ("http://:1/", True, False),
        ("http://h:0/", True, False), ("http://h:65536/", True, False), ("http://u@h/", True, False),
        ("http://h/\n", True, False), ("http://[h/", True, False), ("ftp://h/", True, False),
    ],
)  # fmt: skip
def test_url_validation(url: str, path: bool, expected: bool) -> None:
    assert is_valid_url(url, path=path) is expected
