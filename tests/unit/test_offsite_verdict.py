"""The three answers about the offsite store, and how far the store is behind."""

from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from haop.backup import limits
from haop.backup.files import findings as file_findings
from haop.backup.files.records import Status
from haop.backup.records import OffsiteDrill
from haop.backup.repository import parse_health
from haop.backup.store import findings
from haop.backup.store.verdict import Evidence, judge
from haop.model.finding import Finding, Gap, Severity
from haop.model.lsn import Lsn
from haop.monitoring.alerts import alert_of
from haop.monitoring.metrics import METRICS

NOW = datetime.fromtimestamp(10_000, UTC)
FIRST = "19700101T000100Z"
LOCAL = f"current 9990 1 0/200;restorable {FIRST}"
STORED = f"{LOCAL};copied 9950;elsewhere {FIRST}"
PASSED = OffsiteDrill(id="1", at=9000, store="present", is_restored=True)
ACKNOWLEDGED = tuple(file_findings.assess(Status(taken_at=1, names_loss=True), 3600, 1, is_local=True))


def report(text):
    return parse_health(text.split(";"))


def finding(code, node=None):
    return Finding(code=code, severity=Severity.WARNING, node=node, message=code)


def verdict(**changes):
    return judge(Evidence(**{"report": report(STORED), "store": "present", "drill": PASSED, **changes}), NOW)


@pytest.mark.parametrize(
    ("text", "until"), [("sent 9900", 9900), ("sent 9900;unsent none", 9950), ("sent 20000", 9950)]
)
def test_store_is_promised_only_what_the_archive_had_at_the_last_upload(text, until):
    """After a failover or on a slow disk, the archive may catch up just after an upload."""
    assert limits.of_store(report(f"{STORED};{text}"), NOW).until.timestamp() == until


def test_a_restore_of_this_store_is_a_proof_with_its_date():
    found = verdict(findings=[finding("backup-disk", "backup")], has_files=True, files_at=NOW)
    assert (found.answer, found.proved_at.timestamp(), found.next_step) == ("proved", 9000, None)


@pytest.mark.parametrize(
    ("drill", "why"),
    [
        (None, ""),
        (replace(PASSED, store="former"), "has changed"),
        (replace(PASSED, store="former", problems=("a table is missing",)), "has changed"),
        (replace(PASSED, is_restored=False), "no room"),
        (Gap("etcd does not answer"), "etcd"),
    ],
)
def test_without_such_a_restore_it_is_not_yet_proved(drill, why):
    found = verdict(drill=drill)
    assert (found.answer, found.proved_at, found.next_step) == ("not yet proved", None, "haop drill restore --offsite")
    assert why in (found.why or "")


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"report": report(f"{LOCAL};copied 9950")}, "have not arrived"),
        ({"report": report(f"{LOCAL};elsewhere {FIRST}")}, "have not arrived"),
        ({"report": report(f"{STORED};lacking 9990 backups/{FIRST}")}, f"lacks files of backup {FIRST}"),
        ({"report": report(f"{STORED};lacking 9990 backups")}, "no whole backup"),
        ({"report": report(f"{STORED};lacking 9990 wal/0001")}, "WAL segment 0001"),
        ({"report": report(f"{STORED};gap 200 {FIRST} 0/1 150")}, "gap"),
        ({"report": report(f"{STORED};uncopied 9990 AccessDenied")}, "AccessDenied"),
        ({"report": report(f"{STORED};copied 20000")}, "cannot tell"),
        ({"report": report(f"{STORED};restorable ")}, "no backup can be restored"),
        ({"report": None}, "unknown"),
        ({"findings": [finding("backup-behind", "backup")]}, "backup-behind"),
        ({"findings": [finding("addon-down", "offsite")]}, "addon-down"),
        ({"is_recovery_file_outdated": True}, "recovery file"),
        ({"has_files": True}, "first snapshot"),
        ({"has_files": True, "files_at": NOW, "findings": [finding("file-backup-damaged")]}, "file-backup-damaged"),
        ({"has_files": True, "files_at": NOW, "findings": ACKNOWLEDGED}, "while a mount was emptied"),
        ({"drill": replace(PASSED, problems=("a table is missing",))}, "a table is missing"),
    ],
)
def test_no_has_its_reason_and_outweighs_an_earlier_proof(changes, why):
    found = verdict(**changes)
    assert (found.answer, found.proved_at) == ("no", None)
    assert why in found.why
    assert found.next_step


def test_cause_of_a_failed_drill_comes_before_the_drill():
    failed, cause = finding("offsite-drill-failed", "offsite"), finding("file-backup-failed")
    assert verdict(findings=[failed, cause], has_files=True, files_at=NOW).why == "file-backup-failed"
    assert verdict(findings=[failed], has_files=True, files_at=NOW).why == "offsite-drill-failed"


@pytest.mark.parametrize(
    ("text", "written", "seconds"),
    [
        pytest.param(f"{LOCAL};copied 5000;unsent none", "0/200", 0, id="idle, while the store fails"),
        pytest.param(f"{LOCAL};copied 5000;unsent none", None, 0, id="stopped"),
        pytest.param(f"{LOCAL};copied 5000;unsent 1970-01-01T02:46:20.0", "0/200", 20, id="one commit after a pause"),
        pytest.param(f"{LOCAL};copied 9700;unsent 1970-01-01T02:00:00.0", "0/200", 300, id="that commit was sent"),
        pytest.param(f"{LOCAL};copied 9600", "0/200", 400, id="several segments"),
        pytest.param(f"{LOCAL};copied 9800;sent 9600", "0/200", 400, id="the archive was behind at the upload"),
        pytest.param("current 9000 1 0/200;copied 9990;unsent none", "0/300", 1000, id="the archive is stalled"),
        pytest.param("current 20000 1 0/200;copied 20000", "0/300", None, id="the clock was set back"),
        pytest.param(LOCAL, "0/200", None, id="nothing was uploaded"),
    ],
)
def test_lag_is_the_age_of_the_oldest_missing_commit_and_alerts_at_five_minutes(text, written, seconds):
    position = written and Lsn.parse(written)
    assert verdict(report=report(text), written=position).lag_seconds == seconds
    alerts = [(alert.name, alert.seconds) for alert in map(alert_of, findings.assess(report(text), position, NOW))]
    assert alerts == [("HaopOffsiteBehind", 0)] * (seconds is not None and seconds >= 300)


def test_failover_after_a_long_outage_is_no_alert_while_the_next_upload_is_awaited():
    assert [*findings.assess(report(f"{STORED};sent 9000"), Lsn.parse("0/200"), NOW)] == []


def test_host_whose_clock_is_some_seconds_ahead_keeps_its_proof():
    assert verdict(report=report(f"{STORED};current 10005 1 0/200;copied 10002")).answer == "proved"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("lacking 9800 backups", []),
        ("lacking 9700 backups", [("offsite-incomplete", "HaopFinding")]),
        ("deleted 9000 again README.txt", [("offsite-objects-deleted", "HaopOffsiteObjectsDeleted")]),
        (f"deleted 9000 lost backups/{FIRST}", [("offsite-objects-deleted", "HaopOffsiteObjectsDeleted")]),
        ("elsewhere ;lacking 9000 backups", []),  # a long first upload
        (
            "elsewhere ;lacking 9000 backups;deleted 9002 lost backups/1",
            [("offsite-incomplete", "HaopFinding"), ("offsite-objects-deleted", "HaopOffsiteObjectsDeleted")],
        ),
        ("deleted -700000 again README.txt", []),
    ],
)
def test_missing_objects_send_a_message(line, expected):
    found = findings.assess(report(f"{STORED};{line}"), None, NOW)
    assert [(each.code, alert_of(each).name) for each in found] == expected


def test_metrics_have_the_answer_its_date_and_the_lag():
    snapshot = Mock(slow=Mock(assessment=Mock(offsite=verdict())))
    samples = {each.name: [*each.samples(snapshot)] for each in METRICS if each.name.startswith("haop_offsite")}
    assert samples == {
        "haop_offsite_restorable": [
            ({"answer": "proved"}, 1),
            ({"answer": "not yet proved"}, 0),
            ({"answer": "no"}, 0),
        ],
        "haop_offsite_proved_timestamp_seconds": [({}, 9000)],
        "haop_offsite_lag_seconds": [({}, 50)],
    }
