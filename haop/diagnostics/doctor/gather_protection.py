"""Examines what protects the cluster: whether the guard would start, backups restore, and messages be sent."""

from datetime import UTC, datetime

from haop.backup import commands as backups
from haop.backup.repository import Health
from haop.core.cluster import Cluster
from haop.core.project import CONFIG, ENV, Project
from haop.core.state.records import pairing
from haop.core.state.records.pairing import Pairing
from haop.diagnostics.doctor import gather_files
from haop.diagnostics.doctor.facts import ALERT, FOLLOWER, ProtectionFacts
from haop.diagnostics.doctor.gather_project import from_here
from haop.drills import history
from haop.drills.measure import Result
from haop.drills.report import Promoter
from haop.errors import HaopError
from haop.guard import boot, process, systemd
from haop.model.config.sections import NOTIFY_URLS
from haop.model.finding import Gap
from haop.monitoring import stored
from haop.monitoring.config import service_name
from haop.monitoring.feature import obstacle


def examine(project: Project, cluster: Cluster) -> ProtectionFacts:
    own = pairing.read(project.records) if pairing.stage_of(project.records) else None
    return ProtectionFacts(
        boot=_boot(project),
        backups=_backups(cluster),
        notifier=_notifier(cluster),
        pairing=own,
        uncopied_files=gather_files.gather_unsynced(project),
        proofs=_proofs(project) | _proof_of_follower(project, own),
    )


def _proof_of_follower(project: Project, own: Pairing | None) -> dict[str, datetime]:
    theirs = (contact := pairing.read_contact(project.records)) and contact.theirs
    follower = own if project.spec.follows else theirs
    return {FOLLOWER: datetime.fromtimestamp(follower.proved_at, UTC)} if follower and follower.proved_at else {}


def _boot(project: Project) -> tuple[str, str] | None:
    deployment = project.spec.deployment
    if deployment.has_service_network and systemd.is_disabled("docker.service"):
        return "Docker does not start at boot", "sudo systemctl enable docker"
    return boot.obstacle(project) if deployment.has_guard else None


def _backups(cluster: Cluster) -> Health | Gap:
    try:
        return backups.health(cluster)
    except (HaopError, OSError) as problem:
        return Gap(str(problem))


def _notifier(cluster: Cluster) -> tuple[str, str] | None:
    project = cluster.project
    config, env = (from_here(project.root) / name for name in (CONFIG, ENV))
    if not (project.spec.notify or service_name(project.spec)):
        return "no messages are set up", f"add [notify] to {config} and {NOTIFY_URLS}=ADDRESS to {env}, then: haop up"
    try:
        if found := obstacle(cluster) or _guard(project):
            return found
        state = stored.current_state(cluster)
    except (HaopError, OSError) as problem:
        return str(problem), "haop status"
    if not state:
        return f"the notifier does not run with this {NOTIFY_URLS}", "haop up"
    return (
        None if state["can_alert"] else ("; ".join(state["problems"]), f"correct {NOTIFY_URLS} in {env}, then: haop up")
    )


def _guard(project: Project) -> tuple[str, str] | None:
    """Return a reason and a hint if the cluster needs a guard that is stopped or stalled.

    On one machine the notifier sees the cluster through the guard.
    """
    guard = process.running_guard(project)
    is_working = guard is not None and not process.stalled(project, guard)
    return None if is_working or not project.spec.deployment.has_guard else ("the guard does not run", "haop up")


def _proofs(project: Project) -> dict[str, datetime]:
    """Return when each drill last passed.

    A run in which the drill itself promoted is left out: it proves no automatic failover.
    """
    reports = reversed(history.history(project).reports)
    unaided = (each for each in reports if each.promoted_by != Promoter.DRILL)
    passed = {each.fault: each.at for each in unaided if each.verdict.result is Result.PASSED}
    alerts = (run.at for run in history.alert_runs(project) if run.verdict is Result.PASSED)
    return passed | ({ALERT: newest} if (newest := next(alerts, None)) else {})
