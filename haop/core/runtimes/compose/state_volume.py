"""The volume that mirrors the state directory, and refills a lost one: see `templates/common/home.sh`.

The state directory is no volume itself, because the user's commands and the guard must take the same locks, and only
root can enter Docker's volumes. A record reaches the volume before a command or the guard acts on it; the audit trail
and the trends follow within five seconds while the guard runs. For a user other than root, a command opens the volume
through a short-lived container. If that fails, the command warns and goes on, and the guard copies its records.

`haop down --volumes` and `haop adopt --undo` delete the volume, so that the state directory does not come back. The
file `CLUSTER_ID.undone` has no mirror.
"""

from contextlib import suppress
from functools import partial
from pathlib import Path

from haop.clients.docker import temporary, volume_folder
from haop.clients.docker.containers import Containers
from haop.clients.docker.engine import translate_errors
from haop.core.project import Project
from haop.core.project.audit import record
from haop.core.runtimes.compose import bundle
from haop.core.runtimes.compose.bundle import RECORDS_VOLUME
from haop.core.state import directory
from haop.core.state.records.directory import REFILLED
from haop.errors import HaopError, Refused
from haop.model.config.spec import node_image
from haop.model.hint import Hint
from haop.system.files import shipped

_MOUNT = Path("/", RECORDS_VOLUME)  # in the containers that have the volume
_BUSY = 75
_REFILL = f'await_commands -n || exit {_BUSY}\nif is_home_lost; then open_homes "$1"; fi\nrefill_home\n'


def attach_mirror(project: Project) -> None:
    """Let this process copy each record that it writes into the mirror's volume. Docker is asked at the first write."""
    if project.state_directory:
        directory.attach_mirror(project.state_directory, partial(_find, project, project.state_directory.name))


def refill(project: Project) -> None:
    """Restore a lost state directory from the volume that mirrors it.

    Nothing happens without that volume: then the cluster is new, deleted, or of an earlier release.

    Raises:
        Refused: a command that began before the loss is still running.
    """
    if not project.state_directory:
        return
    containers = Containers(project.spec.name, project.state_directory.name)
    client = containers.client
    with translate_errors(f"fill {project.state_directory} again"):
        if not containers.volume_exists(RECORDS_VOLUME):
            return
        if not containers.has_image(image := node_image(project.spec)):
            client.pull(image, platform=project.spec.compose.platform)
        functions = (shipped("templates") / "common" / "home.sh").read_text(encoding="utf-8")
        argv = ("sh", "-euc", functions + _REFILL, "refill", bundle.group_and_mode(Path(project.placement.socket)))
        host = {
            "binds": [
                f"{_volume(project)}:{_MOUNT}",
                f"{project.state_directory.parent}:{project.state_directory.parent}",
            ],
            "cap_drop": ["ALL"],
            "cap_add": ["CHOWN", "DAC_OVERRIDE", "FOWNER"],
            "security_opt": ["no-new-privileges:true", "label:disable"],
        }
        variables = {"HAOP_HOME": str(project.state_directory)}
        with temporary.container(client, image, argv, host, user="0", environment=variables) as container:
            code, output = temporary.run(client, container)
    if code == _BUSY:
        raise Refused(
            f"{project.state_directory} was lost while another command is running", hint="wait until that ends"
        )
    if code:
        hint = Hint("remove the cause, then: haop up", "up")
        raise HaopError(f"cannot fill {project.state_directory} again: {output}", hint=hint)
    complete_refill(project)


def complete_refill(project: Project) -> None:
    """Restart the services that mount a folder of the state directory, if that was just restored from its mirror.

    The folder that they have mounted is deleted, or had another owner at their start.
    """
    if not (project.state_directory and project.records == project.state_directory and REFILLED.path(project).exists()):
        return
    spec = project.spec
    containers = Containers(spec.name, project.state_directory.name)
    client = containers.client
    with translate_errors("restart the services that use the state directory"):
        for found in filter(None, map(containers.inspect, spec.sidecars.keys() - spec.application.sidecars)):
            mounts_state = any(Path(each["Source"]).is_relative_to(project.state_directory) for each in found["Mounts"])
            if mounts_state and found["State"]["Running"]:
                client.restart(found["Id"])
    with suppress(FileNotFoundError):  # the guard and a command may both be here
        REFILLED.path(project).rmdir()
        record(
            project,
            "refill",
            f"{project.state_directory} was lost; its records are back from the volume {_volume(project)}",
        )


def _find(project: Project, identity: str) -> Path | None:
    if _MOUNT.is_mount():
        return _MOUNT / identity
    containers = Containers(project.spec.name, identity)
    if not containers.volume_exists(RECORDS_VOLUME):
        return None
    image = node_image(project.spec)
    # The command may have changed the image since it opened the project, as the adoption of a protected container does.
    if not containers.has_image(image) and (applying := containers.inspect(bundle.APPLY)):
        image = applying["Image"]
    return volume_folder.open_volume(containers, _volume(project), image) / identity


def _volume(project: Project) -> str:
    return f"{project.spec.name}_{RECORDS_VOLUME}"
