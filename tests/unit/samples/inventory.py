"""The projects that `haop list` shows."""

from datetime import UTC, datetime, timedelta

from haop.diagnostics.inventory.containers import UnprotectedContainer
from haop.diagnostics.inventory.problem import NO_ANSWER, Problem
from haop.diagnostics.inventory.projects import ProjectSummary, Step
from haop.diagnostics.inventory.survey import Inventory
from haop.diagnostics.inventory.whole_machine import MachineSummary
from haop.model.finding import Finding, Severity
from haop.model.health import Health
from haop.model.hint import Hint
from haop.model.offsite_verdict import OffsiteAnswer, OffsiteVerdict
from haop.model.restore_limits import Reach, RestoreLimit, RestoreLimits

NOW = datetime(2026, 1, 31, 12, tzinfo=UTC)
LATE = RestoreLimit(Reach.POINT_IN_TIME, NOW - timedelta(minutes=59, seconds=59))
WIDEST = ProjectSummary(
    name="shop-ha",
    folder="/home/deploy/applications/customers/bookshop/shop-ha",
    step=Step.PROTECTED,
    needs_up=True,
    folder_problem=Problem("its project folder is lost", "haop join"),
    error=None,
    health=Health.TWO_PRIMARIES,
    restorable=RestoreLimits(LATE, LATE),
    offsite=OffsiteVerdict(answer=OffsiteAnswer.PROVED, proved_at=NOW, lag_seconds=0),
    findings=(Finding(code="two-primaries", severity=Severity.ERROR, message="two", hint=Hint("haop up", "up")),),
)
INVENTORY = Inventory(
    at=NOW,
    projects=[WIDEST, ProjectSummary(name="wiki-ha", folder=None)],
    unprotected=[UnprotectedContainer(name="blog-db-1", image="postgres:17", folder="/srv/blog")],
    of_other_users=["mail-ha"],
    docker_problem=NO_ANSWER,
)
MACHINE = MachineSummary(findings=WIDEST.findings, gone={"old": "/srv/old"}, skipped=["media"], offsite=WIDEST.offsite)
