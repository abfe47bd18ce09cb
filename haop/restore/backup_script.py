"""Lets a restore work before `haop up` has run after an update of haop, which may be impossible in an emergency."""

from contextlib import suppress

from haop.backup.service import BackupService, OlderScript
from haop.core.cluster import Cluster
from haop.core.operations import render
from haop.core.operations.apply import apply
from haop.core.project import locks
from haop.errors import Refused
from haop.system.progress import Progress
from haop.system.tolerance import tolerated

_SCRIPT = "backup.sh"
_FORMAT = "script 12"  # `print_script_format` in templates/backup/repository.sh prints it.


def update(cluster: Cluster, progress: Progress) -> None:
    """Give each running backup service this release's script, if it has another one. Nothing restarts."""
    try:
        services = BackupService.all_of(cluster)
    except Refused:  # The restore reports that with its own hint.
        return
    with tolerated("the backup service keeps the script of an older haop"):
        if outdated := {backup.name: backup.service for backup in services if not _is_current(backup)}:
            with locks.hold_project(cluster.project, "restore"):
                if cluster.project.is_applied:
                    apply(cluster, progress, outdated)
                else:  # The service runs its script from `stack/`.
                    render.update(cluster.project, _SCRIPT, cluster.stack()[_SCRIPT])


def _is_current(backup: BackupService) -> bool:
    with suppress(OlderScript):
        return backup.run("print_script_format").strip() == _FORMAT
    return False
