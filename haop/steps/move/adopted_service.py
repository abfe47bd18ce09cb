"""Checks, before a move stops the writes, that the adopted service can lead to the new cluster."""

from functools import partial

from haop.addons.endpoint import rehearsal, running
from haop.application import (
    override_file,
    override_record,
    override_refresh,
    override_text,
    relocation,
    trial_container,
)
from haop.application.records import HOSTS_OVERRIDE
from haop.core.cluster import Cluster
from haop.core.project import Project
from haop.errors import Refused
from haop.model.hint import Hint
from haop.model.service import Endpoint
from haop.system.progress import Progress


def require_override(project: Project) -> None:
    """Verify that the Compose file of an adopted service has the override, which a move must change.

    Raises:
        Refused: haop could not let the service lead to another cluster.
    """
    service = project.spec.application.service
    if not service:
        return
    override = override_record.override_of(project)
    if not (override and override_file.is_written(override)):
        command = "haop join" if project.spec.hosts else Hint(f"haop adopt {service}", "adopt")
        hint = Hint(f"in the folder of the Compose file: {command}", includes=[command])
        raise Refused(f"haop does not find its override for the service {service}", hint=hint)


def require_same_folder(project: Project) -> None:
    """Raise `Refused` if the application's folder was renamed since the last `haop up`."""
    if (override := override_record.override_of(project)) and relocation.has_moved(override, project.root):
        hint = f"follow it: haop -C {project.root} up; then repeat the command"
        raise Refused(f"the application's folder is no longer {override.project.folder}", hint=hint)


def rehearse(old: Cluster, new: Cluster, progress: Progress) -> None:
    """Start the service of the new cluster beside the present one, and log in to a standby as the application.

    Raises:
        HaopError: with the cause; nothing has changed for clients.
    """
    if new.project.spec.application.shares_machine:  # a move back; an earlier release may have left that cluster
        running.provide_service(new)
    if not ((override := override_record.override_of(old.project)) and new.project.spec.application.hosts_endpoint):
        return
    planned = override_refresh.pointing_at(new.project, override)
    HOSTS_OVERRIDE.write(new.project, planned)
    run = partial(trial_container.start, planned, private=old.project.dot_haop, variables=rehearsal.TO_STANDBY)
    rehearsal.run(new, Endpoint(override.service, override_text.port(override.text)), run, progress)
