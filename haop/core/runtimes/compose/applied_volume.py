"""Reads a cluster's applied configuration from its Docker volume.

This needs only access to Docker, so the project folder may be lost.
"""

import os

from haop.core.project import Project, applied
from haop.core.runtimes.compose.bundle import PROJECT_FILES, PROJECT_VOLUME, RECORDS_VOLUME
from haop.core.state.records.configuration import CURRENT


def clusters() -> list[str]:
    """Return the names of the clusters that have a volume of applied configuration on this machine."""
    from haop.clients.docker import orphans  # noqa: PLC0415 - takes 150 ms, only needed to talk to Docker
    from haop.clients.docker.daemon import Docker  # noqa: PLC0415 - the same

    return sorted(orphans.projects_with(Docker(), PROJECT_VOLUME))


def read(cluster: str) -> applied.Files:
    """Return the files of a cluster's applied configuration, by path; none if their volume does not exist."""
    from haop.clients.docker.containers import Containers  # noqa: PLC0415 - see above
    from haop.clients.docker.helpers import read_volume  # noqa: PLC0415 - see above

    if cluster not in clusters():
        return {}
    content = read_volume(Containers(cluster, None), f"{cluster}_{PROJECT_VOLUME}", f"{CURRENT}/{PROJECT_FILES}")
    return applied.decode(content) if content else {}


def take_over(project: Project, image: str) -> None:
    """Make the current user the owner of the cluster's state directory and of its mirror volume."""
    from haop.clients.docker.containers import Containers  # noqa: PLC0415 - see above
    from haop.clients.docker.helpers import run_isolated  # noqa: PLC0415 - see above

    assert project.state_directory
    containers, folders = (
        Containers(project.spec.name, project.state_directory.name),
        {str(project.state_directory): "/home/cluster"},
    )
    if containers.volume_exists(RECORDS_VOLUME):
        folders[f"{project.spec.name}_{RECORDS_VOLUME}"] = "/home/mirror"
    for _ in run_isolated(
        containers,
        image,
        ("chown", "-hR", f"{os.geteuid()}:{os.getegid()}", *folders.values()),
        lambda _line: None,
        environment={},
        folders={},
        writable=folders,
        volumes_from=None,
        capabilities=("CHOWN", "DAC_OVERRIDE"),
        purpose="join",
    ):
        pass
