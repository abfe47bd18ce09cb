"""Follows a rename of the application's folder, or of haop's folder in it."""

import os
import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from haop.adoption import application, override
from haop.adoption.record import ComposeProject, Override, Record
from haop.cluster import Cluster
from haop.errors import HaopError, Refused
from haop.model.hint import only_up
from haop.operations.apply import saved
from haop.project import CONFIG, STATE, Edit, guard_hold, toml_text
from haop.system.progress import Progress


def has_moved(lines: Override, root: Path) -> bool:
    """Whether the application's folder has another path; not if this is a copy of it."""
    here = replace(lines, file=moved(lines.file, lines.project.folder, str(root.parent)))
    return not Path(lines.project.folder, root.name, CONFIG).exists() and here != lines and override.is_written(here)


def require_in_place(lines: Override, root: Path) -> None:
    """Raise `Refused` if the application's folder has moved: Compose may take it for another project."""
    if Path(lines.project.folder).resolve() != root.parent:
        hint = (
            only_up("follow it")
            if has_moved(lines, root)
            else "run it there, or give the folder its former name; for a separate cluster, there: haop copy FOLDER"
        )
        raise Refused(f"the Compose project was adopted in {lines.project.folder}", hint=hint)


def follow(cluster: Cluster, state: Record, progress: Progress, *, successor: Path | None = None) -> Cluster:
    """Write the new paths and the project's new name. Returns the cluster with them; idempotent.

    If the cluster has moved to the folder `successor`, the lines go on naming that.
    """
    root, lines = cluster.project.root, state.override
    assert lines
    if not has_moved(lines, root):
        _follow_own_folder(root, state)
        return cluster
    old, new = lines.project.folder, str(root.parent)
    with progress.step(f"follow the folder from {old} to {new}"):
        here = lines_beside(root, lines)
        project = here.project
        _remove_containers_with_mounts_in(cluster, old)
        networks = cluster.project.spec.compose.networks
        cluster = cluster.edited(Edit(CONFIG, partial(relocated, old=lines.project, new=project, networks=networks)))
        cluster = saved(cluster)  # before the record, which alone knows the former path
        here = override.rewrite(replace(here, copy=_copy(lines, root)), successor or root)
        taken = replace(state.taken, volume=moved(state.taken.volume, old, new))
        is_marked = state.is_marked and project.name == lines.project.name  # else it has another volume
        replace(state, override=override.naming(here, root), taken=taken, is_marked=is_marked).save(root)
    return cluster


def lines_beside(root: Path, lines: Override) -> Override:
    """With the paths and the project's name of the folder that holds `root`. Changes nothing."""
    old, new = lines.project.folder, str(root.parent)
    project = replace(
        lines.project,
        folder=new,
        files=[moved(file, old, new) for file in lines.project.files],
        env_files=[moved(file, old, new) for file in lines.project.env_files],
    )
    if has_default_name(lines.project):
        try:
            project = replace(project, name=application.default_name(project))
        except HaopError as error:
            hint = "set the variables that `docker compose config` needs in this shell"
            raise Refused(f"Compose cannot read the files in {new}: {error.message}", hint=hint) from error
    return replace(
        lines, project=project, file=moved(lines.file, old, new), copy=lines.copy and moved(lines.copy, old, new)
    )


def has_default_name(project: ComposeProject) -> bool:
    """Whether Compose has named the project after its folder."""
    return project.name == name_after(project.folder)


def name_after(folder: str) -> str:
    """The name that Compose gives a project in that folder; empty if it cannot make one."""
    return re.sub(r"[^a-z0-9_-]", "", Path(folder).name.lower()).lstrip("_-")


def relocated(text: str, old: ComposeProject, new: ComposeProject, networks: Sequence[str]) -> str:
    """A `haop.toml` with the paths and the networks that the application's project has in another folder."""
    document = _with_moved_paths(toml_text.parse(text), old.folder, new.folder)
    compose = document.get("compose", {})
    if written := compose.get("networks"):
        successors = {network: re.sub(f"^{old.name}_", f"{new.name}_", network) for network in networks}
        compose["networks"] = [successors.get(network, network) for network in written]
    return toml_text.with_document(text, document)


def _follow_own_folder(root: Path, state: Record) -> None:
    lines = state.override
    if lines and (named := override.named_folder(lines)) and not (named / CONFIG).exists():
        replace(state, override=override.rewrite(replace(lines, copy=_copy(lines, root)), root)).save(root)


def _remove_containers_with_mounts_in(cluster: Cluster, folder: str) -> None:
    """Docker could neither start such a container again nor read its files. The guard's is replaced by `haop up`."""
    spec = cluster.project.spec
    for name in (*spec.own_sidecars, *(node.name for node in spec.nodes)):
        containers = cluster.runtime.containers(name)
        found = containers.inspect(name)
        if found and any(mount["Type"] == "bind" and _is_in(mount["Source"], folder) for mount in found["Mounts"]):
            with guard_hold.hold(cluster.project):
                if name not in spec.sidecars and not guard_hold.paused(cluster.project):
                    guard_hold.pause(cluster.project, None, guard_hold.DOWN)  # until `haop up` has started the node
                cluster.runtime.stop(name)
                containers.remove(name)


def _with_moved_paths(value: Any, old: str, new: str) -> Any:
    """A part of a document, with the new folder in each string that begins as a path in the old one."""
    if isinstance(value, dict):
        return {key: _with_moved_paths(each, old, new) for key, each in value.items()}
    if isinstance(value, list):
        return [_with_moved_paths(each, old, new) for each in value]
    if isinstance(value, str) and value.startswith(f"{old}/"):
        return new + value.removeprefix(old)
    return value


def _copy(lines: Override, root: Path) -> str | None:
    return lines.copy and str(root / STATE / Path(lines.copy).name)


def _is_in(path: str, folder: str) -> bool:
    return Path(path).is_relative_to(folder)


def moved(path: str, old: str, new: str) -> str:
    return str(Path(new, os.path.relpath(path, old))) if _is_in(path, old) else path
