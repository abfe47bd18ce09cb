"""What `haop status` says while the nodes are stopped with the application's stack."""

from datetime import UTC, datetime, timedelta
from unittest.mock import MagicMock

import pytest

from haop.steps.adoption import findings


@pytest.mark.parametrize(("stopped", "started", "has_guard", "code"), [
    (9, 1, True, "in-progress"),
    (9, 1, False, "stopped-with-stack"),
    (1, 9, True, "stopped-with-stack"),
    (99, 90, True, "stopped-with-stack"),
])  # fmt: skip
def test_status_says_to_wait_only_just_after_the_start_of_the_service(monkeypatch, stopped, started, has_guard, code):
    cluster, now = MagicMock(), datetime.now(UTC)
    state = {"Running": True, "StartedAt": (now - timedelta(seconds=started)).isoformat()}
    cluster.runtime.containers().inspect.return_value = {"State": state}
    monkeypatch.setattr(findings.application_stack, "stopped_at", lambda _: now - timedelta(seconds=stopped))
    monkeypatch.setattr(findings.process, "running_guard", lambda _: has_guard)
    monkeypatch.setattr(findings.override_record, "override_of", lambda _: None)

    assert [each.code for each in findings._stopped_with_stack(cluster, MagicMock())] == [code]
