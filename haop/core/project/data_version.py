"""The record of the major version of the data. Compose alone can apply a `haop.toml` that names another one."""

from haop.core.project import Project
from haop.core.state.records.configuration import DATA_VERSION


def read(project: Project) -> int | None:
    """Return the data's PostgreSQL major version from haop's record, not from `PG_VERSION`; None if it is unknown."""
    return DATA_VERSION.read_if_intact(project)


def write(project: Project) -> None:
    """Record the project's PostgreSQL major version as the version of the data, except over several hosts."""
    if project.spec.hosts:  # another operator may change it
        return
    if read(project) != project.spec.postgres:
        DATA_VERSION.write(project, project.spec.postgres)
