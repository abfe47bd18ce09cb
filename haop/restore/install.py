"""The steps that every restore of a whole cluster shares: stage a backup beside the data, and activate it."""

import secrets
from collections.abc import Collection
from dataclasses import dataclass, replace
from pathlib import Path

from haop.addons.unreplicated import unlogged
from haop.backup import repository
from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from haop.core.operations import up
from haop.core.operations.status import Assessment
from haop.core.project import Project
from haop.core.project.audit import record
from haop.core.state.records import replacement
from haop.core.state.records.begun_restore import BEGUN_RESTORE, BegunRestore
from haop.restore import isolation, sequences
from haop.restore.access import trial
from haop.restore.access.records import DUE_PASSWORDS
from haop.restore.outcome import Check
from haop.restore.preflight import Preflight
from haop.restore.request import Source
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator
from haop.system.progress import Progress


@dataclass(frozen=True, slots=True, kw_only=True)
class Destination:
    """The node that starts on the restored data, as the primary."""

    cluster: Cluster
    node: str
    source: Source  # as the command line names it
    note: str  # for the history file of the new timeline
    # The command whose post-restore tasks `haop up` then does. None for a copy, which continues no cluster.
    command: str | None
    skips_ids: bool = False
    copy_of: Path | None = None  # the folder of the project that is copied


def stage(recovery: Recovery, destination: Destination, checks: Preflight, progress: Progress) -> None:
    """Recover a backup beside the node's data, and check the result. This changes nothing that runs.

    Raises:
        Refused: the recovered data fail a check.
    """
    cluster, node = destination.cluster, destination.node
    cluster.restorable()
    recovery.stage(node, progress, "primary" if destination.command else "separate", destination.note)
    checks.check_recovered(recovery)
    if destination.skips_ids and recovery.has_sequences:
        sequences.skip_ahead(cluster, node, progress)
    if cluster.project.spec.rehearsal:
        isolation.begin(cluster, node, recovery.settings.get("shared_preload_libraries", ""), progress)


def activate(
    recovery: Recovery, destination: Destination, checks: Preflight, primary: str | None = None
) -> tuple[str, str] | None:
    """Stop the nodes so that they next start on the staged data. The data of `primary` are kept.

    Returns:
        The node and the folder that keep the former data, if the engine has moved them already.
    """
    cluster, node = destination.cluster, destination.node
    begun = record_begin(cluster.project, destination.source, destination.copy_of)
    if destination.command:
        DUE_PASSWORDS.write(cluster.project, checks.due_passwords or None)
        replacement.begin(cluster.project, destination.command, are_older=True)
    moved = cluster.restorable().activate_restored_data(node, primary or node)
    activated = replace(begun, has_data=True, summary=summary(recovery), node=node, moved=moved)
    BEGUN_RESTORE.write(cluster.project, checks.stored_in(activated))
    return moved


def record_begin(project: Project, source: Source, copy_of: Path | None) -> BegunRestore:
    """Record that a restore of this source has begun, for a call that repeats it. `haop up` removes the record."""
    origin = str(copy_of) if copy_of else None
    begun = BegunRestore(target=_target_of(source), lineage=source.lineage, copy_of=origin)
    BEGUN_RESTORE.write(project, begun)
    return begun


def earlier_call(project: Project, source: Source, copy_of: Path | None = None) -> BegunRestore | None:
    """Return the record of an unfinished restore of this source. That call may have asked for the lineage."""
    begun = BEGUN_RESTORE.read_if_intact(project)
    if not begun or begun.copy_of != (str(copy_of) if copy_of else None):
        return None
    return begun if begun.target == _target_of(source) and source.lineage in {None, begun.lineage} else None


def _target_of(source: Source) -> str:
    return repr((source.target, source.store_time))


def take_over(project: Project, checks: Preflight, operator: Operator) -> str:
    """Go on from an interrupted call that has activated its data. Return what those data are."""
    begun = BEGUN_RESTORE.read_if_intact(project)
    if not (begun and begun.has_data):  # An earlier `haop up` has started them, and removed the record.
        operator.caution("an earlier call has restored the data, to its own target; they are started")
        return "the data of the earlier call"
    operator.caution(f"an earlier call has restored {begun.summary}; these data are started")
    checks.take_over(begun)
    record(project, "restore", begun.summary, node=begun.node)
    return begun.summary


def start_earlier_data(cluster: Cluster, checks: Preflight, operator: Operator) -> Assessment:
    """Start and verify the data that an interrupted call has activated. Return the cluster's status."""
    assessment = up.up(cluster, operator, lambda _plan: True)
    checks.resumed(assessment.findings)
    checks.run(Check.LOGIN, lambda: trial.of_application(cluster, operator))
    return assessment


def report_remarks(recovery: Recovery, checks: Preflight, operator: Operator, *, shown: Collection[str] = ()) -> None:
    """Warn of what a recovery has found, unless that was `shown`. The outcome repeats a loss that was accepted."""
    for remark in recovery.remarks:
        if remark not in shown:
            operator.warn(remark)
    checks.check_backup(recovery)
    if recovery.choice.missing:
        checks.note(f"the restore ends before its target, as accepted: {recovery.choice.reached}")
    for remark in recovery.unopened:
        checks.note(remark)


def report_unlogged(cluster: Cluster, when: str, checks: Preflight, operator: Operator) -> None:
    """Warn of unlogged tables and sequences, whose contents no backup has. The outcome repeats that loss."""
    for finding in unlogged.warnings(cluster, when):
        operator.warn(finding.message)
        checks.note(finding.message)


def summary(recovery: Recovery) -> str:
    """Return what a recovery has restored, for the outcome."""
    return f"{recovery.choice.summary}, from backup {recovery.choice.backup.id}"


def note_of_new_cluster(recovery: Recovery, *, is_copy: bool = False) -> str:
    """Return the note for the timeline history file that gives a restored cluster its own writer name."""
    end, _ = recovery.repository.last_segment
    writer = f"{SYSTEM_CLOCK.now():%Y%m%dT%H%M%SZ}-{secrets.token_hex(2)}"
    return repository.restore_note(recovery.repository.history, end, repository.COPY_PREFIX * is_copy + writer)
