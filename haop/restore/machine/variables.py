"""Adds the values that Compose took from the lost machine's shell to the restored `.env`."""

import os
from pathlib import Path

from haop.application import shell_variables
from haop.application.compose_project import ComposeProject
from haop.application.declared import ComposeLocation
from haop.backup.files.manifest import Manifest
from haop.restore.machine import compose_files
from haop.system.dialogue import Operator

_HEADING = "\n# haop restore machine has added these values, which the lost machine's containers had.\n"


def restore(manifest: Manifest, site: ComposeLocation, operator: Operator) -> None:
    """Add the values, unless an earlier call has. The containers themselves get theirs from Docker's record."""
    if not (manifest.has_compose_files and manifest.docker.all_containers):
        return
    project = compose_files.moved(ComposeProject(**manifest.project), Path(site.folder))
    found, file = shell_variables.of_project(project, manifest.docker), Path(project.variable_files[-1])
    if names := [name for name in found.unknown if name not in os.environ]:
        operator.caution(f"no file and no container had {', '.join(names)}; set that in {file.name}")
    if not found.values or (file.exists() and _HEADING.encode() in file.read_bytes()):
        return
    # A value of a file that was edited after the last deployment is the owner's next one. Docker lists whole seconds.
    is_edited = file.exists() and file.stat().st_mtime > max(manifest.deployed_at.values(), default=0) + 1
    earlier = {name: found.values[name] for name in found.overriding if is_edited}
    added = {name: value for name, value in found.values.items() if name not in earlier}
    comments = "".join(f"# {line}" for line in shell_variables.assignments(earlier).splitlines(keepends=True))
    file.touch(0o600)
    # A service that mounts the file may read it as another user.
    if not any(mount.targets if mount.name == "." else mount.name == f"./{file.name}" for mount in manifest.mounts):
        file.chmod(0o600)
    with file.open("a", encoding="utf-8") as env:
        env.write(_HEADING + shell_variables.assignments(added) + comments)
    if added:
        operator.caution(
            f"{file.name} has got {', '.join(added)}, which Compose took from the shell; keep it out of git"
        )
    if earlier:
        listed = ", ".join(earlier)
        operator.caution(
            f"the containers have other values of {listed} than {file.name}, which now has them as comments"
        )
