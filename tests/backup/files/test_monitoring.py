"""The metric and the alerts of the files' snapshots."""

from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from haop.backup.files import findings
from haop.backup.files.records import Status
from haop.core.operations.status import Assessment
from haop.model.health import Health
from haop.monitoring import alerts, metrics
from haop.monitoring.snapshot import SlowMetrics, Snapshot
from tests.observed import cluster, haop_toml, primary

pytestmark = pytest.mark.quick

HOUR, NOW = 3600, 1_800_000_000


@pytest.mark.parametrize(("at", "series"), [(datetime.fromtimestamp(NOW, UTC), [([], NOW)]), (None, [])])
def test_metric_has_the_time_of_the_newest_snapshot(at, series):
    status = cluster(primary("db1"))
    slow = Mock(SlowMetrics, assessment=Assessment(status, (), Health.HEALTHY, {}, files_backed_up_at=at))
    unknown = {"vitals": {}, "paused": False, "events": (), "drilled_at": None, "is_overdue": False}
    (metric,) = (each for each in metrics.METRICS if each.name == "haop_file_backup_timestamp_seconds")
    assert [*metrics.samples(metric, Snapshot(spec=haop_toml(), status=status, slow=slow, **unknown))] == series


@pytest.mark.parametrize(
    ("status", "alert"),
    [
        (Status(taken_at=NOW - 3 * HOUR), "HaopFilesNotBackedUp"),
        (Status(taken_at=NOW, problems={"snapshot": "why"}), "HaopFilesNotBackedUp"),
        (Status(taken_at=NOW, new_mounts=("avatars",)), "HaopFilesNotBackedUp"),
        (Status(taken_at=NOW, damage="a pack"), "HaopFinding"),
    ],
)
def test_each_finding_raises_an_alert(status, alert):
    assert [alerts.alert_of(each).name for each in findings.assess(status, HOUR, NOW, is_local=True)] == [alert]
