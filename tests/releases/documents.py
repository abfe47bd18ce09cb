"""The JSON documents, and the optional keys, that the tour does not print. They need no server.

A value whose fields become keys, as by `asdict`, must be of the real class. A mock may stand for any other.
"""

import io
import json
from collections.abc import Iterator
from contextlib import redirect_stdout, suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, patch

import typer
from typer.testing import CliRunner

from haop.application.adoption_record import AdoptionRecord
from haop.backup.changes.model import Columns, Listing, Query, Unread
from haop.backup.files.protocol import Snapshot
from haop.backup.files.records import Status
from haop.backup.repository import Lineage, parse
from haop.backup.space import Estimate
from haop.backup.store.setup import StoreResult
from haop.cli.app import app
from haop.cli.machine import stack as file_commands
from haop.cli.output import (
    Result,
    adopt,
    backup,
    changes,
    check,
    cluster,
    deployments,
    doctor,
    drill_history,
    drill_results,
    follow,
    guard,
    inventory,
    machine,
    move,
    offsite_drill,
    outcome,
    protect,
    report,
    roles,
    show,
)
from haop.cli.output.status import status_document
from haop.cli.output.store_setup import with_plan, with_result
from haop.core.operations.init import Protection
from haop.core.project import Event
from haop.core.state.records.operations import Intent
from haop.core.state.records.pairing import Contact, Report, Stage
from haop.diagnostics.check.results import CheckReport, Reading, TableName, Unreadable
from haop.diagnostics.doctor.examination import Examination
from haop.diagnostics.doctor.gather_hosts import Rules
from haop.diagnostics.report import archive
from haop.diagnostics.report.parts import Part
from haop.drills import measure
from haop.drills.history import AlertRun, History
from haop.drills.ledger.records import Restoration
from haop.drills.series import Series, Suite
from haop.drills.summary import AnomalousRow
from haop.errors import NoPrimary
from haop.machine.children import Outcome
from haop.machine.records import Member, Step
from haop.model.application_report import FilesReport, FileSyncStatus
from haop.model.config.container import ContainerSpec
from haop.model.finding import Finding, Severity
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from haop.model.restore_limits import Reach, RestoreLimit, RestoreLimits
from haop.model.service import ServiceState, State
from haop.restore.drill.records import OffsiteReport
from haop.restore.outcome import Check, Kind, Remark, RestoreOutcome, Verdict
from haop.steps.follow.application.readiness import Problem, Readiness
from haop.steps.follow.drill import FollowerDrillResult
from haop.steps.move.plan import MovePlan
from haop.steps.move.request import MoveOutcome
from haop.upgrade import major, minor, rehearsal
from tests import support
from tests.cli import sample_changes, sample_status
from tests.drills import sample_reports
from tests.releases.tour import keys
from tests.unit.samples import adoption, doctor_facts
from tests.unit.samples.inventory import INVENTORY, MACHINE
from tests.unit.samples.repository import listing as sample_listing

Documents = Iterator[tuple[str, Result | dict]]

NOW = datetime(2026, 1, 31, 12, tzinfo=UTC)
ROOT = Path("/srv/shop-ha")
FINDING = Finding(code="unreachable", severity=Severity.WARNING, message="db3 does not answer", node="db3")
SPEC, _OBSERVED = sample_status.status()
SEEN = replace(_OBSERVED, findings=(FINDING,))
CLUSTER = Mock(project=SimpleNamespace(spec=SPEC, root=ROOT))
STORE = StoreResult(url="s3://backups/shop", recovery_file=ROOT / "recovery.txt", has_backup=True)
VERDICT = OffsiteVerdict(answer=OffsiteAnswer.PROVED, proved_at=NOW, lag_seconds=0)
LIMITS = RestoreLimits(RestoreLimit(Reach.POINT_IN_TIME, NOW), RestoreLimit(Reach.NOTHING))
SPACE = Estimate(database_bytes=1, month_bytes=2, year_bytes=3, has_store=True)
STORE_PLAN = Mock(access=Mock(url=STORE.url), space=SPACE, database_bytes=1, file_bytes=0)


def json_keys() -> set[str]:
    """The lines of golden/json-documents.txt."""
    groups = (_adopt, _protect, _machine, _follow, _backups, _upgrade, _drills, _diagnostics, _others)
    found = {f"{command}: {key}" for group in groups for command, each in group() for key in keys(_printed(each))}
    return {line for line in found if ".parameters." not in line}  # those names are PostgreSQL's


def _printed(result: Result | dict) -> dict:
    if isinstance(result, dict):
        return result
    with redirect_stdout(io.StringIO()) as out, suppress(typer.Exit):
        show(result, as_json=True)
    return json.loads(out.getvalue())


def _run(command: str, *arguments: str, code: int = 0) -> tuple[str, dict]:
    """Run a command in an empty folder."""
    with support.folder() as folder:
        words = ["-C", str(folder), *command.split(), *arguments, "--json"]
        done = CliRunner().invoke(app, words, catch_exceptions=False)
    assert done.exit_code == code, done.output
    return command, json.loads(done.stdout)


def _adopt() -> Documents:
    plan = replace(adoption.adoption(dump=True), space=SPACE)
    record = AdoptionRecord(container="shop-db-1", id="0f" * 32, taken=plan.taken, accounts=(), undo=())
    start = Mock(override=plan.override, remarks=plan.remarks, command="docker compose up")
    yield "adopt --dry-run", adopt.adopted(ROOT, plan, done=False)
    yield "adopt", with_result(adopt.adopted(ROOT, plan, done=True), STORE)
    yield "adopt (again)", adopt.repaired(Mock(root=ROOT, record=record, start=start), done=True)
    yield "adopt --undo", adopt.undone(ROOT, record, None, None, [ROOT / ".env"], done=True)
    with (
        patch("haop.cli.commands.adopt._require_project"),
        patch("haop.cli.commands.adopt.open_cluster"),
        patch("haop.steps.adoption.request.replace_data"),
    ):
        yield _run("adopt --afresh")


def _protect() -> Documents:
    spec = replace(SPEC, container=ContainerSpec(project="shop", service="db"))
    plan = SimpleNamespace(
        root=ROOT,
        spec=spec,
        container=spec.container,
        roles=(),
        facts=Mock(missing_settings={}, rules=()),
        mounts_without_backup=(),
        secrets=None,
    )
    seen = replace(
        SEEN,
        sidecars={"backup": ServiceState(state=State.RUNNING)},
        files_backed_up_at=NOW,
        restorable=LIMITS,
        offsite=VERDICT,
    )
    yield "protect --dry-run", with_plan(protect.plan(plan, Protection(), SPACE, is_last=True), STORE_PLAN)
    yield "protect", with_result(protect.protected(Mock(project=SimpleNamespace(spec=spec)), seen), STORE)
    yield "status", status_document(spec, seen)  # the tour has neither a protected container nor a store
    yield "protect --undo --dry-run", protect.sentence("remove all but the backups", is_last=True)
    yield "protect --undo", protect.undone("shop-db-1", ["the backups"])


def _machine() -> Documents:
    outcomes = [Outcome(name="wiki", summary="protected", details=["a note"])]
    for command in ("protect", "up", "backup", "drill restore --offsite", "restore machine"):
        yield f"{command} --all", machine.result(outcomes, ["a note"], ROOT)
    yield "protect --all --dry-run", machine.plan(["protect wiki"], is_last=True)
    recorded = Mock(snapshot_at=NOW.timestamp(), dumped=Mock(dumps={"SERVICE": Mock(at=NOW.timestamp())}))
    stack = Mock(member=Member(name="wiki", step=Step.FILES, project="wiki"), config_path=ROOT, repository=Mock())
    stack.configure_mock(
        archive=Mock(keep_seconds=60),
        findings=lambda _: [FINDING],
        verdict=lambda _: VERDICT,
        status=Mock(read=lambda: recorded),
    )
    listing = Mock(snapshots=[Snapshot(id="1", began=1, ended=2, cluster_id="", files=3)])
    with (
        patch.object(file_commands, "show") as shown,
        patch("haop.backup.files.restore.list_snapshots", return_value=listing),
    ):
        file_commands.status(stack, as_json=True, needs_guard=False)
        yield "status (only snapshots)", shown.call_args.args[0]
        file_commands.list_snapshots(stack, None, as_json=True)
        yield "backup list (only snapshots)", shown.call_args.args[0]


def _follow() -> Documents:
    at = NOW.timestamp()
    files = FilesReport(state=FileSyncStatus(term=1, since=at, copied_at=at), container="shop-files", at=at)
    own, theirs = Report(stage=Stage.FOLLOWER, term=1, files=files), Report(stage=Stage.SOURCE, term=1)
    contact = Contact(at=at, peer="other", own=own, theirs=theirs, seen_at=at)
    yield "follow", follow.followed(CLUSTER, replace(SEEN, contact=contact), tolerated=())
    yield "follow --dry-run", follow.planned("haop.follow/1", ["clone db1"])
    yield "follow --stop", follow.ended("other", is_notified=True)
    yield "promote", follow.promoted(CLUSTER, SEEN, Mock())
    yield "promote --dry-run", follow.planned("haop.promote/1", ["promote db1"])
    problem = Problem(check="images", message="an image is missing", hint=None)
    ready = Readiness(copies_files=True, problems=(problem,), is_password_checked=True)
    proof = FollowerDrillResult(
        copy_seconds=2, promotion_seconds=1, last_commit=at, last_commit_age_seconds=3, application=ready
    )
    yield "drill follower", follow.drilled(proof)


def _backups() -> Documents:
    repository = parse(sample_listing())
    lineages, files = [Lineage(name="original", repository=repository)], Status(taken_at=NOW.timestamp())
    yield "backup list", backup.with_files(backup.backups(repository, lineages), files, NOW)
    yield "backup list --offsite", backup.with_files(backup.offsite(lineages), files, NOW)
    change = replace(sample_changes.DROP, columns=Columns(dropped=("price",)))
    listing = Listing(changes=iter([change]), unread=[Unread(since=NOW, until=NOW, reason="a gap")], unknown_names=())
    yield "backup changes", changes.listed(Query(since=NOW), listing, "shop", "haop")
    version = Mock(folder=str(ROOT), service_versions=["web"], images={"web": SimpleNamespace(name="web:1", id="a")})
    deployment = Mock(
        step=Mock(before=version, after=version, services=["web"]),
        timing=Mock(started_at=NOW.timestamp()),
        moments=[Mock(at=NOW.timestamp(), reason="the start of web")],
        has_changed_schema=True,
    )
    yield "backup deployments", deployments.result([deployment])


def _upgrade() -> Documents:
    index = SimpleNamespace(database="shop", name="orders_name", kind="index", why="its collation changes")
    conversion = Mock(old=CLUSTER, new=CLUSTER, stale=[index])
    lists = dict.fromkeys(("extensions", "computed", "stale", "warnings"), ())
    rehearsed = rehearsal.Plan(conversion=conversion, outage_seconds=4, clone_seconds=9, disk_bytes=2**30, **lists)
    done = Mock(cluster=CLUSTER, assessment=SEEN, outage_seconds=4, warnings=())
    collation = Mock(database="shop", locale="en_US", recorded="2.36", indexes=[index.name], partitioned=())
    rolling = minor.Plan(
        new=CLUSTER,
        primary="db1",
        image=None,
        base=None,
        tags=(),
        build=Mock(number=180001),
        outdated={},
        changed=[(collation, "2.41")],
        is_configured=True,
    )
    with (
        patch.multiple("haop.cli.commands.upgrade", open_cluster=lambda *_, **__: CLUSTER, _reads=Mock()),
        patch.multiple("haop.upgrade.records", read=lambda _: None, read_minor=lambda _: None),
        patch("haop.upgrade.request._target"),
        patch.object(rehearsal, "rehearse", return_value=rehearsed),
        patch.object(rehearsal.Plan, "lines", return_value=()),
        patch.object(major, "upgrade", return_value=done),
        patch.object(minor, "plan", return_value=rolling),
    ):
        yield _run("upgrade --check")
        yield _run("upgrade --check --to", str(SPEC.postgres + 1))
        yield _run("upgrade --to", str(SPEC.postgres + 1), "--yes")
        yield _run("upgrade --finish")


def _drills() -> Documents:
    restoration = Restoration(backup="20260131T120000Z", expected=400, missing=0, surplus=0)
    measured = replace(
        sample_reports.MEASURED, restoration=restoration, scripts=(measure.ClientFigures(client="a.sql"),)
    )
    run = sample_reports.report(fault="restore", measured=measured)
    series = Series(fault="restore", wanted=1, reports=(run,))
    # The tour has the settings of a real run.
    yield "drill restore", {**_printed(drill_results.runs(Suite(series=(series,)))), "settings": {}}
    yield "drill suite", drill_results.runs(Suite(series=(series, series)))
    interrupted = Intent(action="switchover", node="db1", at=NOW.isoformat())
    yield "drill heal", drill_results.healed(interrupted, "db2", has_standbys=True)
    past = History(reports=(run,), damaged={ROOT / "drill.json": "it is empty"})
    alert = AlertRun(at=NOW, alert="test", verdict=measure.Result.PASSED, reason=None)
    offsite = OffsiteReport(id="1", at=NOW.isoformat(), cluster="shop", store=STORE.url, operator="ana")
    yield "drill restore --offsite", offsite_drill.report(offsite, ROOT / "drill.html")
    yield "drill history", drill_history.history(past, [alert], (), [offsite])
    with patch.multiple(
        drill_history, salvage=Mock(), ledger=Mock(), anomalous_rows=lambda *_: [AnomalousRow(1, "lost")]
    ):
        yield "drill show --rows", drill_history.rows(CLUSTER.project, ROOT / "drill.json", run)


def _diagnostics() -> Documents:
    table = Reading(
        database="shop", table=TableName("public", "orders", "orders"), answers={"db2": Unreadable("invalid page")}
    )
    yield "check", check.result(SPEC, CheckReport(at=NOW, primary="db1", checks=(), readings=(table,)))
    yield "check (no primary)", check.failure(SPEC, NoPrimary("no primary"), lambda: SEEN)
    facts = replace(doctor_facts.healthy_facts("hosts"), firewall=(Rules(hosts=("h1",), script="table inet haop {}"),))
    facts = replace(facts, assessment=replace(SEEN, offsite=VERDICT))
    yield "doctor", doctor.result(Examination(facts=facts, diagnoses=()), ())
    event = Event(at=NOW, actor="guard", action="guard failover", outcome="done")
    with patch.object(guard, "observe", return_value=SEEN):
        yield "guard status", guard.result(CLUSTER, Mock(guard=None, state={}, events=[event]))
    yield "list", inventory.result(replace(INVENTORY, machine=MACHINE))
    with support.folder() as folder:
        path = folder / "report.tar.gz"
        yield "report", report.written(path, archive.write(path, NOW, lambda: [Part("status.json", "{}")]))


def _others() -> Documents:
    yield _run("explain", FINDING.code)
    yield "(error)", _run("status", code=2)[1]
    remarks = [Remark(verdict, "a remark", "a hint", Check.ROOM) for verdict in Verdict]
    ended = RestoreOutcome(kind=Kind.COPY, restored=["the latest state"], remarks=remarks)
    checks = Mock(kind=Kind.CLUSTER, remarks=remarks)
    of_parts = ("undo", "restore rows", "restore table", "restore file", "restore deployment")
    for command in (*of_parts, "restore cluster", "restore machine"):
        yield f"{command} --dry-run", outcome.plan(checks, ["restore the latest state"])
    for command in of_parts:
        yield command, outcome.result(ended)
    for command in ("copy", "restore cluster", "restore machine"):
        yield command, outcome.result(ended, status=cluster.started(CLUSTER, SEEN))
    yield "switchover", roles.switchover(Mock(old="db1", new="db2"), [FINDING], done=True)
    arrived = Mock(cluster=CLUSTER, assessment=SEEN, expected=(), accepted=())
    yield "move", move.result(MoveOutcome(MovePlan(source=ROOT, target=Path("/srv/new")), arrived))
