"""`haop restore`, `copy`, `rebuild` and `up --from-backup`: their steps in order, with the questions between them."""

from collections.abc import Callable
from dataclasses import replace

from haop.backup import from_backup, restore, sequences
from haop.backup.config import archive_with_files
from haop.backup.recovery import Recovery
from haop.backup.store import outdated_files
from haop.core.cluster import Cluster
from haop.core.cluster.feature import features
from haop.core.operations import placement, rejoin, up, up_steps
from haop.core.operations.status import Assessment
from haop.core.project import differences, locks
from haop.errors import HaopError
from haop.model.hint import Hint
from haop.system.dialogue import Operator, on_interrupt
from haop.system.tolerance import tolerated

WRITABLE = "the database takes writes: the application need not wait for the remaining steps"


def with_sequences(cluster: Cluster, plan: restore.Plan, operator: Operator, *, keep: bool | None) -> restore.Plan:
    """Return the plan with the choice whether the sequences keep their highest values; warn if they go back.

    Without a choice in `keep`, a person at a terminal is asked; a script gets the sequences of the target.
    """
    if keep is False:
        return plan
    found = sequences.survey(cluster, is_required=bool(keep))
    if found.problem:
        operator.warn(
            f"the present sequences cannot be read ({found.problem}): {sequences.REISSUED}", sequences.SKIP_AHEAD
        )
    if not found.databases:
        return plan
    if keep is None and operator.can_answer and not operator.assumes_yes:
        operator.announce(f"If the sequences go back too, {sequences.REISSUED}.")
        keep = operator.agrees("Keep each sequence at its highest value?")
    elif keep is None:
        operator.warn(f"the sequences go back too: {sequences.REISSUED}", "to prevent that, add --keep-sequences")
    return replace(plan, keeps_sequences=bool(keep))


def restore_cluster(cluster: Cluster, plan: restore.Plan, operator: Operator) -> tuple[Assessment, str | None]:
    """Ask for confirmation, then replace the cluster's data with a restore.

    Returns the cluster's status, and a line that says where the old data are.
    """
    if not operator.assumes_yes:
        operator.remark(f"{str(plan)[0].upper()}{str(plan)[1:]}.")
        operator.confirm_name("This replaces the data of the whole cluster.", cluster.project.spec.name)
    restoring = restore.ClusterRestore(cluster, plan)
    with on_interrupt(operator.caution, lambda: restoring.interrupted):
        return restoring.run(operator, operator.consent), restoring.old_data


def up_from_backup(
    cluster: Cluster,
    request: from_backup.Request,
    operator: Operator,
    report: Callable[[Recovery], None],
    *,
    prune: bool,
    fit: Callable[[Cluster, Recovery], Cluster] | None = None,
    start_application: Callable[[Cluster], None] | None = None,
) -> tuple[Cluster, Assessment]:
    """Restore a backup onto the first node, pass the recovery to `report`, and start the cluster.

    `fit` adapts a configuration that haop has written to the restored data. The user's own is only compared with the
    store's. `start_application` is called once the database takes writes; without it the operator is told so.
    """
    for feature in features(cluster.deployment):
        feature.before_up_from_backup(cluster, operator)
    cluster = placement.for_up(up_steps.adapt_configuration(cluster, operator), operator)
    recovery, origin = from_backup.restore_first_node(cluster, request, operator, compares=not fit)
    if fit:
        cluster = fit(cluster, recovery)
    else:
        with tolerated("haop.toml was not compared with the store's", HaopError, OSError, ValueError):
            outdated_files.warn(cluster.project, origin.configuration(), operator)
    report(recovery)
    if recovery.has_sequences:
        operator.warn(f"the lost data's sequences cannot be read: {sequences.REISSUED}", sequences.SKIP_AHEAD)
    if archive_with_files(cluster.project.spec.sidecars) and not request.is_for_store:
        hint = Hint(
            "if they are lost too, get each folder or volume back before you start the application, with a time "
            "before the loss: haop restore --path PATH --to-time TIME",
            "restore",
        )
        operator.warn("only the database is restored, and not the application's files", hint)

    def announce(_: Cluster) -> None:
        if recovery.has_sequences:
            operator.remark("the command of the hint above, which skips ids ahead, works from here on")
        operator.remark(WRITABLE)

    assessment = up.up(
        cluster,
        operator,
        operator.consent,
        prune=prune,
        accept_loss=request.accept_loss,
        on_writable=start_application or announce,
    )
    if problem := origin.fetch_rest():
        operator.warn(problem, "they are still there: haop backup list --offsite")
    return cluster, assessment


def start_staging_cluster(source: Cluster, cluster: Cluster, operator: Operator) -> Assessment:
    """Tell the operator how a new staging cluster differs from its source, and start it."""
    operator.remark(f"the copy differs from {source.project.root}:")
    for difference in differences.between(source.project, cluster.project, {}):
        operator.remark(f"  {difference}")
    with locks.hold_project(cluster.project, "copy"):
        return up.up(cluster, operator, lambda _: True)


def plan_rebuild(cluster: Cluster, node: str, *, with_backup: bool) -> str:
    """Return the sentence that tells the operator what a rebuild of the node would do."""
    return rejoin.plan_rebuild(cluster, node) + (f"; {restore.plan_seed(cluster)}" if with_backup else "")


def rebuild(cluster: Cluster, node: str, operator: Operator, *, with_backup: bool) -> str:
    """Clone a node again, from the primary or `with_backup` from the newest backup; return what was done."""
    state = f"unless it is a standby again, {node} still has its old data: haop status"
    with on_interrupt(operator.caution, lambda: state):
        return rejoin.rebuild(cluster, node, operator, seed=restore.seed_standby if with_backup else None)
