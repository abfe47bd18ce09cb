"""Follows a rename of the application's folder, or of haop's folder in it."""

from dataclasses import replace
from functools import partial
from pathlib import Path

from haop.application import override_file, relocation
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.cluster import Cluster
from haop.errors import Refused
from haop.model.hint import only_up
from haop.operations.apply import save_edits
from haop.project import CONFIG, Edit, guard_hold
from haop.state.core.configuration import ORIGINAL_COMPOSE_FILE
from haop.state.core.failover import PAUSE_DOWN
from haop.system.progress import Progress


def require_same_folder(lines: Override, root: Path) -> None:
    """Raise `Refused` if the application's folder has moved: Compose may take it for another project."""
    if Path(lines.project.folder).resolve() != root.parent:
        hint = (
            only_up("follow it")
            if relocation.has_moved(lines, root)
            else "run it there, or give the folder its former name; for a separate cluster, there: haop copy FOLDER"
        )
        raise Refused(f"the Compose project was adopted in {lines.project.folder}", hint=hint)


def apply_rename(
    cluster: Cluster, state: AdoptionRecord, progress: Progress, *, successor: Path | None = None
) -> Cluster:
    """Write the new paths and the project's new name. Returns the cluster with them; idempotent.

    If the cluster has moved to the folder `successor`, the lines go on naming that.
    """
    root, lines = cluster.project.root, state.override
    assert lines
    if not relocation.has_moved(lines, root):
        _apply_project_folder_rename(root, state)
        return cluster
    old, new = lines.project.folder, str(root.parent)
    with progress.step(f"follow the folder from {old} to {new}"):
        here = relocation.after_rename(root, lines)
        project = here.project
        _remove_containers_with_mounts_in(cluster, old)
        networks = cluster.project.spec.compose.networks
        cluster = cluster.edited(
            Edit(CONFIG, partial(relocation.relocated_config, old=lines.project, new=project, networks=networks))
        )
        cluster = save_edits(cluster)  # before the record, which alone knows the former path
        here = relocation.write_names(replace(here, copy=_backup_path(lines, root)), successor or root)
        taken = replace(state.taken, volume=relocation.moved_path(state.taken.volume, old, new))
        is_marked = state.is_marked and project.name == lines.project.name  # else it has another volume
        replace(state, override=relocation.with_project_folder(here, root), taken=taken, is_marked=is_marked).save(root)
    return cluster


def _apply_project_folder_rename(root: Path, state: AdoptionRecord) -> None:
    lines = state.override
    if lines and (named := override_file.named_folder(lines)) and not (named / CONFIG).exists():
        replace(state, override=relocation.write_names(replace(lines, copy=_backup_path(lines, root)), root)).save(root)


def _remove_containers_with_mounts_in(cluster: Cluster, folder: str) -> None:
    """Docker could neither start such a container again nor read its files. The guard's is replaced by `haop up`."""
    spec = cluster.project.spec
    for name in (*spec.own_sidecars, *(node.name for node in spec.nodes)):
        containers = cluster.runtime.containers(name)
        found = containers.inspect(name)
        if found and any(
            mount["Type"] == "bind" and Path(mount["Source"]).is_relative_to(folder) for mount in found["Mounts"]
        ):
            with guard_hold.hold(cluster.project):
                if name not in spec.sidecars and not guard_hold.paused(cluster.project):
                    guard_hold.pause(cluster.project, None, PAUSE_DOWN)  # until `haop up` has started the node
                cluster.runtime.stop(name)
                containers.remove(name)


def _backup_path(lines: Override, root: Path) -> str | None:
    return lines.copy and str(root / ORIGINAL_COMPOSE_FILE.named(Path(lines.copy).stem).in_project)
