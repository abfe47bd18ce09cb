"""The project of the cluster that replaces the old one."""

import os
import tempfile
import tomllib
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial, reduce
from pathlib import Path

from haop.application import exposure
from haop.backup.config import Archive
from haop.clients.docker.containers import Containers
from haop.core.cluster import Cluster
from haop.core.operations import declared
from haop.core.operations.init import InitOptions, hosts_spec, require_room, write_project
from haop.core.project import CONFIG, Edit, Project, applied, config_file, load_folder, loading, moved, toml_text
from haop.core.state.records import pairing
from haop.errors import Refused
from haop.model.config.endpoint import TABLE as ENDPOINT
from haop.steps.move import adopted_service, configuration, image, services
from haop.steps.move.checks import primary_of, require_destination
from haop.system import state_file
from haop.system.progress import Progress

_CA_FILES = ("ca.key", "ca.crt")


@dataclass(frozen=True, slots=True)
class Successor:
    """The new cluster's project, and the reasons why its configuration differs from the old cluster's."""

    project: Project
    is_pristine: bool  # its haop.toml is as haop has written it, so haop may still change it
    reasons: Mapping[str, str]  # why a key or a table differs from the old cluster's


def create(old: Cluster, folder: Path, options: InitOptions) -> Successor:
    """Return the new cluster's project; create a missing one with the old cluster's settings, passwords and CA.

    Applications keep their password, and trust the new servers.

    Raises:
        Refused: the folder cannot be used, or the old cluster has no TLS.
    """
    if not (old.project.authority / "ca.key").exists() and old.runtime.tls:
        applied.restore_missing_files(old.project.root, old.runtime.applied_files(), only=applied.TLS)
    new = _load_or_write(old, folder, options, written_to=folder)
    if compose := exposure.compose_of(old.project):
        exposure.carry_out(folder, exposure.plan_for(folder, compose))
    state_file.make_folder(tls := new.project.tls)
    for name in _CA_FILES:
        if not (tls / name).exists():
            state_file.replace(tls / name, (old.project.authority / name).read_bytes(), mode=0o600)
    return new


@contextmanager
def drafted(old: Cluster, folder: Path, options: InitOptions) -> Iterator[Successor]:
    """Yield the new cluster's project for a dry run; a missing project is written to a temporary folder."""
    with tempfile.TemporaryDirectory(prefix="haop-move-") as draft:
        yield _load_or_write(old, folder, options, written_to=Path(draft))


def _load_or_write(old: Cluster, folder: Path, options: InitOptions, *, written_to: Path) -> Successor:
    if folder == old.project.root:
        raise Refused("that is this cluster", hint="name another folder")
    if old.project.spec.application.service and folder == old.project.root.parent:
        hint = f"name a new folder inside it, which names the new cluster: haop move {folder.name}-hosts"
        raise Refused("that is the application's folder", hint=hint)
    if follower := pairing.follower_of(old.project.records):
        raise Refused(f"{follower} follows this cluster, and could not follow several hosts", hint="haop follow --stop")
    adopted_service.require_override(old.project)
    if not old.runtime.tls:
        raise Refused("the servers have no TLS: hosts refuse to replicate from them", hint="move the data with pg_dump")
    require_destination(old, folder)
    files, invalid = dict[str, str](), dict[str, str]()
    if (folder / CONFIG).exists():
        project = load_folder(folder)
        _require_successor(project, old, options)
        if options.hosts:
            with suppress(Refused):  # these options need not work without the operator's edits
                files, invalid = configuration.project_files(old.project, folder, options)
    elif options.hosts:
        declared.check(old)
        primary_of(old)
        old.runtime.check_image()
        image.require_usable(old)
        files, invalid = configuration.project_files(old.project, folder, options)
        if old.deployment.has_service_network:  # this machine may be one of the hosts
            _require_free_name(tomllib.loads(files[CONFIG])["cluster"]["name"])
        _require_writable(folder)
        require_room(folder, files)
        project = write_project(written_to, files)
    else:
        raise Refused("which hosts?", hint="name each: haop move ../shop-hosts --host h1=ssh://ops@h1,10.0.0.1")
    return Successor(
        project, project.config == files.get(CONFIG), {**configuration.reasons(old.project.spec), **invalid}
    )


def prepare(old: Cluster, new: Successor, progress: Progress) -> Successor:
    """Prepare the hosts for the sidecars. One that cannot run there is turned off, and does not prevent the move.

    Raises:
        Refused: such a sidecar is in a `haop.toml` that the operator has edited.
    """
    if moved.departure(old.project):  # writes have stopped already
        return new
    cluster, path = Cluster.of(new.project), new.project.root / CONFIG
    image.send_to_hosts(old, cluster, progress)
    failed = services.prepare_sidecars(cluster, progress)
    if not new.is_pristine or (ENDPOINT in failed and not cluster.project.spec.require_tls):
        for table, reason in failed.items():
            hint = f"correct that, or remove [{table}] from {path}; then repeat the command"
            raise Refused(f"[{table}] cannot run on the hosts: {reason}", hint=hint)
        return new
    may_choose = Archive.name not in failed and not moved.arrival(new.project)
    if may_choose and (occupied := services.occupied_repository(cluster)):
        unique = f"{occupied.rstrip('/')}-{cluster.secrets.cluster_id[:8]}"
        edit = partial(toml_text.with_key, table=Archive.name, key="repository", value=unique)
        return prepare(old, replace(new, project=_save_config_edit(new.project, edit)), progress)
    project = _save_config_edit(new.project, lambda text: reduce(toml_text.without_table, failed, text))
    reasons = {table: f"commented out, because it cannot run on the hosts: {why}" for table, why in failed.items()}
    return replace(new, project=project, reasons={**new.reasons, **reasons})


def _save_config_edit(project: Project, change: Callable[[str], str]) -> Project:
    """Write a change to `haop.toml` at once, so that the operator can read it before the move; return the project."""
    project = loading.with_edits(project, Edit(CONFIG, change))
    config_file.save_edits(project)
    return project


def _require_writable(folder: Path) -> None:
    nearest = next(filter(os.path.lexists, (folder, *folder.parents)))
    if not (nearest.is_dir() and os.access(nearest, os.W_OK | os.X_OK, effective_ids=True)):
        raise Refused(f"cannot write to {folder}", hint="choose a folder that is yours")


def _require_free_name(name: str) -> None:
    try:
        Containers(name, "of no cluster").check_all()
    except Refused as error:
        raise Refused(error.message, hint="the folder names the new cluster: choose another one") from error


def _require_successor(project: Project, old: Cluster, options: InitOptions) -> None:
    """Refuse a folder that has another cluster."""
    same = project.spec.hosts and project.secrets().admin_password == old.secrets.admin_password
    for name in _CA_FILES:
        files = (project.tls / name, old.project.authority / name)
        same = same and len({file.read_bytes() for file in files if file.exists()}) <= 1
    if not same:
        raise Refused(f"{project.root} has another cluster", hint="name a folder that does not exist yet")
    if options.hosts and project.spec.hosts and hosts_spec(options).machines != project.spec.hosts.machines:
        remove = "haop down --volumes there, then rm -r" if project.stack.exists() else "nothing runs from it yet"
        hint = f"omit --host to use these; to start over, delete that folder: {remove}"
        raise Refused(f"{project.root} has other hosts", hint=hint)
