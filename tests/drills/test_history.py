"""Stored drill reports: history, series of drills, and the list of available drills. No server runs."""

import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import jsonschema
import pytest
from rich.console import Console

from haop.cli.output import drill
from haop.core.cluster import Cluster
from haop.core.project import intent
from haop.drills import export, history, series
from haop.drills import run as repeat
from haop.drills.measure import Result, Verdict
from haop.drills.preflight import expected
from haop.drills.report import Report, store
from haop.drills.run import DrillRun
from haop.drills.scenarios import find
from haop.errors import NoPrimary
from haop.system import state_file
from tests import support
from tests.conftest import Haop
from tests.drills.sample_reports import LOSSY, MEASURED, SEEN, SETTINGS, report
from tests.schemas import validated

pytestmark = pytest.mark.quick


@pytest.fixture
def shop(folder: Path) -> Cluster:
    return support.make_project(folder / "shop")


def store_reports(cluster: Cluster, *reports: Report) -> list[Path]:
    paths = [cluster.project.dot_haop / "drills" / f"{kept.id}.json" for kept in reports]
    for path, kept in zip(paths, reports, strict=True):
        store(path, kept)
    return paths


def drawn(done: Report) -> str:
    console = Console(width=160, highlight=False, color_system=None)
    with console.capture() as capture:
        console.print(drill.report(done))
    return capture.get()


def test_stored_report_round_trips(shop: Cluster, haop: Haop) -> None:
    for kept, path in zip((report(), LOSSY), store_reports(shop, report(), LOSSY), strict=True):
        assert history.read(path) == kept
        assert haop("-C", "shop", "drill", "show", kept.id).out == drawn(kept)
    done = haop("-C", "shop", "drill", "show", "last", "--json")
    assert done.out == path.read_text()


@pytest.mark.parametrize(
    "example", sorted((Path(__file__).parent / "reports").glob("*.json")), ids=lambda path: path.stem
)
def test_reports_of_every_version_fit_their_schema_and_are_read(example: Path) -> None:
    """The published schema only grows: reports of earlier versions stay valid and can be shown."""
    document = json.loads(example.read_text())
    validated(document)
    with pytest.raises(jsonschema.ValidationError):
        validated({**document, "lost": None})
    assert "writes failed for" in drawn(history.read(example))


def test_history_is_newest_first_and_lists_damaged_reports(shop: Cluster, haop: Haop) -> None:
    assert haop("-C", "shop", "drill", "history").out == "no completed drills\n"
    whole, _ = store_reports(shop, report(), LOSSY)
    whole.with_name("cut.json").write_text(whole.read_text()[:300])
    done = haop("-C", "shop", "drill", "history")
    assert done.code == 0
    rows = [line.split() for line in done.out.splitlines() if "failover" in line]
    assert [row[0] for row in rows] == [LOSSY.id, report().id]
    assert rows[0][3:] == ["kill", "db1", "missed", "–", "3", "of", "1,200"]
    assert "cut.json" in done.err
    document = json.loads(haop("-C", "shop", "drill", "history", "--json").out)
    assert [row["lost_writes"] for row in document["drills"]] == [3, 0]
    assert [Path(row["file"]).name for row in document["damaged"]] == ["cut.json"]
    shown = haop("-C", "shop", "drill", "show", "cut")
    assert shown.code == 1
    assert "cut.json is not a drill report" in shown.err


def test_regression_is_reported_and_can_fail_a_ci_job(shop: Cluster, haop: Haop) -> None:
    slow = report(40, measured=replace(MEASURED, write_recovery_seconds=2.0))
    store_reports(shop, report(), report(30), slow)
    job = ("-C", "shop", "drill", "history", "--fail-on-regression")
    done = haop(*job)
    assert done.code == 3
    assert "kill is worse than before: writes failed for 2.0 s, before for 0.25 s" in done.out
    assert json.loads(haop(*job, "--json").out)["regressions"]
    store_reports(shop, report(50))
    assert haop(*job).code == 0, "the last run is what counts"
    store_reports(shop, replace(slow, id="20260131T100000-failover-kill", at=datetime(2026, 1, 31, 10, tzinfo=UTC)))
    assert haop(*job, "--baseline", report().id).code == 3
    store_reports(shop, replace(slow, id="20260130T100000-failover-kill", at=datetime(2026, 1, 30, 10, tzinfo=UTC)))
    assert haop(*job, "--baseline", "20260130").code == 0, "it was as slow then"
    assert haop(*job, "--baseline", "1999").code == 2


def test_application_results_are_shown_and_optional_in_old_reports(shop: Cluster, haop: Haop) -> None:
    older, seen = report(), report(30, application=SEEN)
    first, last = store_reports(shop, older, seen)
    document = json.loads(first.read_text())
    first.write_text(json.dumps({key: value for key, value in document.items() if key != "application"}))
    assert history.read(first) == older
    assert history.read(last) == seen
    kept = json.loads(last.read_text())
    del kept["application"]["longest_write_gap_seconds"]  # the first format lacked this key
    between = last.with_name("20260131T093100-failover-kill.json")
    between.write_text(json.dumps(kept))
    assert history.read(between) == replace(seen, application=replace(SEEN, longest_write_gap_seconds=None))
    done = haop("-C", "shop", "drill", "history")
    assert "Page outage" in done.out
    rows = [line.split() for line in done.out.splitlines() if "failover" in line]
    assert [row[5:-3] for row in rows] == [["passed", "0.25", "s", "1.8", "s"]] * 2 + [["passed", "0.25", "s"]]
    shown = json.loads(haop("-C", "shop", "drill", "history", "--json").out)
    assert [row["application_write_recovery_seconds"] for row in shown["drills"]] == [1.75, 1.75, None]
    assert "longest gap between write pages" in drawn(seen)
    assert "the application recovered later than its database: unknown" in drawn(seen)
    assert "pages" not in drawn(older)


def test_history_lists_completed_drills_of_alerts(shop: Cluster, haop: Haop) -> None:
    for minute, (action, outcome, detail) in enumerate(
        (
            ("drill alert no-primary", "done", "passed"),
            ("drill alert deadlocks", "done", "missed: no message: [x]"),
            ("drill alert deadlocks", "interrupted", None),
            ("drill failover kill", "done", "passed"),
        )
    ):
        shop.project.record(action, outcome, at=datetime(2026, 1, 31, 9, minute, tzinfo=UTC), detail=detail)
    assert json.loads(haop("-C", "shop", "drill", "history", "--json").out)["alerts"] == [
        {"at": "2026-01-31T09:01:00.000+00:00", "alert": "deadlocks", "verdict": "missed", "reason": "no message: [x]"},
        {"at": "2026-01-31T09:00:00.000+00:00", "alert": "no-primary", "verdict": "passed", "reason": None},
    ]
    assert "no message: [x]" in haop("-C", "shop", "drill", "history").out
    store_reports(shop, report())
    both = haop("-C", "shop", "drill", "history").out
    assert both.index(report().id) < both.index("deadlocks") < both.index("no-primary")


def test_deleting_the_data_removes_their_records_and_keeps_the_reports(shop: Cluster, haop: Haop) -> None:
    (stored,) = store_reports(shop, report())
    intent.begin(shop.project, "drill failover kill", "db1")
    names = ("trends.json", "restoring", "guard/timeline", "guard/last", "guard/behind.json", "guard/state.json")
    for name in names:
        state_file.replace(shop.project.dot_haop / name, "{}")
    (shop.project.dot_haop / "salvage" / "db1-20260131T091500").mkdir(parents=True)
    assert haop("-C", "shop", "down").code == 0
    assert intent.read(shop.project)
    done = haop("-C", "shop", "down", "--volumes", "--yes")
    assert (done.code, "kept the discarded WAL" in done.out) == (0, True)
    assert "interrupted" not in haop("-C", "shop", "status").out
    assert [name for name in names if (shop.project.dot_haop / name).exists()] == []
    assert stored.exists()


def test_the_history_fits_a_narrow_terminal() -> None:
    narrow = Console(width=80, color_system=None)
    with narrow.capture() as capture:
        narrow.print(drill.history([report(30, application=SEEN), LOSSY]))
    assert all(word in capture.get() for word in (report(30).id, LOSSY.id, "Lost", "1.8 s"))


def test_drill_id_can_be_abbreviated_if_unique(shop: Cluster, haop: Haop) -> None:
    none = haop("-C", "shop", "drill", "show", "last")
    assert (none.code, none.err.splitlines()[-1]) == (2, "hint:  haop drill failover")
    store_reports(shop, report(), LOSSY)
    assert haop("-C", "shop", "drill", "show", "20260131T0915").out == drawn(report())
    for wanted, says in (
        ("2026", "matches several drills"),
        ("../../haop", "there is no drill"),
        ("2026-1", "there is no drill"),
    ):
        refused = haop("-C", "shop", "drill", "show", wanted)
        assert refused.code == 2
        assert says in refused.err


OTHER: tuple[Any, ...] = (None, {}, [[]], "\ud800", 1e999, True)
DAMAGE: list[tuple[str, Any]] = [
    *((key, value) for key in report().document() for value in OTHER),
    ("bucket_span_seconds", [1]),
    ("acknowledged_per_bucket", []),
    ("at", "2026-01-31T09:15:00"),
    ("events", [{}]),
    ("settings", {**SETTINGS, "objectives": {}}),
    ("verdict", "green"),
    ("schema", "haop.drill.failover/2"),
]


def test_damaged_report_never_crashes_history(shop: Cluster, haop: Haop) -> None:
    """Each field in turn gets a wrong value: the report is either listed as damaged or still shown."""
    (path,) = store_reports(shop, report())
    for key, value in DAMAGE:
        path.write_text(json.dumps({**report().document(), key: value}))
        found = history.history(shop.project)
        assert len(found.damaged) + len(found.reports) == 1
        for whole in found.reports:
            drawn(whole)
            drill.history([whole])
    for text in ("", "[]", "nul", "[" * 100_000, '{"schema": NaN}'):
        path.write_text(text)
        assert list(history.history(shop.project).damaged) == [path]
    path.write_bytes(b"\xff\xfe")
    assert list(history.history(shop.project).damaged) == [path]


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        ("refused_writes", True, "refused_writes"),
        ("write_recovery_seconds", 1e300, "write_recovery_seconds"),
        ("acknowledged_per_bucket", [10**400], "acknowledged_per_bucket|out of range"),
        ("settings", {**SETTINGS, "objectives": {}}, "objectives"),
        ("at", "2026-01-31T09:15:00", "no time zone"),
        ("note", "\ud800", "malformed|truncated"),
    ],
)
def test_invalid_field_is_rejected_with_a_reason(key: str, value: object, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        Report.decode(json.dumps({**report().document(), key: value}).encode())


def test_drill_list_explains_unavailable_drills(shop: Cluster, haop: Haop) -> None:
    rows = json.loads(haop("-C", "shop", "drill", "list", "--json").out)["drills"]
    assert {row["name"] for row in rows if not row["available"]} == {
        "partition",
        "partition-standby",
        "crash",
        "endpoint-killed",
        "guard-killed",
        "host-down",
        "etcd-member",
        "etcd-majority",
        "partition-peers",
        "partition-one-way",
        "restore",  # without backups
    }
    assert len(rows) > 12
    assert "cannot cut the network of a node" in next(row["reason"] for row in rows if row["name"] == "partition")
    assert "not available: the local runtime cannot cut" in " ".join(haop("-C", "shop", "drill", "list").out.split())


def test_series_has_percentiles_totals_and_worst_verdict() -> None:
    unclear = report(25, verdict=Verdict(Result.INCONCLUSIVE, ("no successful read after the fault",)))
    assert series.Series(fault="kill", wanted=2, reports=(report(), unclear)).worst is Result.INCONCLUSIVE
    several = series.Series(fault="kill", wanted=3, reports=(report(), unclear, LOSSY))
    assert several.worst is Result.MISSED
    document = several.document()
    assert document["lost_writes"] == 3
    assert document["write_recovery_seconds"] == {"p50": 0.25, "p95": None, "max": None}
    assert series.spread([float(figure) for figure in range(1, 101)]) == series.Spread(50, 95, 100)


def test_missing_runs_make_a_series_inconclusive() -> None:
    short = series.Series(fault="kill", wanted=3, reports=(report(),), stopped="db2 is away")
    never = series.Series(fault="pause", wanted=1, reports=())
    suite = series.Suite(series=(short, never), stopped="db2 is away")
    assert (short.worst, never.worst, suite.worst) == (Result.INCONCLUSIVE,) * 3
    assert short.worst_run == report()
    assert 'errors="3"' in export.junit(suite)
    assert 'message="not run: db2 is away"' in export.junit(suite)
    assert "- ended early: db2 is away" in export.markdown(suite)
    endless = report(30, measured=replace(MEASURED, write_recovery_seconds=None))
    assert series.Series(fault="kill", wanted=2, reports=(endless, report())).worst_run == endless


@pytest.mark.parametrize(
    ("ending", "code", "stopped"),
    [(NoPrimary("db2 is away"), 4, "db2 is away"), (KeyboardInterrupt(), 130, "interrupted"), (None, 3, None)],
)
def test_a_series_that_ends_early_shows_what_was_measured(
    haop: Haop, monkeypatch: pytest.MonkeyPatch, ending: BaseException | None, code: int, stopped: str | None
) -> None:
    def some(*_: object) -> Iterator[Report]:
        yield report()
        yield LOSSY
        if ending:
            raise ending

    def steady(run: DrillRun) -> None:
        run.ledger.old_primary = run.ledger.target = "db1"

    assert haop("init", "shop", "--runtime", "local").code == 0
    monkeypatch.setattr(repeat.Plan, "run", some)
    monkeypatch.setattr(DrillRun, "require_steady_state", steady)
    done = haop("-C", "shop", "drill", "failover", "--repeat", "5", "--yes", "--json")
    assert done.code == code
    document = json.loads(done.out)
    assert document["stopped"] == stopped
    assert [row["id"] for row in document["drills"]] == [report().id, LOSSY.id]


def test_corrupt_intent_file_is_still_read(shop: Cluster) -> None:
    for text in ("", "[]", "{}", '{"action": 1, "node": 2, "at": 3}', "\x00"):
        (shop.project.dot_haop / "open.json").write_text(text)
        assert (found := intent.read(shop.project))
        assert found.node == "unknown"


@pytest.mark.parametrize(("seconds", "fault", "best"), [(0.5, "pause", 0.55), (10, "pause", 10.05), (10, "kill", 0.05)])
def test_expected_recovery_time_includes_stopped_after(shop: Cluster, seconds: float, fault: str, best: float) -> None:
    spec = shop.project.spec
    project = replace(shop.project, spec=replace(spec, guard=replace(spec.guard, stopped_after_seconds=seconds)))
    found = expected(Cluster.of(project), find(fault), guarded=True).write_recovery_seconds
    assert found
    assert found[0] == pytest.approx(best)
