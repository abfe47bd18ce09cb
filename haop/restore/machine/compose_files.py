"""Finds the application's Compose files on the new machine. Without any, a file with only the database stands in."""

import os
import shlex
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from haop.application import compose_project, override_file, relocation, start_command, without_override, yaml_compose
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.application.yaml_text import dumps
from haop.errors import HaopError, Refused

_HEADING = """\
# Written by haop restore machine, because this folder had no Compose file. It has only the database.
# Replace it with your application's own file, and then run: {command}
"""
_NAME_FILE = """\
# Written by haop restore machine. Keep it: with the project's former name, Compose finds the volume of the database.
name: {name}
services: {{}}
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class LostService:
    """The database's Compose service on the lost machine."""

    project: ComposeProject  # with only the user's files
    name: str
    volume: str  # or a folder
    mount: str
    keys: Mapping[str, Any] = field(repr=False)  # of the service, as far as the server needs them
    command: str = ""  # that takes up the user's own files, if their start is not enough
    is_from_record: bool = False  # It had no Compose files on the disk, and returns from Docker's record.


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundService:
    """The database's Compose service on this machine."""

    project: ComposeProject
    volume: str
    stand_in: Mapping[str, str] = field(default_factory=dict, repr=False)  # files that are yet to be written, by path
    command: str = ""  # that takes up the user's own files in their place


def find(lost: LostService, folder: Path) -> FoundService:
    """Return the service as the folder's Compose files declare it. Changes nothing.

    Raises:
        Refused: the folder has only some of the files, or Compose cannot read them.
    """
    old = lost.project
    if lost.is_from_record:
        return FoundService(project=old, volume=lost.volume)
    project = moved(old, folder)
    if folder.name != Path(old.folder).name or not compose_project.existing_files(project):
        _refuse_parent_folder(old, folder)
    if not compose_project.existing_files(project):
        if not (default := compose_project.default_file(folder)):
            return _with_stand_in(lost, project)
        project = replace(project, files=[str(each) for each in (default, *compose_project.override_files(folder)[:1])])
    if missing := [file for file in (*project.files, *project.env_files) if not Path(file).is_file()]:
        raise Refused(
            f"the application was started with {os.path.relpath(missing[0], folder)}, which {folder} lacks",
            hint="copy that file here; or restore only the database, with --no-files in an empty folder",
        )
    config = _configuration(project, lost.name)
    mounts = (each for each in compose_project.mounts(config, lost.name) if Path(each["target"]) == Path(lost.mount))
    volume = next((each["source"] for each in mounts if each.get("source")), None)
    project = replace(project, name=config["name"])
    return FoundService(project=project, volume=volume or moved_volume(lost.volume, old, project))


def moved(old: ComposeProject, folder: Path) -> ComposeProject:
    """Return the project with its files in another folder. Its name is empty if Compose takes that of the folder."""
    return replace(
        old,
        name="" if compose_project.has_default_name(old) and compose_project.name_for_folder(str(folder)) else old.name,
        folder=str(folder),
        files=_paths_in(folder, old.files, old.folder),
        env_files=_paths_in(folder, old.env_files, old.folder),
    )


def moved_volume(volume: str, old: ComposeProject, new: ComposeProject) -> str:
    """Return the name that Compose gives a volume or folder of the project `old` in the project `new`."""
    if volume.startswith(f"{old.name}_"):
        return new.name + volume.removeprefix(old.name)
    return relocation.moved_path(volume, old.folder, new.folder)


def _refuse_parent_folder(old: ComposeProject, folder: Path) -> None:
    """Refuse if the application's files are in a subfolder, as in deploy/ of a checkout."""
    parts = Path(old.folder).parts
    for inner in (folder.joinpath(*parts[first:]) for first in range(1, len(parts))):
        if old.files and all(map(os.path.isfile, _paths_in(inner, old.files, old.folder))):
            hint = f"repeat the command there: cd {shlex.quote(str(inner))}"
            raise Refused(f"the application's Compose project is in {inner}", hint=hint)


def _paths_in(folder: Path, paths: Sequence[str], old_folder: str) -> list[str]:
    """Return the paths relative to the new folder. A file outside the old folder stays, if this machine has it."""
    return [
        path
        if not Path(path).is_relative_to(old_folder) and os.path.isfile(path)  # noqa: PTH113 - it never raises
        else os.path.normpath(folder / os.path.relpath(path, old_folder))
        for path in paths
    ]


@contextmanager
def users_own(project: ComposeProject, service: str) -> Iterator[ComposeProject]:
    """Yield the project without an override that a checkout or a snapshot has brought along."""
    file = override_file.file_with_override(Path(project.folder))
    if str(file) not in project.files:
        yield project
        return
    override = Override(project=project, service=service, file=str(file), copy=None, text="")
    with tempfile.TemporaryDirectory() as private, without_override.user_project(override, Path(private)) as own:
        yield own


def _configuration(project: ComposeProject, service: str) -> Mapping[str, Any]:
    try:
        with users_own(project, service) as own:
            return compose_project.configuration(own, service)
    except HaopError as error:
        hint = "copy the application's own .env here; or restore only the database, with --no-files in an empty folder"
        raise Refused(f"Compose cannot read {service} in {project.folder}: {error.message}", hint=hint) from error


def _with_stand_in(lost: LostService, project: ComposeProject) -> FoundService:
    """Describe a Compose file with the former names of project and volume, which the user's files may spell out."""
    folder, name = Path(project.folder), lost.project.name
    file = Path(next(iter(project.files), folder / "compose.yaml"))
    if not file.is_relative_to(folder):
        file = folder / file.name
    own = replace(project, name=name, files=project.files or [str(file)])
    command = lost.command or start_command.of_project(own)
    volume, lines = moved_volume(lost.volume, lost.project, own), [f"name: {dumps(name)}"]
    key = volume.removeprefix(f"{name}_")
    keys = {**lost.keys, "restart": "unless-stopped", "volumes": [f"{key}:{lost.mount}"]}
    lines += ["services:", f"  {dumps(lost.name)}:"]
    lines += (f"    {each}: {dumps(value)}" for each, value in keys.items() if value)
    if not volume.startswith("/"):
        lines += ["volumes:", f"  {dumps(key)}: {dumps({'name': volume})}"]
    files = {str(file): _HEADING.format(command=command) + yaml_compose.escape_dollars("\n".join([*lines, ""]))}
    is_read = (
        project.files
        and file.parent == folder
        and file.name in compose_project.DEFAULT_NAMES
        and not compose_project.override_files(folder)
    )
    if is_read and not compose_project.has_default_name(own):  # else a plain start would make an empty database
        files[str(file.with_suffix(f".override{file.suffix}"))] = _NAME_FILE.format(name=dumps(name))
    return FoundService(
        project=replace(own, files=[*files], env_files=()), volume=volume, stand_in=files, command=command
    )
