"""A cluster of which only the application's folder and the adopted volume are left, as on another machine.

`haop up` goes on from that volume. It asks first unless the volume has the files of a primary that was shut down, and
the cluster has no backups, which could be newer.
"""

from haop.application.adoption_record import AdoptionRecord
from haop.backup.config import Archive
from haop.core.cluster import Cluster, adopted_volume
from haop.core.state.records import replacement
from haop.errors import Refused
from haop.model.hint import Hint
from haop.model.service import State

_BY = "up"  # in the record of the replacement


class MayLackCommits(Refused):
    """The adopted volume has the only data, and a former primary may have had more."""

    node: str


def notice(cluster: Cluster) -> None:
    """Record that the cluster is set up anew around its adopted volume, if it is. Call it before that begins.

    The post-restore tasks then start the adopted service and the backups, and test a write.
    """
    project, spec = cluster.project, cluster.project.spec
    if spec.follows or not spec.application.volumes or replacement.pending(project):
        return
    exists = cluster.runtime.containers(spec.nodes[0].name).volume_exists
    if exists("cluster") or {node.name for node in spec.nodes if exists(node.name)} != spec.application.volumes.keys():
        return
    if (record := AdoptionRecord.read(project.root)) and record.done:
        replacement.begin(project, _BY)


def doubt(cluster: Cluster) -> MayLackCommits | None:
    """Return the refusal for a lone volume that may lack commits; else None. The node's container must exist."""
    spec, pending = cluster.project.spec, replacement.pending(cluster.project)
    if not (pending and pending.by == _BY and replacement.Task.START in pending.tasks):
        return None
    states = {node.name: cluster.runtime.state(node.name).state for node in spec.nodes}
    node = next(iter(spec.application.volumes))
    if states.pop(node) is not State.STOPPED or {*states.values()} - {State.ABSENT}:
        return None
    has_backups = Archive.name in spec.sidecars
    why = adopted_volume.run(cluster, node, "doubt") or ("the cluster has backups, which may be newer" * has_backups)
    if not why:
        return None
    restore = Hint("to restore the backups instead, move its files away, then: haop restore cluster; ", "restore")
    from_backup = restore if has_backups else ""
    error = MayLackCommits(
        f"{spec.application.volumes[node]} has the only data on this machine, and they may lack commits: {why}",
        hint=Hint(
            f"to go on from them: haop adopt --use-files; {from_backup}if the cluster still exists elsewhere, run "
            f"there: haop switchover --to {node}; haop down; then copy the volume again",
            "adopt",
            "switchover",
            includes=[from_backup],
        ),
    )
    error.node = node
    return error


def require_complete(cluster: Cluster) -> None:
    """Raise `MayLackCommits` unless the owner has agreed to go on from such a volume."""
    if error := doubt(cluster):
        raise error
