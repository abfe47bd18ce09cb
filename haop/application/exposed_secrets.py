"""The finding `secrets-exposed` of an existing project, and its repair by `haop up` and `haop doctor --fix`."""

import logging
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from haop.application import exposure, recovery_copies
from haop.application.exposure import VisibleFolder
from haop.core.project import ENV, Project, env_file, guard_hold, private_folder
from haop.errors import BadConfiguration, Refused
from haop.model.finding import Finding, Severity
from haop.model.hint import Hint

_LOG = logging.getLogger(__name__)

CODE = "secrets-exposed"
_AFTERWARDS = (
    "build the image again; if they may have left this machine, as in an image, replace haop's passwords, and any "
    f"keys of a store and certificates: haop explain {CODE}"
)


def findings(project: Project, visible: Sequence[VisibleFolder]) -> Iterator[Finding]:
    """Yield a note if a build context or a mount has the project's secrets, or a copy of a file with them."""
    files = [*filter(os.path.exists, exposure.secret_paths(project.root)), *_copies(project, visible)]
    if cause := exposure.showing(visible, files):
        names = (os.path.relpath(each, project.root.parent) for each in files if exposure.showing([cause], [each]))
        yield Finding(
            code="secrets-exposed",
            severity=Severity.INFO,
            message=f"haop's passwords and keys are in {cause.name}: {', '.join(names)}",
            hint=Hint(f"move them out, with no restart: haop up; then {_AFTERWARDS}", "up"),
        )


def repair(project: Project) -> None:
    """Move the secrets, and the owner's copies of them, out of the application's sight.

    Raises:
        Refused: there is no place for them, or the guard uses `.haop` and that would have to be copied.
    """
    visible = exposure.visible_to(project)
    copies = _copies(project, visible)
    if move := exposure.plan(project.root, visible):
        nearest = next(filter(os.path.exists, (move.parent, *move.parent.parents)))
        is_in_use = project.records == project.dot_haop and not guard_hold.down_since(project)
        if is_in_use and project.dot_haop.is_symlink():
            raise Refused(f"the guard uses {project.dot_haop}, which has to be copied; run haop down first")
        if is_in_use and nearest.stat().st_dev != project.dot_haop.stat().st_dev:
            raise Refused(
                f"the guard uses {project.dot_haop}, and {move.parent} is on another file system; set XDG_STATE_HOME "
                "to a folder of yours on the same one, or run haop down first"
            )
        private_folder.move(project.root, move.parent)
        _LOG.warning("haop's passwords and keys are now %s; %s", move.summary, _AFTERWARDS)
    recovery_copies.move_out(copies, visible)


def _copies(project: Project, visible: Sequence[VisibleFolder]) -> list[Path]:
    env = {}
    with suppress(BadConfiguration):  # another finding reports a missing .env
        env = env_file.values(project.text(ENV))
    return recovery_copies.beside(project.root, visible, env)
