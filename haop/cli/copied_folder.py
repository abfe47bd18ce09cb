"""Keeps a command in a copy of the project's folder from acting on the original's cluster."""

from collections.abc import Iterator
from pathlib import Path
from shlex import quote

from haop.cli.dialogue import Terminal
from haop.core.cluster import Cluster
from haop.core.project import Project, project_folder
from haop.core.state.record import Damaged
from haop.errors import Refused


def require_main_folder(project: Project, command: str, *, destroys: bool) -> Path | None:
    """Refuse a command in a copied folder. A release from which the application runs becomes the main folder instead.

    Returns the project's folder if it is known to be the main one.

    Raises:
        Refused: the cluster's main folder is elsewhere; or the command `destroys` something, and that is unknown.
    """
    try:
        main_folder = project_folder.find(project, _origins(project))
    except Damaged:
        if destroys:
            raise
        return None  # It must not prevent a start or a failover.
    if main_folder is None or main_folder == project.root:
        return main_folder
    if not _is_running_release(project, main_folder):
        raise Refused(
            f"this folder is a copy of {main_folder}: haop {command} would act on that cluster",
            hint=f"to do that: cd {quote(str(main_folder))}; for a cluster with data of its own, there: haop copy "
            "FOLDER; only if this folder is the original's next release: haop join --take-over",
        )
    project_folder.take_over(project)
    Terminal().announce(f"your stack runs from {project.root.parent}, so this folder replaces {main_folder}")
    return project.root


def _is_running_release(project: Project, main_folder: Path) -> bool:
    """Return whether the project's folder has the place of the main folder in the release that runs."""
    spec = project.spec
    if not (spec.container or spec.application.service):
        return False
    if project.root.name != main_folder.name:  # Such a copy may lie beside the main folder, in the same release.
        return False
    from haop.application import exposure, releases

    application = exposure.compose_of(project)
    return application is not None and releases.runs_from(application.name, project.root.parent)


def _origins(project: Project) -> Iterator[Path]:
    yield from Cluster.of(project).runtime.origins()
    if project.spec.application.service:
        from haop.application.adoption_record import AdoptionRecord

        if (adoption := AdoptionRecord.read(project.root)) and adoption.override:
            yield Path(adoption.override.project.folder, project.root.name)
