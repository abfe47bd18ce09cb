"""`haop up`: bring the cluster up from any state, and verify its replication.

The procedure is `_Up.run` in `up_steps.py`. This module adds what may interrupt a running database: the restarts that
the operator allows, and the start after a failure (`outage.py`), which runs the same procedure without them.
"""

from collections.abc import Callable, Sequence
from functools import partial

from haop.core.cluster import Cluster
from haop.core.operations import declared, outage, restart, sizing, status, switchover, up_steps
from haop.core.operations.sidecar_restart import restart_sidecars
from haop.core.operations.up_steps import Consent, refuse, require_unedited_stack
from haop.core.state.records import replacement
from haop.core.state.records.replacement import Task
from haop.errors import Degraded
from haop.model.hint import Hint
from haop.model.settings import Restarts
from haop.system.progress import Progress


def up(
    cluster: Cluster,
    progress: Progress,
    consent: Consent = refuse,
    *,
    prune: bool = False,
    accept_loss: bool = False,
    declarations: bool = True,
    is_staged: bool = False,
    on_writable: Callable[[Cluster], None] | None = None,
) -> status.Assessment:
    """Start, clone or rejoin what is not running, apply the cluster's configuration, and verify replication.

    If a command has replaced the data, this includes the tasks of `post_restore.py`.

    Args:
        cluster: the cluster.
        progress: reports each step.
        consent: called before a running service is restarted or removed; a refused restart becomes a finding.
        prune: whether to remove the nodes and services that are no longer in `haop.toml`.
        accept_loss: over hosts, whether to start although a node that cannot be read may have later data.
        declarations: whether to apply the further roles and databases, and the extensions; a repair does without.
        is_staged: the caller has just applied this cluster, and will apply it again for its own records.
        on_writable: called once the application can write, if that is seen before the clones or the post-restore tasks.

    Raises:
        Refused: a condition is not met; nothing was started, unless only a server could show that.
        NoPrimary: no node may start as the primary, or two did.
        DeadlineExceeded: a step took too long; the next `haop up` continues from there.
    """
    cluster.runtime.begin_check()
    replaced = replacement.pending(cluster.project)
    declarations = declarations and not (replaced and Task.DECLARATIONS in replaced.tasks)
    if declarations:
        declared.check(cluster)
    consent = outage.asking()(consent)
    options = up_steps.Options(
        consent=consent,
        restart=partial(_restart_if_allowed, progress=progress, consent=consent),
        prune=prune,
        accept_loss=accept_loss,
        declarations=declarations,
        staged=cluster if is_staged else None,
        on_writable=on_writable,
    )
    with cluster.accounts.sessions.reusing(), outage.watched(cluster, progress):
        return up_steps.run(cluster, progress, options)


def require_startable(cluster: Cluster, *, with_backups: bool = True) -> None:
    """Refuse what `haop up` would refuse, for a command that is about to replace the data. Changes nothing."""
    for feature in up_steps.starting_features(cluster, is_archive_late=not with_backups):
        feature.before_up(cluster)
    sizing.require_memory(cluster.project.spec)
    require_unedited_stack(cluster)


def _restart_if_allowed(
    cluster: Cluster, changes: Restarts, outdated: Sequence[str], *, progress: Progress, consent: Consent
) -> bool:
    """Restart the nodes and sidecars whose changes are not in effect. Return False if the operator refuses."""
    if not up_steps.ask(cluster, consent, _restart_plan(cluster, changes)):
        return False
    nodes = {node.name for node in cluster.project.spec.nodes}
    if nodes & changes.waiting:
        restart.rolling(cluster, progress, outdated, only=changes.waiting)
    if sidecars := [name for name in outdated if name not in nodes]:
        restart_sidecars(cluster, sidecars, progress)
    if remaining := cluster.engine.pending():
        raise Degraded(
            f"still needs a restart: {'; '.join(remaining.summary())}", hint=Hint("haop restart --rolling", "restart")
        )
    return True


def _restart_plan(cluster: Cluster, changes: Restarts) -> tuple[str, ...]:
    spec, observed = cluster.project.spec, cluster.engine.observe()
    nodes = frozenset(node.name for node in spec.nodes)
    primary = observed.primary.name if observed.primary else "the primary"
    lines = list(changes.summary())
    if changes.primary_first(nodes):
        first = [f"the primary {primary} in place"] if changes.settings.get(primary) else []
        others = sorted({*changes.nodes} - {primary})
        lines.append(f"restart {'; then '.join([*first, *([', '.join(others)] if others else [])])}")
    elif names := nodes & changes.waiting:
        standbys = sorted(names - {primary})
        steps = [f"restart {', '.join(standbys)}"] if standbys else []
        lines.append(
            "; ".join([*steps, *([f"switch over; restart {primary} as a standby"] if primary in names else [])])
        )
        lines += [each.message for each in switchover.warnings_of_restart(cluster)] if primary in names else []
        lines += ["then restart in place for lowered settings, the new primary first"] if changes.lowers else []
    sidecars = [name for name in changes.outdated if name not in nodes]
    return (*lines, *([f"restart {', '.join(sidecars)}"] if sidecars else []))
