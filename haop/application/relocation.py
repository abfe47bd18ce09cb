"""Adapts paths and the Compose project's name to a renamed folder, a new release, or another machine."""

import os
import re
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from haop.application import compose_project, override_file, override_text, releases
from haop.application.compose_project import ComposeProject
from haop.application.override import Override
from haop.core.project import CONFIG, identity, toml_text
from haop.core.state.records.configuration import ORIGINAL_COMPOSE_FILE
from haop.errors import HaopError, Refused
from haop.model.config.sections import ComposeSpec
from haop.system.files import file_type


def has_moved(override: Override, root: Path) -> bool:
    """Return whether the application's folder, which holds `root`, was renamed, or is a release that has taken over.

    A copied folder does not count.
    """
    here = replace(override, file=moved_path(override.file, override.project.folder, str(root.parent)))
    if here == override or not override_file.is_written(here):
        return False
    if not has_former_release(override, root):
        return True
    if Path(override.project.folder).resolve() == root.parent:
        return False
    is_main_folder = identity.project_folder_of(identity.records_of(root)) == root
    return is_main_folder or releases.runs_from(override.project.name, root.parent)


def has_former_release(override: Override, root: Path) -> bool:
    """Return whether the folder that the override records still has a project folder like `root`."""
    return bool(file_type(Path(override.project.folder, root.name, CONFIG)))


def after_rename(root: Path, override: Override) -> Override:
    """Return the override with the paths and project name of the folder that holds `root`. Changes nothing."""
    old, new = override.project.folder, str(root.parent)
    project = replace(
        override.project,
        folder=new,
        files=[moved_path(file, old, new) for file in override.project.files],
        env_files=[moved_path(file, old, new) for file in override.project.env_files],
    )
    if compose_project.has_default_name(override.project) and not _keeps_name(override, root):
        try:
            project = replace(project, name=compose_project.default_name(project))
        except HaopError as error:
            hint = "set the variables that `docker compose config` needs in this shell"
            raise Refused(f"Compose cannot read the files in {new}: {error.message}", hint=hint) from error
    return replace(
        override,
        project=project,
        file=moved_path(override.file, old, new),
        copy=override.copy and moved_path(override.copy, old, new),
    )


def relocated_config(text: str, old: ComposeProject, new: ComposeProject, networks: Sequence[str]) -> str:
    """Return a `haop.toml` with the paths and networks that the Compose project has in another folder."""
    document = _with_moved_paths(toml_text.parse(text), old.folder, new.folder)
    _rename_networks(document.get("compose", {}), old, new, networks)
    return toml_text.with_document(text, document)


def config_of_release(text: str, old: ComposeProject, new: ComposeProject, applied: ComposeSpec) -> str:
    """Return a `haop.toml` whose nodes mount the files of a new release, while the former release still exists.

    The paths of data, backups and writable folders stay, because the release has at most a stale copy of those. A
    checkout may have the path of any earlier release, so the applied mounts say which ones belong to a release.
    """
    document = toml_text.parse(text)
    compose = document.get("compose", {})
    inner = {
        target: Path(source).relative_to(old.folder)
        for source, target, is_read_only in applied.mounts
        if Path(source).is_relative_to(old.folder) and (is_read_only or not Path(source).is_dir())
    }

    def in_release(mount: str) -> str:
        source, target, *options = mount.split(":")
        path = inner.get(target)
        if path is None or not source.endswith(f"/{path}") or not file_type(new.folder / path):
            return mount
        return ":".join((str(new.folder / path), target, *options))

    if mounts := compose.get("volumes"):
        compose["volumes"] = [in_release(mount) for mount in mounts]
    if scripts := compose.get("init_scripts"):
        moved = moved_path(scripts, old.folder, new.folder)
        compose["init_scripts"] = moved if file_type(Path(moved)) else scripts
    _rename_networks(compose, old, new, applied.networks)
    return toml_text.with_document(text, document)


def moved_path(path: str, old: str, new: str) -> str:
    """Return the path as it is once the folder `old` has become `new`. A path outside the folder stays."""
    return str(Path(new, os.path.relpath(path, old))) if Path(path).is_relative_to(old) else path


def write_names(override: Override, root: Path) -> Override:
    """Write the project folder `root` and the Compose project's name into the override's file.

    Returns the override with the same change in its recorded text.
    """

    def renamed(text: str) -> str:
        return override_text.with_project(_text_with_folder(text, override, root), override.project.name)

    if written := override_file.read(override):
        override_file.write(replace(override, text=renamed(written)))
    return replace(override, text=renamed(override.text))


def with_project_folder(override: Override, root: Path) -> Override:
    """Return the override with a text that names the project folder `root`. The file does not change."""
    return replace(override, text=_text_with_folder(override.text, override, root))


def with_paths_in(folder: Path, override: Override, project_folder: str) -> Override:
    """Return the override with the paths that it has in `folder`, a copy of the application's folder."""

    def here(path: str) -> str:
        return moved_path(path, override.project.folder, str(folder))

    project = replace(
        override.project,
        folder=str(folder),
        files=[here(file) for file in override.project.files],
        env_files=[here(file) for file in override.project.env_files],
    )
    backup = None
    if override.copy:
        backup = str(folder / project_folder / ORIGINAL_COMPOSE_FILE.named(Path(override.copy).stem).in_project)
    return replace(override, project=project, file=here(override.file), copy=backup)


def _keeps_name(override: Override, root: Path) -> bool:
    """Return whether a new release runs under the former name, whichever name its folder would give it."""
    return has_former_release(override, root) and releases.runs_from(override.project.name, root.parent)


def _rename_networks(
    compose: dict[str, Any], old: ComposeProject, new: ComposeProject, networks: Sequence[str]
) -> None:
    if written := compose.get("networks"):
        successors = {network: re.sub(f"^{old.name}_", f"{new.name}_", network) for network in networks}
        compose["networks"] = [successors.get(network, network) for network in written]


def _with_moved_paths(value: Any, old: str, new: str) -> Any:
    """Return a part of a document with the new folder in each string that begins as a path in the old one."""
    if isinstance(value, dict):
        return {key: _with_moved_paths(each, old, new) for key, each in value.items()}
    if isinstance(value, list):
        return [_with_moved_paths(each, old, new) for each in value]
    if isinstance(value, str) and value.startswith(f"{old}/"):
        return new + value.removeprefix(old)
    return value


def _text_with_folder(text: str, override: Override, root: Path) -> str:
    folder = os.path.relpath(root, Path(override.project.folder).resolve())
    return override_text.with_folder(text, folder, override.service)
