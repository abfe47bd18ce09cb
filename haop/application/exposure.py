"""Finds the build contexts and mounts through which the application could read haop's secrets, and moves those out.

`.dockerignore` does not count: a checkout of another commit undoes it.
"""

import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haop.application import compose_project
from haop.application.compose_project import ComposeProject
from haop.application.override_record import override_of
from haop.core.project import Project, private_folder
from haop.core.state.records.configuration import PROTECTED_CONTAINER
from haop.errors import HaopError

# A mount that contains this folder shows Docker's volumes, too: no place on the machine would hide the secrets from it.
_SYSTEM = Path("/var/lib")
_BUILD_FILES = ("[Dd]ockerfile*", "*.[Dd]ockerfile", "Containerfile*", ".dockerignore")
_NESTED_BUILD_FILES = ("docker/[Dd]ockerfile*", ".docker/[Dd]ockerfile*")  # for `docker build -f docker/Dockerfile .`


@dataclass(frozen=True, slots=True)
class VisibleFolder:
    """A folder whose content gets into the application's images or containers."""

    path: Path  # without symbolic links
    name: str  # such as "the build context of web"
    is_built: bool = True


@dataclass(frozen=True, slots=True)
class Move:
    """Where a project's secrets go, and why."""

    parent: Path  # of the private folder
    cause: VisibleFolder

    @property
    def summary(self) -> str:
        return f"in {self.parent}, outside {self.cause.name}"


def compose_of(project: Project) -> ComposeProject | None:
    """Return the Compose project whose database the project protects or has adopted, as haop has last seen it."""
    if project.spec.container:
        found = (PROTECTED_CONTAINER.read_if_intact(project) or {}).get("project")
        return ComposeProject(**found) if found else None
    return override.project if (override := override_of(project)) else None


def visible_folders(folder: Path, known: ComposeProject | None) -> list[VisibleFolder]:
    """Return the build contexts and the bind mounts of the application.

    Args:
        folder: the one around haop's project folder. It may have a later release of the application than `known`.
        known: the application's Compose project.
    """
    found = [each for project in _projects(folder, known) for each in _declared(project)]
    found += _undeclared(folder, contexts={each.path for each in found if each.is_built})
    return [each for each in found if not _SYSTEM.is_relative_to(each.path)]


def application_folders(root: Path, known: ComposeProject | None) -> list[Path]:
    """Return haop's project folder `root`, the Compose folder, and all folders that the application sees."""
    folders = (*compose_folders(root.parent, known), *visible_folders(root.parent, known))
    return [root, *(folder.path for folder in folders)]


def compose_folders(folder: Path, known: ComposeProject | None) -> list[VisibleFolder]:
    """Return the folders of the application's Compose project; the arguments are those of `visible_folders`."""
    paths = (Path(project.folder).resolve() for project in _projects(folder, known))
    return [VisibleFolder(path, "the Compose folder") for path in paths if not _SYSTEM.is_relative_to(path)]


def visible_to(project: Project) -> list[VisibleFolder]:
    """Return the build contexts and the bind mounts of the application around an existing project."""
    return visible_folders(project.root.parent, compose_of(project))


def showing(visible: Sequence[VisibleFolder], files: Iterable[Path]) -> VisibleFolder | None:
    """Return the first folder that shows one of the files. A mount of just that file is the owner's intention."""
    parents = [Path(os.path.realpath(file)).parent for file in files]
    return next((each for each in visible if any(parent.is_relative_to(each.path) for parent in parents)), None)


def secret_paths(root: Path) -> list[Path]:
    """Return the paths with the secrets of the project in `root`. They need not exist yet."""
    return [root / name for name in private_folder.NAMES]


def plan(root: Path, visible: Sequence[VisibleFolder]) -> Move | None:
    """Return where the secrets of the project in `root` must go; None if the application cannot see them.

    Raises:
        Refused: this user has no folder outside the visible ones.
    """
    cause = showing(visible, secret_paths(root))
    return Move(private_folder.parent_outside([each.path for each in visible]), cause) if cause else None


def plan_for(root: Path, known: ComposeProject | None) -> Move | None:
    """Return `plan` for the application around the project folder `root`."""
    return plan(root, visible_folders(root.parent, known))


def carry_out(root: Path, move: Move | None) -> None:
    """Move the secrets of the project in `root` as planned, if there is a plan."""
    if move:
        private_folder.move(root, move.parent)


def keep_out(project: Project) -> None:
    """Move a project's secrets if the application can see them."""
    carry_out(project.root, plan_for(project.root, compose_of(project)))


def _projects(folder: Path, known: ComposeProject | None) -> Iterator[ComposeProject]:
    """Yield the known project, and the one with the same files or the default files in `folder`."""
    if known and compose_project.existing_files(known):
        yield known
        if Path(known.folder).resolve() == folder:
            return
    if known:

        def here(paths: Sequence[str]) -> list[str]:
            moved = (os.path.normpath(folder / os.path.relpath(each, known.folder)) for each in paths)
            return [*filter(os.path.isfile, moved)]

        if files := here(known.files):
            yield replace(known, folder=str(folder), files=files, env_files=here(known.env_files))
            return
    if default := compose_project.default_file(folder):
        files = [str(each) for each in (default, *compose_project.override_files(folder)[:1])]
        yield ComposeProject(name="", folder=str(folder), files=files)


def _declared(project: ComposeProject) -> Iterator[VisibleFolder]:
    config = _configuration(project)
    if config is None:
        yield VisibleFolder(Path(project.folder).resolve(), "a Compose project that haop cannot read")
        return

    def real(path: str) -> Path:
        return Path(os.path.realpath(Path(project.folder, path.replace("$$", "$"))))

    services = config.get("services", {})
    for name, service in services.items():
        if build := service.get("build"):
            contexts = (build.get("context", "."), *build.get("additional_contexts", {}).values())
            yield from (VisibleFolder(real(each), f"the build context of {name}") for each in contexts)
    volumes = {
        key: (each.get("driver_opts") or {}).get("device", "") for key, each in config.get("volumes", {}).items()
    }
    for name, service in services.items():
        for mount in service.get("volumes", ()):
            source = volumes.get(mount.get("source"), mount.get("source", ""))
            if source.startswith(("/", ".")):
                yield VisibleFolder(real(source), f"a mount of {name}", is_built=False)


def _undeclared(folder: Path, contexts: Collection[Path]) -> Iterator[VisibleFolder]:
    """Yield the folders with the files of a `docker build .`, from `folder` up to the top of its git repository.

    Without a repository only the parent folder counts, too, unless that is the user's home.
    """
    above = (folder, *folder.parents)
    home = Path(os.path.realpath(os.path.expanduser("~")))  # noqa: PTH111 - it never raises
    without_git = folder if home in above[:2] else folder.parent
    top = next((each for each in above if os.path.lexists(each / ".git")), without_git)
    for context in above[: above.index(top) + 1]:
        files = (file for each in (*_BUILD_FILES, *_NESTED_BUILD_FILES) for file in sorted(context.glob(each)))
        for file in filter(os.path.isfile, files):
            if file.parent == context or not (context == home or file.parent in contexts):
                yield VisibleFolder(context, f"the build context with {file.relative_to(context)}")


def _configuration(project: ComposeProject) -> Mapping[str, Any] | None:
    for variables in ({"COMPOSE_PROFILES": "*"}, {}):  # a service of a profile may lack its env_file
        with suppress(HaopError, OSError):  # the caller then takes the whole folder for visible
            return compose_project.configuration(project, variables=variables)
    return None
