"""The record of the major version of the data. Compose alone can apply a `haop.toml` that names another one."""

from contextlib import suppress

from haop.project import Project, records
from haop.system import state_file


def read(project: Project) -> int | None:
    with suppress(OSError, ValueError):
        return int((project.records / records.DATA_VERSION).read_bytes())
    return None


def remember(project: Project) -> None:
    """Record that the data have the version of this project."""
    if project.spec.hosts:  # another operator may change it
        return
    if read(project) != project.spec.postgres:
        state_file.replace(project.records / records.DATA_VERSION, str(project.spec.postgres))
