"""Starts and stops the one container that guards all stacks without a project of haop."""

import hashlib
import os
import sys
from contextlib import closing

from haop.backup.files.jobs import OWN_FILES, FileRepository
from haop.backup.store.access import StoreAccess
from haop.clients.docker import file_workers
from haop.clients.docker.containers import Containers
from haop.clients.docker.daemon import Docker
from haop.core.state import directory
from haop.guard import config as guard
from haop.machine import home
from haop.machine.records import HOME, INSTALLATION, Installation, Machine
from haop.system import package
from haop.system.progress import Progress

NAME = "haop-machine-guard"
_KEPT_VARIABLES = ("PATH", "HOME", "PYTHONPATH", "DOCKER_CONFIG", "DOCKER_CONTEXT", "DOCKER_HOST", "XDG_DATA_HOME")
# It runs as the owner of the records, who must be able to change them. Root's right lets it read those of each project.
_SCRIPT = f"""python3 -m zipfile --extract {OWN_FILES}/{package.ARCHIVE} "$PYTHONPATH"
chmod 777 /tmp
rights=-all,+dac_override
exec setpriv --reuid="$(stat -c %u {HOME})" --regid="$(stat -c %g {HOME})" --clear-groups \\
    --inh-caps="$rights" --ambient-caps="$rights" python3 -P -m haop.machine.guard"""


def jobs_of(machine: Machine) -> FileRepository:
    """Return a repository whose jobs have the image that the guard needs too."""
    rclone_image = StoreAccess.from_variables(machine.store).offsite.rclone_image if machine.store else ""
    return FileRepository(cluster="haop-machine", cluster_id=machine.id, store=None, rclone_image=rclone_image)


def start(machine: Machine, progress: Progress) -> None:
    """Start the guard, or replace one with another version of haop or other addresses."""
    variables = {name: os.environ[name] for name in _KEPT_VARIABLES if name in os.environ} | guard.time_scale()
    groups = (os.getegid(), *os.getgroups())
    INSTALLATION.write(HOME, Installation(python=sys.executable, user=os.geteuid(), groups=groups, variables=variables))
    docker, jobs = Containers("haop-machine", machine.id), jobs_of(machine)
    jobs.provide_image(progress)
    with closing(docker.client):
        if file_workers.running_version(docker, NAME) == (version := _version(machine)):
            return
        worker = file_workers.Worker(
            name=NAME,
            image=jobs.image(docker),  # No prune removes the image of a container that runs.
            argv=("sh", "-ec", _SCRIPT),
            capabilities=("DAC_OVERRIDE", "FOWNER", "SETGID", "SETUID"),
            network="host",
            hostname=os.uname().nodename,
            read_only={home.socket(): "/run/docker.sock"},
            writable={str(directory.ROOT): str(directory.ROOT)},
            scratch=(OWN_FILES, "/tmp"),  # noqa: S108 - the container's own volume
            environment={
                "PYTHONPATH": f"{OWN_FILES}/code",
                "DOCKER_HOST": "unix:///run/docker.sock",
                "HOME": "/tmp",  # noqa: S108 - likewise
                "USER": "guard",
                "MALLOC_ARENA_MAX": "1",
                **guard.time_scale(),
            },
            version=version,
            is_urgent=True,
        )
        with progress.step("start the machine's guard"):
            file_workers.create(docker, worker)
            file_workers.put(docker, NAME, OWN_FILES, {package.ARCHIVE: package.archive()})
            file_workers.start(docker, NAME)


def is_current(machine: Machine) -> bool | None:
    """Return whether the guard runs with this version of haop; None if it does not run."""
    docker = Docker()
    with closing(docker.client):
        version = file_workers.running_version(docker, NAME)
    return None if version is None else version == _version(machine)


def stop() -> None:
    """Remove the guard's container."""
    docker = Docker()
    with closing(docker.client):
        file_workers.stop(docker, NAME)


def _version(machine: Machine) -> str:
    parts = (package.digest(), machine.id, machine.alerts, machine.heartbeat, bool(machine.store), guard.time_scale())
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:16]
