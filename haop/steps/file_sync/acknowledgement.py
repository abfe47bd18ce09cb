"""`haop acknowledge` for the deletions that the follower holds back. It works on either machine."""

import time

from haop.core.cluster import Cluster
from haop.core.project import Project
from haop.core.project.audit import record
from haop.core.state.records import pairing
from haop.model.text import printable
from haop.steps.file_sync import containers, sync_status
from haop.steps.file_sync.synced_mounts import KEPT_DAYS
from haop.system.progress import NO_PROGRESS
from haop.system.tolerance import tolerated


def acknowledge(project: Project) -> list[str]:
    """Accept the mass deletions that the file sync has held back, and return a line for each affected mount.

    The follower's next sync deletes the files, which `haop status` names; on the follower that sync runs at once.
    """
    contact = pairing.read_contact(project.records)
    report = contact.files(time.time()) if contact and not contact.is_silent else None
    if not (report and report.state.held):
        return []
    sync_status.acknowledge(project.records, report.state.held)
    lost = [f"{each.files} files of {printable(each.place)}" for each in report.state.held]
    record(project, "acknowledge", f"lost: {'; '.join(lost)}")
    if containers.receiver_task(project):
        with tolerated("a later sync deletes the files"):
            containers.sync_now(Cluster.of(project), NO_PROGRESS)
    kept = f"the follower keeps them for {KEPT_DAYS} days in {printable(report.container)}:/store/kept"
    cache = "if they were young, as in a cache, the next such deletion needs no acknowledgement"
    return [f"{each}; {kept}; {cache}" for each in lost]
