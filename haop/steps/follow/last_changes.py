"""What a promotion takes over from the source's `haop.toml` and `.env`: all that works on this machine."""

import logging
from collections.abc import Sequence
from functools import partial

from haop.core.cluster import Cluster
from haop.core.operations import up
from haop.core.operations.apply import apply
from haop.core.project import CONFIG, Edit, toml_text
from haop.errors import HaopError, Refused
from haop.model.config.sidecar import LINK
from haop.model.config.spec import ClusterSpec
from haop.steps.follow import config_merge, follower
from haop.steps.follow.config_merge import PendingChanges
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_LOG = logging.getLogger(__name__)
_NODE_TABLES = ("postgres.", "compose")
_DURABILITY_TABLES = ("cluster", "backup")


def apply_pending(cluster: Cluster, progress: Progress) -> Cluster:
    """Apply the source's pending configuration changes that work here, and return the changed cluster.

    The node is still a standby, so the application sees no restart for them.
    """
    if not (changes := config_merge.pending(cluster.project)):
        return cluster
    with (
        tolerated("going on without the source's last settings and passwords", Refused),
        progress.step(f"take over from the source: {', '.join(changes.names)}"),
    ):
        parts = _acceptable_parts(cluster, changes)
        if not cluster.project.spec.follows:  # 0.3.0 took them after the promotion, and was interrupted
            return _with_changes(cluster, changes, parts)
        cluster = _apply_what_starts(cluster, changes, parts, progress)
        changes.note_applied(cluster.project)
    return cluster


def create_or_drop_new_sidecars(cluster: Cluster, before: ClusterSpec, progress: Progress) -> Cluster:
    """Create the sidecars that are new to this machine, and return the cluster without any that fail.

    A sidecar whose image cannot be had must not cost the standby.
    """
    for name, sidecar in cluster.project.spec.sidecars.items():
        if name in before.sidecars or name not in cluster.project.spec.sidecars or sidecar.runs_on_follower:
            continue
        try:
            apply(cluster, progress, {name: cluster.sidecar(name)})
        except HaopError as error:
            table = sidecar.table or sidecar.name
            _warn([table], error.message)
            with tolerated(f"[{table}] stays in {CONFIG}", Refused):
                cluster = cluster.edited(Edit(CONFIG, partial(toml_text.without_table, table=table)))
    return cluster


def _with_changes(cluster: Cluster, changes: PendingChanges, parts: Sequence[str]) -> Cluster:
    return cluster.edited(changes.variables, changes.settings(parts))


def _acceptable_parts(cluster: Cluster, changes: PendingChanges) -> list[str]:
    """Return the changed parts of `haop.toml` that `haop up` would accept.

    A problem that the cluster has anyway does not count against a part.
    """
    if not changes.parts or not _problem(cluster, changes.variables, changes.settings(changes.parts)):
        return changes.parts
    usual, kept = _problem(cluster), list[str]()
    for part in changes.parts:
        problem = _problem(cluster, changes.variables, changes.settings([*kept, part]))
        if problem and problem != usual:
            _warn([part], problem)
        else:
            kept.append(part)
    return kept


def _problem(cluster: Cluster, *edits: Edit) -> str | None:
    try:
        whole = Cluster.of(cluster.edited(*edits).project.whole)
        follower.create_repositories(whole)
        up.require_startable(whole, with_backups=False)
        whole.runtime.check(whole.settings())
    except HaopError as error:
        return error.message
    return None


def _apply_what_starts(cluster: Cluster, changes: PendingChanges, parts: Sequence[str], progress: Progress) -> Cluster:
    """Apply the changed parts of `haop.toml`, and drop parts until the node starts.

    Only a start shows that a library, huge pages, a mounted folder or an image are missing.
    """
    failed = list[str]()  # texts of haop.toml, which may have reached the folder
    while True:
        wanted = _with_changes(cluster, changes, parts)
        text = wanted.project.config
        undo = [Edit(CONFIG, partial(config_merge.merged_config, each, theirs=text)) for each in failed]
        restart = bool(failed) or wanted.settings() != cluster.settings()
        try:
            return _apply(wanted.edited(*undo), progress, restart=restart)
        except HaopError as error:
            if not parts:
                raise
            dropped = _parts_to_drop(parts)
            _warn(dropped, error.message)
        failed.append(text)
        parts = [part for part in parts if part not in dropped]


def _parts_to_drop(parts: Sequence[str]) -> Sequence[str]:
    """Return the parts of `haop.toml` to drop after a failed start.

    The tables that decide the durability are the last ones.
    """
    of_nodes = [part for part in parts if part.startswith(_NODE_TABLES)]
    of_services = [part for part in parts if not part.startswith(_DURABILITY_TABLES)]
    return of_nodes or of_services or parts


def _apply(cluster: Cluster, progress: Progress, *, restart: bool) -> Cluster:
    name, runtime = cluster.project.spec.nodes[0].name, cluster.runtime
    cluster, outdated = apply(cluster, progress)
    if (restart or name in outdated) and not runtime.state(name).fenced:
        runtime.stop(name)
        runtime.create({name: cluster.services()[name]}, progress.step)
        runtime.start(cluster.sidecar(LINK))  # the node asks it for its role
        follower.engine_of(cluster).start_follower(list)
    with tolerated(f"{name} may have older passwords"):
        runtime.refresh([name])
    return cluster


def _warn(parts: Sequence[str], problem: str) -> None:
    _LOG.warning("going on without the source's change of %s in %s: %s", ", ".join(parts), CONFIG, problem)
