"""`haop join`: complete a project's folder, or write it again, with the files that the cluster has."""

import os
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haop.core import project as projects
from haop.core.cluster import Cluster
from haop.core.cluster.feature import features
from haop.core.engines import primary_setup
from haop.core.operations import desired_configuration, render
from haop.core.operations.init import name_from
from haop.core.project import (
    CONFIG,
    ENV,
    Project,
    applied,
    certificates,
    cluster_id,
    load,
    load_folder,
    location,
    lost_folders,
    migration,
    moved,
    private_folder,
)
from haop.core.project.audit import record
from haop.core.runtimes.compose import applied_volume
from haop.core.runtimes.hosts import adopted_endpoints, shared_files
from haop.core.runtimes.hosts.runtime import HostsRuntime
from haop.core.runtimes.hosts.stack import HostStack
from haop.core.state.records.configuration import ADOPTION
from haop.errors import HaopError, Refused
from haop.model.config.spec import node_image
from haop.model.config.table import did_you_mean
from haop.model.hint import Hint
from haop.system import state_file


@dataclass(frozen=True, slots=True)
class Joined:
    """The project, and the files that it lacked."""

    project: Project
    written: tuple[str, ...]
    host: str | None = None  # from which they were read


def join(folder: Path, name: str | None = None) -> Joined:
    """Write the files that the project in or around `folder` lacks; without one there, write the whole project.

    Args:
        folder: if it has other files and no project, the project gets a sub-folder with the cluster's name.
        name: of the cluster, if this machine has several and none has run from the folder.

    Raises:
        Refused: there is no such cluster, or the folder has files of another one.
    """
    if blocker := next((each for each in (folder, *folder.parents) if os.path.isfile(each)), None):  # noqa: PTH113 - it never raises
        raise Refused(f"{blocker} is a file", hint="name a folder")
    root = None
    with suppress(Refused):
        root = projects.find(folder)
    if not root and (joined := _join_moved_application(folder, name)):
        return joined
    found = _project(root) if root else None
    if found and name not in {None, found.spec.name}:
        raise Refused(f"{found.root} is the project of {found.spec.name}, not of {name}", hint="choose another folder")
    if found and found.spec.hosts and found.is_applied:
        state_file.replace(found.root / CONFIG, found.config.encode())
        if (found.root / ENV).exists():
            return Joined(found, (CONFIG,))
        found = load_folder(found.root)
    if found and found.spec.hosts:
        # A copy of an application's folder may have everything, and still needs its service.
        is_complete = (
            found.spec.application.hosts_endpoint and (found.root / ENV).exists() and (found.tls / "ca.key").exists()
        )
        joined = Joined(found, ()) if is_complete else _from_hosts(found)
        if found.spec.application.hosts_endpoint:
            _provide_service(Cluster.of(found), folder)
        return joined
    if found and not found.spec.deployment.in_containers:
        return complete(found.root, applied.read_folder(found.applied), found.spec.name)
    known = [] if found else [each for each in lost_folders.clusters_of(folder) if name in {None, each.name}]
    if len(known) == 1:
        return complete(known[0].root, applied_volume.read(known[0].name), known[0].name)
    name = found.spec.name if found else _choose(name, folder)
    is_taken = folder.is_dir() and any(folder.iterdir())
    return complete(root or (folder / name if is_taken else folder), applied_volume.read(name), name)


def is_restorable(root: Path) -> bool:
    """Return whether a configuration exists from which `restore_over_hosts` could restore the project folder."""
    return location.is_project(root) or adopted_endpoints.stored_configuration(name_from(root)) is not None


def restore_over_hosts(root: Path, name: str | None = None) -> Joined:
    """Restore the missing `haop.toml`, `.env` and CA of a cluster that has moved to several hosts.

    git may have removed them from the application's folder, or even the whole project.
    """
    written: tuple[str, ...] = ()
    if not (root / CONFIG).exists():
        location.require_trusted_destination(root)
        is_known = location.is_project(root)
        config = (
            load(root).config.encode() if is_known else adopted_endpoints.stored_configuration(name or name_from(root))
        )
        assert config, "the caller has checked that"
        state_file.replace(root / CONFIG, config, mode=0o644)
        written = (CONFIG,)
    project = load_folder(root)
    joined = Joined(project, ()) if (root / ENV).exists() else _from_hosts(project)
    return replace(joined, written=(*written, *joined.written))


def _join_moved_application(folder: Path, name: str | None) -> Joined | None:
    """Restore the project of an application whose database has moved to several hosts; return None for any other.

    Without this, its folder would get the files of the former cluster on this machine.
    """
    root = next(location.named_by_compose_files(folder), folder)
    if not adopted_endpoints.stored_configuration(name or name_from(root)):
        return None
    if root == folder and name not in {None, name_from(root)} and root.is_dir() and any(root.iterdir()):
        root /= str(name)
    joined = restore_over_hosts(root, name)
    _provide_service(Cluster.of(joined.project), root.parent if root == folder else folder)
    return joined


def _project(root: Path) -> Project:
    """Load the project from the folder's `haop.toml`, or from the applied configuration if that file is missing."""
    if (root / CONFIG).exists():
        return load_folder(root)
    applied_here = projects.load_for_guard(root)  # also of a cluster that has never run
    return load(root) if applied_here.spec.hosts else applied_here


def _provide_service(cluster: Cluster, folder: Path) -> None:
    assert isinstance(cluster.runtime, HostsRuntime)
    if moved.arrival(cluster.project) or moved.departure(cluster.project):  # its service would cut the application off
        raise Refused(f"{cluster.project.spec.name} takes no writes, because of a move", hint="see where: haop status")
    if cluster.runtime.has_newer_secrets():
        raise Refused(shared_files.BEHIND, hint=shared_files.TAKE_OVER)
    private_folder.settle(cluster.project.root)  # a copied folder must not write into its original's `.haop`
    cluster.runtime.admit()
    render.write(cluster.project, cluster.stack())
    for feature in features(cluster.deployment):
        feature.after_join(cluster, folder)


def _choose(name: str | None, folder: Path) -> str:
    if not (clusters := applied_volume.clusters()):
        hint = "over several hosts, run it in a copy of the project's folder; to create a project: haop init shop"
        raise Refused(f"no {CONFIG} in {folder} or its parent folders, and Docker has no cluster of haop", hint=hint)
    if name and name not in clusters:
        raise Refused(
            f"there is no cluster {name}{did_you_mean(name, clusters)}", hint=f"clusters: {', '.join(clusters)}"
        )
    if chosen := name or (clusters[0] if len(clusters) == 1 else folder.name if folder.name in clusters else None):
        return chosen
    raise Refused(f"this machine has several clusters: {', '.join(clusters)}", hint="choose one: haop join --name NAME")


def complete(root: Path, files: applied.Files, name: str) -> Joined:
    """Write the files of a cluster's applied configuration that the folder `root` lacks, and render `stack/`."""
    if not files:
        hint = Hint(
            f"restore {ENV} and .haop from a backup; or write a new {ENV} from {ENV}.example, then: haop up", "up"
        )
        raise Refused(f"this machine has no applied configuration of the cluster {name}", hint=hint)
    if (root / ENV).exists() and cluster_id((root / ENV).read_bytes()) != cluster_id(files[ENV]):
        raise Refused(
            f"{root / ENV} lacks the CLUSTER_ID of {name}", hint="to get the cluster's own file, move it away"
        )
    location.require_trusted_destination(root)
    with suppress(OSError):  # Docker creates an empty folder of root's for a mount that is missing
        if not os.access(root, os.W_OK):
            root.rmdir()
    written = applied.restore_missing_files(root, files)
    if (project := load_folder(root)).records == project.dot_haop:
        from haop.core.runtimes.compose import state_volume  # noqa: PLC0415 - imports Docker's library, which is slow

        state_volume.refill(project)
    if project.is_state_directory_foreign:
        applied_volume.take_over(project, node_image(project.spec))
    migration.migrate_if_needed(project)
    if not ADOPTION.exists(project) and (adoption := _intact_adoption(project, files)):
        ADOPTION.write(project, adoption)
        written.append(str(ADOPTION.path(project)))
    cluster = Cluster.of(desired_configuration.read(load(root)).project)
    if ENV in written:
        _after_folder_restored(cluster)
    render.refresh(cluster)
    record(cluster.project, "join", f"wrote {render.summary(written)}" if written else "no file was missing")
    return Joined(cluster.project, tuple(written))


def _from_hosts(project: Project) -> Joined:
    """Fetch `.env` and the cluster's CA from the host with the newest copy, and admit this machine in pg_hba.conf.

    Raises:
        Refused: the project already has a `.env`.
        HaopError: no host has these files; the message has the reason for each host.
    """
    if (project.root / ENV).exists():
        raise Refused(f"{project.root} has its {ENV} already", hint="to read that of the cluster, move it away")
    found, reasons = {}, []
    for node in project.spec.nodes:
        host = project.spec.hosts.host(project.spec.host_of(node.name))
        try:
            if shared := shared_files.fetch(HostStack(project, None, host), node.name):
                found[host.name] = shared
            else:
                reasons.append(f"{host.name} has no container of {node.name}")
        except HaopError as error:
            reasons.append(error.message)
    if not found:
        raise HaopError(
            "; ".join(dict.fromkeys(reasons)), hint=Hint(f"copy {ENV} and .haop/tls from the folder of haop up", "up")
        )
    newest = max(found, key=lambda name: found[name].version)
    shared_files.write(project, found[newest])
    applied.delete(project)  # what this folder has last applied has the former passwords
    primary_setup.remember(project, project.secrets())
    certificates.issue(project.tls, "haop", "127.0.0.1")
    if (running := load(project.root)).is_applied:  # for the day on which this folder is broken
        applied.stage(running, dict)
        applied.publish_configuration(running)
    HostsRuntime(project, project.secrets().cluster_id).admit()
    _after_folder_restored(Cluster.of(project))
    record(project, "join", f"read {', '.join(found[newest].files)} from {newest}")
    return Joined(project, tuple(found[newest].files), newest)


def _after_folder_restored(cluster: Cluster) -> None:
    private_folder.settle(cluster.project.root)
    for feature in features(cluster.deployment):
        feature.after_folder_restored(cluster)


def _intact_adoption(project: Project, files: applied.Files) -> dict[str, Any] | None:
    """Return the adoption's record from its copy in `.haop`, which is the newer, or from the applied files."""
    if not (content := files.get(ADOPTION.in_project)):
        return None
    with suppress(ValueError):
        return ADOPTION.read_if_intact(project.dot_haop) or ADOPTION.decode(content)
    return None
