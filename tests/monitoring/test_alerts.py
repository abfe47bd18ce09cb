"""Each alert fires when it should, and none fires on a healthy cluster; checked with promtool."""

import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import yaml
from apprise.plugins.custom_json import NotifyJSON

from haop.agent import monitor
from haop.monitoring.metrics import METRICS
from haop.system.files import shipped
from tests.conftest import REQUIRED

pytestmark = pytest.mark.quick

RULES = shipped("templates") / "monitoring/alerts.yml"
ALERTS = {rule["alert"]: rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]}
# A healthy cluster, one sample a minute. In promtool's tests, time begins at 0.
HEALTHY = {
    'up{job="haop"}': "1x200", "haop_primaries": "1x200", "haop_guard_paused": "0x200",
    "haop_synchronous_standbys": "1x200", "haop_alert_test": "0x200",
    'haop_standby_streaming{node="db2"}': "1x200", 'haop_replication_lag_bytes{node="db2"}': "100x200",
    'haop_node_primary{node="db1"}': "1x200", 'haop_node_primary{node="db2"}': "0x200",
    'haop_slot_active{node="db1",slot="haop_db2"}': "1x200", 'haop_slot_active{node="db2",slot="haop_db1"}': "0x200",
    'haop_slot_retained_bytes{node="db1",slot="haop_db2"}': "1000x200",
    'haop_connections{node="db1"}': "50x200", 'haop_connections_limit{node="db1"}': "97x200",
    'haop_oldest_transaction_seconds{node="db1"}': "3x200", 'haop_transaction_id_age{node="db1"}': "1e6x200",
    'haop_deadlocks_total{node="db1"}': "0+0x200", 'haop_checkpoints_total{node="db1",cause="timed"}': "0+1x200",
    'haop_checkpoints_total{node="db1",cause="requested"}': "0+0x200",
    "haop_last_failover_timestamp_seconds": "-10000x200", "haop_last_backup_timestamp_seconds": "0x200",
    "haop_archive_timestamp_seconds": "0+60x200", "haop_last_drill_timestamp_seconds": "0x200",
    'haop_disk_free_bytes{node="db1"}': "50e9x800", 'haop_disk_size_bytes{node="db1"}': "100e9x800",
    'haop_archive_command_failing{node="db1"}': "0x200",
    'haop_certificate_expiry_timestamp_seconds{server="db1"}': "9e9x200",
    'haop_finding{code="checksums-off",severity="info",node="db1"}': "1x200",
}  # fmt: skip
# For each alert: the series that differ from HEALTHY, and the minute by which it must fire.
FAULTS: dict[str, tuple[dict[str, str], int]] = {
    "HaopNoPrimary": ({"haop_primaries": "1x30 0x170"}, 32),
    "HaopTwoPrimaries": ({"haop_primaries": "1x30 2x170"}, 31),
    "HaopGuardAbsent": ({'up{job="haop"}': "1x30 0x170"}, 32),
    "HaopGuardPaused": ({"haop_guard_paused": "0x30 1x170"}, 92),
    "HaopFailoverHappened": ({"haop_last_failover_timestamp_seconds": "-10000x30 1860x170"}, 31),
    "HaopStandbyNotStreaming": ({'haop_standby_streaming{node="db2"}': "1x30 0x170"}, 33),
    "HaopReplicationLag": ({'haop_replication_lag_bytes{node="db2"}': "0x30 1e8x170"}, 34),
    "HaopSyncDegraded": ({"haop_synchronous_standbys": "1x30 0x170"}, 32),
    "HaopSlotInactive": ({'haop_slot_active{node="db1",slot="haop_db2"}': "1x30 0x170"}, 47),
    "HaopSlotRetention": ({'haop_slot_retained_bytes{node="db1",slot="haop_db2"}': "0x30 3e9x170"}, 37),
    "HaopDiskSoonFull": ({'haop_disk_free_bytes{node="db1"}': "50e9x30 29e9-40e6x170"}, 100),
    "HaopDiskFull": ({'haop_disk_free_bytes{node="db1"}': "50e9x30 9e9x170"}, 33),
    "HaopArchiveFailing": ({'haop_archive_command_failing{node="db1"}': "0x30 1x170"}, 37),
    "HaopCertificateExpiry": ({'haop_certificate_expiry_timestamp_seconds{server="db1"}': "9e9x30 1e6x170"}, 31),
    "HaopCertificateEnds": ({'haop_certificate_expiry_timestamp_seconds{server="db1"}': "9e9x30 1e5x170"}, 31),
    "HaopEndpointDown": ({'haop_finding{code="addon-down",severity="warning",node="endpoint"}': "_x30 1x170"}, 33),
    "HaopEndpointRestarted": (
        {'haop_finding{code="endpoint-restarted",severity="info",node="endpoint"}': "_x30 1x170"},
        31,
    ),
    "HaopWritesToStandby": ({'haop_finding{code="writes-to-standby",severity="warning",node=""}': "_x30 1x170"}, 33),
    "HaopPoolerRefused": ({'haop_finding{code="pooler-refused",severity="error",node="pooler"}': "_x30 1x170"}, 33),
    "HaopConnections": ({'haop_connections{node="db1"}': "50x30 80x170"}, 37),
    "HaopConnectionsFull": ({'haop_connections{node="db1"}': "50x30 96x170"}, 33),
    "HaopLongTransaction": ({'haop_oldest_transaction_seconds{node="db1"}': "0x30 1000x170"}, 37),
    "HaopTransactionIdAge": ({'haop_transaction_id_age{node="db1"}': "1e6x30 6e8x170"}, 42),
    "HaopDeadlocks": ({'haop_deadlocks_total{node="db1"}': "0x30 0+1x170"}, 45),
    "HaopCheckpointsForced": ({'haop_checkpoints_total{node="db1",cause="requested"}': "0x30 0+5x170"}, 60),
    "HaopBackupTooOld": ({"haop_last_backup_timestamp_seconds": "0x30 -100000x170"}, 31),
    "HaopArchiveBehind": ({"haop_archive_timestamp_seconds": "0+60x30 1800x170"}, 40),
    "HaopFinding": ({'haop_finding{code="backup-failed",severity="error",node="backup"}': "_x30 1x170"}, 37),
    "HaopAlertTest": ({"haop_alert_test": "0x30 1x170"}, 31),
    "HaopDrillOverdue": ({'haop_finding{code="drill-overdue",severity="warning"}': "_x30 1x170"}, 31),
}


def fired(where: Path, changes: dict[str, str], minute: int, only: str | None = None) -> set[str]:
    """The alerts that fire at this minute. Evaluating all rules takes seconds; `only` evaluates one."""
    tool = shutil.which("promtool")
    if not tool:
        (pytest.fail if "promtool" in REQUIRED else pytest.skip)("promtool is not on this machine")
    series = [{"series": name, "values": values} for name, values in {**HEALTHY, **changes}.items()]
    shown = [{"eval_time": f"{minute}m", "alertname": name, "exp_alerts": []} for name in ALERTS]
    rules = where / "rules.yml" if only else RULES
    if only:
        rules.write_text(yaml.safe_dump({"groups": [{"name": "one", "rules": [ALERTS[only]]}]}))
    test: dict[str, Any] = {
        "rule_files": [str(rules)],
        "evaluation_interval": "15s",
        "tests": [{"interval": "1m", "input_series": series, "alert_rule_test": shown}],
    }
    file = where / "test.yml"
    file.write_text(yaml.safe_dump(test))
    done = subprocess.run((tool, "test", "rules", str(file)), capture_output=True, text=True, check=False)
    output = done.stdout + done.stderr
    assert "alertname" in output or not done.returncode, output
    return set(re.findall(r"alertname: ?(\w+)", output))


def test_healthy_cluster_fires_no_alert(tmp_path: Path) -> None:
    assert not fired(tmp_path, {}, 30)
    assert not fired(tmp_path, {}, 180)


@pytest.mark.parametrize("name", FAULTS)
def test_alert_fires_and_resolves_with_its_cause(tmp_path: Path, name: str) -> None:
    changes, minute = FAULTS[name]
    assert name not in fired(tmp_path, changes, 29, name)
    assert name in fired(tmp_path, changes, minute, name)
    well = HEALTHY | {"haop_archive_timestamp_seconds": "12060+60x200"}
    then = {series: f"{values} {well.get(series, 'stale')}" for series, values in (HEALTHY | changes).items()}
    assert name not in fired(tmp_path, then, 300, name)


def test_stopped_pooler_fires_an_alert(tmp_path: Path) -> None:
    stopped = {'haop_finding{code="addon-down",severity="warning",node="pooler"}': "_x30 1x170"}
    assert fired(tmp_path, stopped, 33) == {"HaopPoolerRefused"}


def test_every_alert_is_tested_and_uses_existing_metrics() -> None:
    assert {*FAULTS} == {*ALERTS}
    known = {metric.name for metric in METRICS} | {"haop_alert_test"}  # haop/agent/monitor.py adds it
    for name, rule in ALERTS.items():
        assert {*re.findall(r"haop_\w+", rule["expr"])} <= known, name


@pytest.mark.quick
@pytest.mark.parametrize("name", ALERTS)
def test_alert_description_has_a_remedy_and_no_link(name: str) -> None:
    """tests/cli/test_docs.py checks that the commands exist."""
    notes = ALERTS[name]["annotations"]
    assert notes.keys() == {"summary", "description"}
    assert re.search(r"\bhaop [a-z]+|\bpg_[a-z_]+", notes["description"]), "no command, view or function"
    assert "://" not in "".join(notes.values())


@pytest.mark.quick
@pytest.mark.filterwarnings("ignore:.imghdr. is deprecated")  # a plugin of Apprise imports it
def test_the_monitor_sends_the_remedy_as_the_body(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HAOP_CLUSTER", "shop")
    for name, value in {"SECRETS": tmp_path, "STATE": tmp_path, "POOL": ThreadPoolExecutor()}.items():
        monkeypatch.setattr(monitor, name, value)
    (tmp_path / "addresses").write_text("json://127.0.0.1/")
    sent = []
    monkeypatch.setattr(NotifyJSON, "notify", lambda _self, title, body, **_: sent.append((title, body)) or True)
    rule = ALERTS["HaopGuardPaused"]
    alert = {
        "status": "firing",
        "fingerprint": "1",
        "annotations": rule["annotations"],
        "labels": {"alertname": rule["alert"], **rule["labels"]},
    }
    with monitor.POOL:
        assert monitor.notify(alert)
        assert monitor.notify(alert | {"status": "resolved"})
    assert sent == [
        ("shop: The guard has been paused for an hour", rule["annotations"]["description"]),
        ("shop: no longer seen: The guard has been paused for an hour", "The alert has ended."),
    ]
