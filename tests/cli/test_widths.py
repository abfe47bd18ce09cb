"""Every table on a narrow terminal: the important columns are not truncated."""

from collections.abc import Iterator
from datetime import UTC, datetime

import pytest
from rich.console import Console, RenderableType

from haop.check.results import Check, CheckReport, Outcome
from haop.cli.output import check, drill
from haop.cli.output import status as tables
from haop.drills.catalogue import drills
from haop.drills.series import Series
from haop.model.config.spec import ClusterSpec, NodeSpec
from haop.model.health import Health
from haop.model.server import Sender
from haop.model.service import Endpoint
from haop.model.status import ClusterStatus
from haop.operations.status import Assessment
from tests.drills.test_history import LOSSY, SEEN, report
from tests.observed import haop_toml, primary, slot, standby, unreachable

pytestmark = pytest.mark.quick

WIDTHS = (160, 80, 60)
NOW = datetime(2026, 1, 31, 9, 15, tzinfo=UTC)


def rendered(width: int, what: RenderableType) -> str:
    console = Console(width=width, highlight=False, color_system=None)
    with console.capture() as capture:
        console.print(what)
    text = capture.get()
    assert "…" not in text, text
    assert max(map(len, text.splitlines())) <= width, text
    return text


def status() -> tuple[ClusterSpec, Assessment]:
    """Three nodes whose cells are as long as they get."""
    spec = haop_toml(nodes=tuple(NodeSpec(f"db{n}", 32000 + n) for n in (1, 2, 3)))
    places = [Endpoint("127.0.0.1", node.port) for node in spec.nodes]
    senders = (Sender(application_name="db2", state="streaming", sync_state="potential"),)
    slots = tuple(slot(n, active=n == "db2", status="unreserved", retained=2**34 - 1) for n in ("db2", "db3"))
    observed = ClusterStatus(
        (
            primary(
                "db1", 0xFFFF_FFFF_FFFF, endpoint=places[0], timeline=12, lag_seconds=None, senders=senders, slots=slots
            ),
            standby("db2", 1, endpoint=places[1], timeline=12, lag_seconds=12345.6, receiver=None),
            unreachable("db3", "it does not answer", endpoint=places[2]),
        ),
        NOW,
    )
    return spec, Assessment(observed, (), Health.DEGRADED, {})


def rows(text: str, *names: str) -> Iterator[list[str]]:
    for name in names:
        yield next(line.split() for line in text.splitlines() if line.split()[:1] == [name])


@pytest.mark.parametrize("width", WIDTHS)
def test_status_table_is_not_truncated(width: int) -> None:
    text = rendered(width, tables.status(*status()))
    one, two, three = rows(text, "db1", "db2", "db3")
    assert one[:4] == ["db1", "127.0.0.1:32001", "primary", "running"]
    assert two[:5] == ["db2", "127.0.0.1:32002", "standby", "not", "streaming"]
    assert three[:4] == ["db3", "127.0.0.1:32003", "–", "unreachable"]
    assert ("LSN" in text) == (width == 160)


@pytest.mark.parametrize("width", WIDTHS)
def test_check_table_is_not_truncated(width: int) -> None:
    spec, _ = status()
    evidence = "10,000 rows of public.orders_of_the_last_ten_years, a token written on db1 was replayed after 3 ms"
    outcomes = {"write-refused": Outcome.OK, "replication-role": Outcome.NOT_COMPARED}
    checks = tuple(
        Check(check=name, node="db2", outcome=outcome, evidence=evidence, seconds=0.0123)
        for name, outcome in outcomes.items()
    )
    text = rendered(width, check.check(spec, CheckReport(at=NOW, primary="db1", checks=checks)))
    assert [row[:2] for row in rows(text, "write-refused", "replication-role")] == [
        ["write-refused", "db2"],
        ["replication-role", "db2"],
    ]
    assert Outcome.NOT_COMPARED in text


@pytest.mark.parametrize("width", WIDTHS)
def test_drill_report_is_not_truncated(width: int) -> None:
    done = report(buckets=(5,) * 55 + (0,) * 3 + (2,) * 2, bucket_span=(-55.0, 5.0), application=SEEN)
    text = rendered(width, drill.report(done))
    assert f"{'kill db1 ↑':>56}" in text
    assert "█" * 55 + "···" in text
    history = rendered(width, drill.history([done, LOSSY]))
    assert [row[0] for row in rows(history, done.id, LOSSY.id)] == [done.id, LOSSY.id]
    assert "missed" in history
    series = rendered(width, drill.series(Series(fault="kill", wanted=2, reports=(done, LOSSY))))
    for word in ("passed", "missed", "p50", "max", "sum"):
        assert word in series
    rendered(width, drill.catalogue(dict.fromkeys(drills())))
