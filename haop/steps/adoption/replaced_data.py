"""`haop adopt --use-files` and `--discard-files`: keep or delete a data directory that the owner has replaced."""

from collections.abc import Collection
from dataclasses import replace

from haop.application import database_service
from haop.backup import repository
from haop.backup.config import Archive
from haop.backup.service import BackupService
from haop.core.cluster import Cluster, adopted_volume
from haop.core.engines.base import ignore_event
from haop.core.operations import down, failover, outage, status, up
from haop.core.operations.apply import apply
from haop.core.project import losses
from haop.core.project.audit import audited
from haop.core.state.records import replacement
from haop.core.state.records.failover import OPEN_LOSSES
from haop.errors import HaopError, NoPrimary, Refused
from haop.guard import application_stack, process
from haop.model.hint import Hint
from haop.model.server import Role
from haop.steps.adoption import lone_volume
from haop.system.progress import Progress


def replaced_node(cluster: Cluster, progress: Progress) -> str:
    """Return the node whose data directory the owner has replaced with a copy.

    Raises:
        Refused: there is none.
    """
    if not cluster.project.spec.application.volumes:
        raise Refused(f"the cluster in {cluster.project.root} was not made by haop adopt")
    if not (node := adopted_volume.put_back(cluster)) and not cluster.runtime.containers("db1").inspect("db1"):
        apply(cluster, progress)  # after `haop down`
        node = adopted_volume.put_back(cluster)
    if not node and (doubt := lone_volume.doubt(cluster)):
        return doubt.node
    if not node:
        raise Refused(
            "the adopted volume has the cluster's own files, not a restored copy", hint="see the cluster: haop status"
        )
    return node


def use_files(cluster: Cluster, node: str, progress: Progress) -> tuple[status.Assessment, str | None]:
    """Make the node's replaced data directory the cluster's data.

    Returns the cluster's status, and the command that deletes the former data if another node has kept them.

    Raises:
        HaopError: the files cannot be recovered; the other nodes are unchanged.
    """
    spec, runtime = cluster.project.spec, cluster.runtime
    others = others_with_data(cluster, node)
    with _Outage(cluster, progress).ended_on_error(), audited(cluster.project, "adopt --use-files", node=node):
        runtime.stop(node)
        with progress.step(f"recover the files in the volume of {node}"):
            highest, note = _timeline_and_restore_note(cluster)
            try:
                adopted_volume.run(cluster, node, "use", str(highest), note)
            except HaopError as error:
                hint = Hint(
                    "put another copy there, then: haop adopt --use-files; or: haop adopt --discard-files", "adopt"
                )
                raise HaopError(error.message, hint=hint) from error
        with progress.step("stop the other nodes, and keep their data"):
            for name in down.stop_order(cluster, others):
                if name in others:
                    cluster.engine.stop(name)
            kept = adopted_volume.run(cluster, others[0], "set-aside") if others else ""
            replacement.begin(cluster.project, "adopt --use-files", are_older=True, is_other_cluster=True)
            cluster.restorable().activate_restored_data(node, node)
        assessment = _start(cluster, progress)
    return assessment, f"docker exec {spec.name}-{others[0]}-1 rm -rf {kept}" if kept else None


def discard_files(cluster: Cluster, node: str, progress: Progress) -> status.Assessment:
    """Delete the node's replaced data directory, and start the cluster with the data of the other nodes.

    Raises:
        Refused: no other node has data.
    """
    if not others_with_data(cluster, node):
        raise Refused(
            "no other node has data: these files are the only ones", hint=Hint("haop adopt --use-files", "adopt")
        )
    with _Outage(cluster, progress).ended_on_error(), audited(cluster.project, "adopt --discard-files", node=node):
        complete = () if losses.read(cluster.project) else application_stack.complete_nodes(cluster.project)
        cluster.runtime.stop(node)
        with progress.step(f"delete the files in the volume of {node}"):
            adopted_volume.run(cluster, node, "discard")
        try:
            return _start(cluster, progress)
        except NoPrimary:  # that node was the primary
            with progress.step("promote a standby"):
                _promote(cluster, complete)
        return up.up(cluster, progress)


def _promote(cluster: Cluster, complete: Collection[str]) -> None:
    """Promote a standby. Without the primary's disk, the failover cannot know that a `complete` one lacks nothing."""
    project, node = cluster.project, failover.plan(cluster, None).node
    if node not in complete:
        failover.execute(cluster, None, ignore_event)
        return
    spec = replace(project.spec, guard=replace(project.spec.guard, skip_ids=False))
    failover.execute(Cluster.of(replace(project, spec=spec)), node, ignore_event)
    OPEN_LOSSES.remove(project)


class _Outage(outage.Outage):
    """Starts the cluster after an error, but only once the replaced data directory is accepted or deleted."""

    def start(self) -> None:
        adopted_volume.require_own_files(cluster := self.cluster)
        lone_volume.require_complete(cluster)
        _start(cluster, self.progress)

    def remedy(self) -> str:
        return Hint("remove the cause, then see what is left to do: haop up", "up")


def others_with_data(cluster: Cluster, node: str) -> list[str]:
    """Return the other nodes that have a data directory, the primary first."""
    roles = {each.name: cluster.engine.role_on_disk(each.name) for each in cluster.project.spec.nodes}
    return sorted((name for name in roles if name != node and roles[name]), key=lambda n: roles[n] is not Role.PRIMARY)


def _timeline_and_restore_note(cluster: Cluster) -> tuple[int, str]:
    """Return the highest timeline so far, and the note that tells the archive that the next timeline is a restore."""
    operations = cluster.engine.guard_operations
    assert operations
    highest = operations.highest_timeline()
    if Archive.name not in cluster.project.spec.sidecars:
        return highest, ""
    archive = BackupService.of(cluster, running=False)
    cluster.runtime.start(archive.service)
    found = archive.read(nowait=True)
    return max(highest, found.highest), repository.restore_note(
        found.history, found.last_segment[0], found.history.writer
    )


def _start(cluster: Cluster, progress: Progress) -> status.Assessment:
    process.stop(cluster.project)  # its container may have mounted the folder that was replaced
    database_service.start(cluster, progress)
    return up.up(cluster, progress)
