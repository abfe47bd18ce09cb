"""Makes a recovered backup the data of a cluster. Every restore of a whole cluster does that here."""

import secrets
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass

from haop.addons.unreplicated import unlogged
from haop.backup import repository
from haop.backup.recovery import Recovery
from haop.core.cluster import Cluster
from haop.core.state.records import replacement
from haop.restore import sequences
from haop.restore.access.records import DUE_PASSWORDS
from haop.restore.preflight import Preflight
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator
from haop.system.progress import Progress


@dataclass(frozen=True, slots=True, kw_only=True)
class Destination:
    """The node that starts on the restored data, as the primary."""

    cluster: Cluster
    node: str
    note: str  # for the history file of the new timeline
    # The command whose post-restore tasks `haop up` then does. None for a copy, which continues no cluster.
    command: str | None
    skips_ids: bool = False


def install(
    recovery: Recovery,
    destination: Destination,
    checks: Preflight,
    progress: Progress,
    *,
    switch: Callable[[], AbstractContextManager[str | None]] = nullcontext,
) -> tuple[str, str] | None:
    """Recover a backup beside the node's data, check it, and stop the nodes so that they next start on it.

    The cluster is unchanged until `switch` is entered. That context surrounds the stop, and may yield the primary
    whose data are kept.

    Returns:
        The node and the folder that keep the former data, if the engine has moved them already.

    Raises:
        Refused: the recovered data fail a check.
    """
    cluster, node = destination.cluster, destination.node
    engine = cluster.restorable()
    recovery.stage(node, progress, "primary" if destination.command else "separate", destination.note)
    checks.check_recovered(recovery)
    if destination.skips_ids and recovery.has_sequences:
        sequences.skip_ahead(cluster, node, progress)
    with switch() as primary:
        if destination.command:
            DUE_PASSWORDS.write(cluster.project, checks.due_passwords or None)
            replacement.begin(cluster.project, destination.command, are_older=True)
        return engine.activate_restored_data(node, primary or node)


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
