"""Ends the rehearsal of a restored machine: it replaces production."""

from haop.backup.config import Offsite
from haop.backup.service import OffsiteStore, started
from haop.core.cluster import Cluster
from haop.core.operations import up
from haop.core.operations.status import Assessment
from haop.core.project.audit import record
from haop.errors import HaopError
from haop.restore.machine.plan import END_REHEARSAL, rehearsal_edit
from haop.restore.preflight import Preflight
from haop.system.dialogue import Operator


def plan(cluster: Cluster) -> str:
    """Return the sentence that says what `confirm` would do."""
    name = cluster.project.spec.name
    if not cluster.project.spec.rehearsal:
        return f"{name} is production already; start what does not run"
    return (
        f"make {name} production: it sends the heartbeat, deletes expired backups in the store, reaches its foreign "
        "servers, and runs its jobs, after a restart if those need one"
    )


def check(cluster: Cluster, checks: Preflight, operator: Operator) -> str | None:
    """Look for another machine's writes since the restore. Return any question that must precede `confirm`."""
    if not cluster.project.spec.rehearsal:
        return None
    try:
        later = _later_writes(cluster, operator)
    except (HaopError, OSError) as error:
        message = f"haop cannot tell whether production has gone on since the restore: {error}"
        hint = "once the store answers, look for a backup history with later writes: haop backup list --offsite"
        operator.warn(message, hint)
        checks.unknown(message, hint)
        return "Make it production, although it may lack later writes?"
    if not later:
        return None
    message = f"this database lacks what another machine has written since the restore: {'; '.join(later)}"
    operator.warn(message, f"to get those writes, {END_REHEARSAL}; then: haop restore machine URL")
    checks.note(message)
    return "Make it production without those writes?"


def confirm(cluster: Cluster, operator: Operator) -> tuple[Cluster, Assessment]:
    """Start the heartbeat and the jobs of the database, and let the offsite service prune. Safe to repeat."""
    was_rehearsal, cluster = cluster.project.spec.rehearsal, cluster.edited(rehearsal_edit(is_rehearsal=False))
    assessment = up.up(cluster, operator, (lambda _plan: True) if was_rehearsal else operator.consent)
    if was_rehearsal:
        record(cluster.project, "restore --production", "this project replaces production")
    return cluster, assessment


def _later_writes(cluster: Cluster, operator: Operator) -> list[str]:
    """Describe the store's lineages, other than rehearsals, that were written after this project's first event."""
    since = next((event.at for event in cluster.project.events()), None)
    if not (since and Offsite.name in cluster.project.spec.sidecars):
        return []
    with operator.step("list the offsite store"), started(cluster, Offsite.name):
        others = [each for each in OffsiteStore.of(cluster).lineages() if not each.rehearsal]
    return [f"backup history {each}" for each in others if each.last_write and each.last_write > since]
