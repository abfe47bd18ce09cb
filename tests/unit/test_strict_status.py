"""Which notes make `haop status --strict` exit with 3."""

import pytest

from haop.cli.output.status import result
from haop.core.operations.status import Assessment
from haop.model.finding import Finding, Severity, advice
from haop.model.health import Health
from tests.observed import cluster, haop_toml, primary, standby

DUE = Finding(code="drill-overdue", severity=Severity.INFO, message="no drill has run", hint="haop drill failover")
REMARK = Finding(code="tls-off", severity=Severity.INFO, message="no TLS")
ADVICE = advice(code="guard-not-installed", message="no start at boot", hint="haop guard install")


@pytest.mark.parametrize(("notes", "code"), [((DUE,), 3), ((REMARK, ADVICE), 0), ((ADVICE, DUE), 3)])
def test_only_a_hint_that_is_not_optional_counts(notes, code):
    assessment = Assessment(cluster(primary("db1"), standby("db2")), notes, Health.HEALTHY, {})
    assert result(haop_toml(), assessment, strict=True).exit_code == code
    assert result(haop_toml(), assessment).exit_code == 0


def test_json_has_the_documented_keys():
    assert [*ADVICE.document()] == ["code", "severity", "message", "node", "hint"]
