"""The `docker compose` command that starts the application, and the files that it reads."""

import os
import re
import shlex
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from haop.application import compose_project, relocation, start_scripts
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.core.project import ENV

_SETS_COMPOSE_FILE = re.compile(rb"(?m)^(\xef\xbb\xbf)?\s*(export\s+)?COMPOSE_FILE\s*[=:]")


def command(override: Override) -> str:
    """Return the command that starts the application with the override; its `-p` may be needless."""
    return command_for(override, has_default_name=compose_project.has_default_name(override.project))


def with_files(project: ComposeProject, files: Sequence[str]) -> ComposeProject:
    """Return the project with these files, spelled as Compose has spelled the folder, which may be behind a link."""
    real = str(Path(project.folder).resolve())
    return replace(project, files=[relocation.moved_path(file, real, project.folder) for file in files])


def files_including(file: Path, folder: Path) -> list[str]:
    """Return the files of a start that reads `file`, without asking a container; none if Compose chooses them."""
    default = compose_project.default_file(folder)
    if named := os.environ.get("COMPOSE_FILE"):
        return [os.path.normpath(folder / name) for name in named.split(os.pathsep)]
    if default and file in {default, *compose_project.override_files(folder)} and not sets_compose_file(folder):
        return []
    for call in start_scripts.compose_calls(folder):  # also that of COMPOSE_FILE in .env
        if str(file) in call.files:
            return [*call.files]
    return [str(default), str(file)] if default else [str(file)]


def sets_compose_file(folder: Path) -> bool:
    """Return whether this shell or the folder's `.env` sets `COMPOSE_FILE`."""
    env = folder / ENV
    return "COMPOSE_FILE" in os.environ or bool(env.is_file() and _SETS_COMPOSE_FILE.search(env.read_bytes()))


def of_project(project: ComposeProject) -> str:
    """Return the command that starts the application with these files, and with a default file's override."""
    folder = Path(project.folder)
    is_default = [*map(Path, project.files)] == [compose_project.default_file(folder)] and not sets_compose_file(folder)
    has_default_name = compose_project.has_default_name(project)
    return _command(project, has_default_name=has_default_name, names_files=not is_default)


def command_for(override: Override, *, has_default_name: bool) -> str:
    """Return the command that starts the application with the override; without `-p` if `has_default_name`."""
    folder, files = Path(override.project.folder), [*map(Path, override.project.files)]
    default = compose_project.default_file(folder)
    is_in_override = files == [default, Path(override.file)] and files[1] in compose_project.override_files(folder)
    is_new = not Path(override.file).exists()
    names_files = sets_compose_file(folder) or not (is_in_override or is_new)
    return _command(override.project, has_default_name=has_default_name, names_files=names_files)


def _command(project: ComposeProject, *, has_default_name: bool, names_files: bool) -> str:
    folder, words = Path(project.folder), ["docker", "compose"]
    if not has_default_name:
        words += ["-p", project.name]
    if Path(project.files[0]).parent != folder:
        words += ["--project-directory", "."]
    if [*project.env_files] != [str(folder / ENV)]:
        words += path_options("--env-file", project.env_files, project)
    if names_files:
        words += path_options("-f", project.files, project)
    return shlex.join([*words, "up", "--detach"])


def path_options(option: str, paths: Sequence[str], project: ComposeProject) -> list[str]:
    """Return the option once for each path, with the path relative to the project's folder."""
    return [word for path in paths for word in (option, os.path.relpath(path, project.folder))]
