"""A state directory that a boot or an operator has removed: commands restore it, and `haop status` reports it."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from haop.core.project import Project, identity, loading
from haop.core.state import directory
from haop.core.state.record import DOT_HAOP
from haop.errors import BadConfiguration
from haop.model.finding import Finding, Severity
from haop.model.hint import only_up


def refill(root: Path) -> None:
    """Restore the project's state directory from its mirror in a Docker volume, if the directory is lost.

    Call it before a command reads the records. Docker is asked only if the project folder's links lead nowhere.
    """
    if directory.linked_from(root / DOT_HAOP) and identity.records_of(root) == root / DOT_HAOP:
        with suppress(BadConfiguration):  # the command reports it
            if (project := loading.load(root)).is_state_directory_lost:
                from haop.core.runtimes.compose import state_volume  # noqa: PLC0415 - imports Docker's library, which is slow

                state_volume.refill(project)


def findings(project: Project) -> Iterator[Finding]:
    """Yield a warning if the cluster's state directory is missing."""
    if project.is_state_directory_lost:
        yield Finding(
            code="home-missing",
            severity=Severity.WARNING,
            message=f"the state directory {project.state_directory} is missing: "
            "without its records there is no automatic failover",
            hint=only_up("restore it"),
        )
