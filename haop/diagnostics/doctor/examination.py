"""Runs every registered check on the same facts, and applies the fixes."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from haop.core.operations import desired_configuration
from haop.core.project import Project
from haop.diagnostics.doctor import fixes
from haop.diagnostics.doctor.check import Check, CheckOutcome, Diagnosis, Group
from haop.diagnostics.doctor.checks.cluster import CLUSTER
from haop.diagnostics.doctor.checks.containers import CONTAINERS
from haop.diagnostics.doctor.checks.hazards import HAZARDS
from haop.diagnostics.doctor.checks.hosts import HOSTS
from haop.diagnostics.doctor.checks.machine import MACHINE
from haop.diagnostics.doctor.checks.servers import SERVERS
from haop.diagnostics.doctor.checks.settings import SETTINGS
from haop.diagnostics.doctor.checks.static import PROJECT
from haop.diagnostics.doctor.checks.trust import TRUST
from haop.diagnostics.doctor.checks.unreplicated import UNREPLICATED
from haop.diagnostics.doctor.facts import Facts
from haop.diagnostics.doctor.fixes import Fix
from haop.diagnostics.doctor.gather import gather
from haop.errors import HaopError
from haop.model import catalogue
from haop.model.config.spec import ClusterSpec
from haop.model.finding import Finding, Gap, Severity
from haop.model.health import Health

REGISTRY: tuple[Check, ...] = (
    *PROJECT,
    *MACHINE,
    *CLUSTER,
    *HOSTS,
    *HAZARDS,
    *SETTINGS,
    *SERVERS,
    *UNREPLICATED,
    *CONTAINERS,
    *TRUST,
)
# The checks for a protected container. The others are about standbys, or about what haop configures only in a cluster.
_FAMILIES_OF_ANY_SERVER = ("backup-", "connections-", "disk-", "env-", "offsite-", "stack-")
OF_ANY_SERVER = {
    "addon-down", "application-read-only", "application-refused", "checkpoints-forced", "clock-skew",
    "collation-changed", "commit-not-durable", "data-in-folder", "data-mode", "database-missing", "deadlocks",
    "definer-open", "drill-overdue", "file-backup-readable", "folder-writable", "guard-absent", "guard-stalled",
    "hba-broken", "hba-weak", "interrupted", "long-transaction", "memory-short", "no-primary", "not-applied",
    "not-durable", "not-examined", "not-ignored", "not-in-haop-toml", "other-data", "password-committed",
    "password-differs", "program-missing", "record-damaged", "refuses-haop", "role-hindered", "role-missing",
    "secrets-exposed", "secrets-readable", "slot-growing", "port-blocked", "transaction-id-age", "up-refused",
    "backups-exposed",
    "provisional-backup",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Examination:
    """The facts, and the result of each check."""

    facts: Facts
    diagnoses: tuple[Diagnosis, ...]

    @property
    def findings(self) -> tuple[Finding, ...]:
        """All findings, each problem once, errors first."""
        found = [each for diagnosis in self.diagnoses for each in diagnosis.findings]
        findings = (each for each in found if not _repeats(each, found))
        return tuple(sorted(findings, key=lambda finding: list(Severity).index(finding.severity)))

    @property
    def health(self) -> Health | None:
        """The cluster's health; None if it could not be observed."""
        return None if isinstance(self.facts.assessment, Gap) else self.facts.assessment.health

    def count(self, severity: Severity) -> int:
        return sum(finding.severity is severity for finding in self.findings)

    def ended(self, outcome: CheckOutcome) -> tuple[Diagnosis, ...]:
        """Return the checks that ended with this outcome."""
        return tuple(diagnosis for diagnosis in self.diagnoses if diagnosis.outcome is outcome)


def _repeats(finding: Finding, others: Sequence[Finding]) -> bool:
    """Return whether a finding is information that another finding about the same node gives, too."""
    entry = catalogue.find(finding.code)
    covering = entry.covered_by if entry and finding.severity is Severity.INFO else ()
    return any(other.code in covering and other.node == finding.node for other in others)


def examine(project: Project) -> Examination:
    """Gather all facts and judge them. Never fails, whatever is broken."""
    return judge(gather(project))


def _applies(check: Check, spec: ClusterSpec) -> bool:
    is_of_runtime = check.runtime in {None, spec.runtime}
    if spec.deployment.manages_nodes:
        return is_of_runtime
    return check.code in OF_ANY_SERVER or (is_of_runtime and check.code.startswith(_FAMILIES_OF_ANY_SERVER))


def judge(facts: Facts) -> Examination:
    """Run every check of this runtime; findings of `haop status` without a check are included."""
    checks = [check for check in REGISTRY if _applies(check, facts.spec)]
    known = {check.code for check in checks}
    unregistered = tuple(
        Diagnosis(code=code, group=Group.CLUSTER, findings=findings)
        for code, findings in facts.finding_codes.items()
        if code not in known
    )
    return Examination(facts, (*(check.examine(facts) for check in checks), *unregistered))


@dataclass(frozen=True, slots=True)
class FixResult:
    """A fix and its outcome: "done", "declined", or why it failed."""

    fix: Fix
    outcome: str


def apply_fixes(
    project: Project, examination: Examination, *, confirm: Callable[[Fix], bool], report: Callable[[FixResult], None]
) -> tuple[Examination, Sequence[FixResult]]:
    """Apply the fixes that `confirm` allows, even if one fails; return the new examination and the results."""
    results = []
    for fix in fixes.plan(project, examination.facts):
        results.append(FixResult(fix, _outcome(project, fix, confirm)))
        report(results[-1])
    if any(result.fix.edits_configuration for result in results):
        project = desired_configuration.read(desired_configuration.applied_project(project.root)).project
    return (examine(project) if results else examination), results


def _outcome(project: Project, fix: Fix, confirm: Callable[[Fix], bool]) -> str:
    if not confirm(fix):
        return "declined"
    try:
        fixes.apply(project, fix)
    except (HaopError, OSError) as problem:
        return f"failed: {problem}"
    return "done"
