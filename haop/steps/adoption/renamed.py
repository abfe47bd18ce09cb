"""Updates the stored paths after a rename of the application's folder, or of the project folder in it."""

from dataclasses import replace
from functools import partial
from pathlib import Path

from haop.application import override_file, relocation
from haop.application.adoption_record import AdoptionRecord
from haop.application.override import Override
from haop.core.cluster import Cluster
from haop.core.operations.apply import save_edits
from haop.core.project import CONFIG, Edit, guard_hold, load
from haop.core.state.records.configuration import ORIGINAL_COMPOSE_FILE
from haop.core.state.records.failover import PAUSE_DOWN
from haop.errors import Refused
from haop.model.hint import only_up
from haop.system.files import file_type
from haop.system.progress import Progress


def require_same_folder(override: Override, root: Path) -> None:
    """Raise `Refused` if the application's folder has moved: Compose may take it for another project."""
    if Path(override.project.folder).resolve() != root.parent:
        hint = (
            only_up("follow it")
            if relocation.has_moved(override, root)
            else "run it there, or give the folder its former name; for a separate cluster, there: haop copy FOLDER"
        )
        raise Refused(f"the Compose project was adopted in {override.project.folder}", hint=hint)


def apply_rename(
    cluster: Cluster, record: AdoptionRecord, progress: Progress, *, successor: Path | None = None
) -> Cluster:
    """Write the paths and project name of a renamed folder or a new release, and return the cluster. Idempotent.

    If the cluster has moved to the folder `successor`, the override keeps naming that folder.
    """
    root, override = cluster.project.root, record.override
    assert override
    if not relocation.has_moved(override, root):
        _apply_project_folder_rename(root, record)
        return cluster
    old, new = override.project.folder, str(root.parent)
    with progress.step(f"follow the folder from {old} to {new}"):
        relocated = relocation.after_rename(root, override)
        project = relocated.project
        if relocation.has_former_release(override, root):
            applied, volume = load(root).spec.compose, record.taken.volume
            edit = partial(relocation.config_of_release, old=override.project, new=project, applied=applied)
        else:
            _remove_containers_with_mounts_in(cluster, old)
            networks, volume = (
                cluster.project.spec.compose.networks,
                relocation.moved_path(record.taken.volume, old, new),
            )
            edit = partial(relocation.relocated_config, old=override.project, new=project, networks=networks)
        cluster = save_edits(cluster.edited(Edit(CONFIG, edit)))  # before the record, which alone knows the former path
        relocated = relocation.write_names(replace(relocated, copy=_backup_path(override, root)), successor or root)
        data_volume = replace(record.taken, volume=volume)
        is_marked = record.is_marked and project.name == override.project.name  # else it has another volume
        replace(
            record, override=relocation.with_project_folder(relocated, root), taken=data_volume, is_marked=is_marked
        ).save(root)
    return cluster


def _apply_project_folder_rename(root: Path, record: AdoptionRecord) -> None:
    override = record.override
    if override and (named := override_file.named_folder(override)) and not file_type(named / CONFIG):
        replace(
            record, override=relocation.write_names(replace(override, copy=_backup_path(override, root)), root)
        ).save(root)


def _remove_containers_with_mounts_in(cluster: Cluster, folder: str) -> None:
    """Stop and remove the nodes and sidecars that have a bind mount in the folder's former path.

    Docker could neither start such a container again nor read its files. `haop up` replaces the guard's container.
    """
    spec = cluster.project.spec
    for name in (*spec.own_sidecars, *(node.name for node in spec.nodes)):
        containers = cluster.runtime.containers(name)
        found = containers.inspect(name)
        if found and any(
            mount["Type"] == "bind" and Path(mount["Source"]).is_relative_to(folder) for mount in found["Mounts"]
        ):
            with guard_hold.hold(cluster.project):
                if name not in spec.sidecars and not guard_hold.current_pause(cluster.project):
                    guard_hold.pause(cluster.project, None, PAUSE_DOWN)  # until `haop up` has started the node
                cluster.runtime.stop(name)
                containers.remove(name)


def _backup_path(override: Override, root: Path) -> str | None:
    return override.copy and str(root / ORIGINAL_COMPOSE_FILE.named(Path(override.copy).stem).in_project)
