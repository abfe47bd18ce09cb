"""`haop up --from-backup`: a cluster that has lost all its data begins again with its backups."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from haop.backup import folder, history
from haop.backup.offsite import OffsiteStore
from haop.backup.origin import Origin, Request
from haop.backup.recovery import Recovery
from haop.backup.restore import home, require_hosts, restorable
from haop.backup.service import BackupService
from haop.errors import HaopError, Refused
from haop.model.service import State
from haop.operations import render
from haop.operations.cluster import Cluster
from haop.project.audit import audited
from haop.sidecars.backup import Archive
from haop.sidecars.offsite import Offsite
from haop.system.clock import SYSTEM_CLOCK
from haop.system.progress import Progress


def begin(cluster: Cluster, request: Request, progress: Progress) -> tuple[Recovery, Origin]:
    """Give the first node the restored data; `haop up` then starts the cluster.

    Raises:
        Refused: a node has data, another cluster uses the repository, or the target cannot be reached.
    """
    spec = cluster.project.spec
    service = BackupService.of(cluster, running=False)
    _require_empty(cluster)
    folder.check(cluster, restoring=True)
    cluster.runtime.check(cluster.settings())
    node = home(cluster, spec.nodes[0].name)
    render.write(cluster.project, cluster.stack())
    cluster.runtime.create(cluster.services(), progress.step)
    with _services_stopped_on_error(cluster), audited(cluster.project, "restore", node=node) as outcome:
        cluster.runtime.start(service.service)
        found = service.read(alone=True)
        if found.receiving:
            hint = "for a rehearsal or for staging, run this in its project: haop copy FOLDER"
            raise Refused(f"a running cluster writes to {found.place}", hint=hint)
        store = OffsiteStore.of(cluster) if found.empty and Offsite.name in spec.sidecars else None
        if store:
            cluster.runtime.start(store.service)
        origin = Origin(service, store, progress)
        with _offsite_offered(cluster, offered=store is None):
            recovery = origin.recovery(request)
            recovery.beside(node, progress, "primary", note_of_new_cluster(recovery))
        outcome.detail = recovery.choice.summary
        service.run("restored")
        restorable(cluster).begin_again(node, node)
    return recovery, origin


def note_of_new_cluster(recovery: Recovery) -> str:
    """For its history file: it is another writer than the cluster that it was restored from."""
    end, _ = recovery.repository.last_segment
    writer = f"{SYSTEM_CLOCK.now():%Y%m%dT%H%M%SZ}-{secrets.token_hex(2)}"
    return history.note(recovery.repository.history, end, writer)


def _require_empty(cluster: Cluster) -> None:
    require_hosts(cluster)
    cluster.check_image()
    nodes = cluster.project.spec.nodes
    if left := [node.name for node in nodes if cluster.runtime.state(node.name).state is not State.ABSENT]:
        hint = "to restore a cluster that has data: haop restore"
        raise Refused(f"{' and '.join(left)} already {'have' if len(left) > 1 else 'has'} data", hint=hint)


@contextmanager
def _services_stopped_on_error(cluster: Cluster) -> Iterator[None]:
    """They are also stopped before: the backup service may still have the lock of the lost cluster."""

    def stop() -> None:
        for name in (Offsite.name, Archive.name):
            if name in cluster.project.spec.sidecars:
                cluster.runtime.stop(name)

    stop()
    try:
        yield
    except BaseException:
        with suppress(HaopError):
            stop()
        raise


@contextmanager
def _offsite_offered(cluster: Cluster, *, offered: bool) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        if offered and Offsite.name in cluster.project.spec.sidecars:
            error.hint = f"{error.hint}. To restore from the offsite store, name an empty folder as backup.repository"
        raise
