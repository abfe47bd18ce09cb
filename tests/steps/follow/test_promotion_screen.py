"""What `haop promote --accept-loss` prints after it has succeeded."""

from types import SimpleNamespace

import pytest
import typer

from haop.cli.output import follow, show
from haop.core.operations.status import Assessment
from haop.model.finding import Finding, Severity
from haop.model.health import Health
from haop.steps.follow.promotion_plan import PromotionKind, PromotionPlan
from tests.observed import cluster, haop_toml, primary, standby

pytestmark = pytest.mark.quick

LOST = Finding(code="commits-lost", severity=Severity.ERROR, message="acknowledged writes may be lost: on first")
FULL = Finding(code="disk-full", severity=Severity.ERROR, message="the disk of db2 is full")


@pytest.fixture
def printed(monkeypatch, capsys):
    monkeypatch.setattr(follow, "connection_lines", lambda _: ["connect:"])

    def run(*findings, refused=(), as_json=False):
        status = cluster(primary("db1"), standby("db2"))
        assessment = Assessment(status, findings, Health.DEGRADED, {}, refused_writes=refused)
        promoted = SimpleNamespace(project=SimpleNamespace(spec=haop_toml()))
        with pytest.raises(typer.Exit) as ended:
            show(follow.promoted(promoted, assessment, PromotionPlan(PromotionKind.ALONE, "first")), as_json)
        assert ended.value.exit_code == 3
        return capsys.readouterr().out

    return run


def test_accepted_loss_ends_with_the_success_and_what_remains(printed):
    text = printed(LOST)
    assert "error:" not in text
    assert text.splitlines()[-6:] == [
        "promoted: db1 on this machine takes the writes",
        LOST.message,
        "the cluster counts as degraded until all of this is done:",
        "  1. point your DNS name or load balancer at this machine",
        "  2. find out what your application must write or upload again, then: haop acknowledge",
        "  3. on first, as soon as it runs: haop follow",
    ]


def test_other_errors_stay_errors_and_json_keeps_the_loss(printed):
    assert f"error: {FULL.message}" in printed(LOST, FULL)
    assert '"commits-lost"' in printed(LOST, as_json=True)


def test_no_success_is_claimed_while_writes_are_refused(printed):
    assert "promoted:" not in printed(LOST, FULL, refused=(FULL,))


def test_new_repository_is_an_error_only_in_json(printed):
    empty = Finding(code="backup-none", severity=Severity.ERROR, message="no backup can be restored")
    assert f"warning: {empty.message}" in printed(LOST, empty)
    assert f"warning: {empty.message}" in printed(empty, FULL)
    assert '"warning"' not in printed(LOST, empty, as_json=True)
