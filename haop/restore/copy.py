"""`haop copy`: creates a new project from a point-in-time restore, for staging or a rehearsal.

Its `haop.toml` and `.env` never name the repository, the store or a notification address.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from haop.backup import folder as repository_folder
from haop.backup import vacuum
from haop.backup.config import Archive, Offsite
from haop.backup.records import FETCHED_BACKUPS
from haop.backup.recovery import Recovery
from haop.backup.service import BackupService, OffsiteStore
from haop.core.cluster import Cluster
from haop.core.operations import down, init, placement, render, up
from haop.core.operations.apply import apply
from haop.core.operations.init import InitOptions
from haop.core.project import CONFIG, ENV, differences, env_file, load_folder, locks, rendering, toml_text
from haop.core.state.records.begun_restore import BEGUN_RESTORE
from haop.core.state.records.runtimes import SERVICE_SECRETS
from haop.errors import HaopError, Refused
from haop.model.config import secret_settings
from haop.model.config.container import NODE, image_name
from haop.model.config.sections import IMAGE
from haop.model.config.spec import POSTGRES_VERSIONS, ClusterSpec
from haop.restore import install
from haop.restore.install import Destination, note_of_new_cluster, report_remarks, report_unlogged
from haop.restore.nodes import Restored, are_lost
from haop.restore.origin import Origin
from haop.restore.preflight import Preflight
from haop.restore.request import CopyRequest
from haop.system.clock import SYSTEM_CLOCK
from haop.system.dialogue import Operator
from haop.system.progress import NO_PROGRESS
from haop.system.tolerance import tolerated

_ROLES = ("REPLICATION_USER", "REWIND_USER", "MONITOR_USER")  # their production passwords must not stay in staging
_SETTINGS = """
    SELECT name, setting FROM pg_settings WHERE setting <> boot_val AND name IN (
        'shared_preload_libraries', 'cron.database_name', 'max_connections', 'max_locks_per_transaction',
        'max_prepared_transactions', 'max_worker_processes'
    )"""


def restore(source: Cluster, request: CopyRequest, checks: Preflight, operator: Operator) -> Restored:
    """Create the project of a staging cluster, restore the source's backups into it, and start it.

    Raises:
        HaopError: the restore failed or was refused; the new project is removed, unless only its start failed.
    """
    begun = _interrupted_copy(source, request)
    if begun and (record := BEGUN_RESTORE.read(begun.project)) and record.has_data:
        cluster, recovery, summary = begun, None, install.take_over(begun.project, checks, operator)
    else:
        cluster, recovery = _activate(source, request, begun, checks, operator)
        summary = install.summary(recovery)
    operator.remark(f"the copy differs from {source.project.root}:")
    for difference in differences.between(source.project, cluster.project, {}):
        operator.remark(f"  {difference}")
    with locks.hold_project(cluster.project, "copy"):
        assessment = up.up(cluster, operator, lambda _: True)
    vacuum.rebuild_visibility_maps(cluster, operator)
    report_unlogged(cluster, "in the copy", checks, operator)
    if recovery:
        report_remarks(recovery, checks, operator)
    checks.note(f"the copy runs no jobs, and reaches no foreign server, while its {CONFIG} has rehearsal = true")
    checks.note(f"the copy is in {cluster.project.root}; to delete its data, there: haop down --volumes")
    return Restored(cluster, assessment, summary)


def _interrupted_copy(source: Cluster, request: CopyRequest) -> Cluster | None:
    """Return the cluster that a killed call with this target has left in the folder, unless it has other data."""
    if not (request.folder / CONFIG).is_file():
        return None
    with suppress(HaopError):  # The folder is then refused as one that is not empty.
        cluster = Cluster.of(load_folder(request.folder.resolve()))
        begun = install.earlier_call(cluster.project, request.source, source.project.root)
        if begun and (begun.has_data or are_lost(cluster)):
            return cluster
    return None


def _activate(
    source: Cluster, request: CopyRequest, begun: Cluster | None, checks: Preflight, operator: Operator
) -> tuple[Cluster, Recovery]:
    """Write the project unless it is `begun`; then choose a backup, check it, stage it and activate it."""
    offsite = _reads_store(source, request)
    with nullcontext(begun) if begun else _new_project(source, request) as cluster:
        node = cluster.project.spec.nodes[0].name
        try:
            cluster.runtime.check(cluster.settings())
        except Refused as error:  # its hint would name a haop.toml that is about to be deleted
            raise Refused(error.message, hint="choose other ports with --first-port, or another --name") from error
        reading = (
            _from_store(source, cluster, request.source.store_time, operator)
            if offsite
            else _from_repository(source, cluster, operator)
        )
        with reading as origin:
            recovery = origin.recovery(request.source)
            checks.check_plan(cluster, recovery, node)
            checks.confirm()
            note = note_of_new_cluster(recovery, is_copy=True)
            destination = Destination(
                cluster=cluster, node=node, source=request.source, note=note, command=None, copy_of=source.project.root
            )
            install.stage(recovery, destination, checks, operator)
            install.activate(recovery, destination, checks)
        detail = f"{source.project.spec.name}: {recovery.choice.summary}"
        cluster.project.record("copy", "done", at=SYSTEM_CLOCK.now(), detail=detail)
    return cluster, recovery


def _reads_store(source: Cluster, request: CopyRequest) -> bool:
    """Return whether the backups come from the store: on request, or if the repository is not on this machine."""
    archive = BackupService.of(source, running=False).archive
    offsite = request.offsite or request.source.store_time is not None
    if not offsite and repository_folder.has_backups(Path(archive.repository)):
        return False
    if Offsite.name not in source.project.spec.sidecars and not offsite:
        hint = "copy that folder to this machine, or add an [offsite] store"
        raise Refused(f"this machine has no backups in {archive.repository}", hint=hint)
    OffsiteStore.of(source, request.source.store_time)
    return True


@contextmanager
def _new_project(source: Cluster, request: CopyRequest) -> Iterator[Cluster]:
    folder, existed = request.folder.resolve(), request.folder.exists()
    if existed and (not folder.is_dir() or any(folder.iterdir())):
        raise Refused(f"{folder} is not an empty folder", hint="name a new one; haop does not overwrite files")
    if source.project.root in folder.parents:
        raise Refused(f"{folder} is inside the project", hint="name a folder beside it, such as ../staging")
    cluster = Cluster.of(init.write_project(folder, _files(source, folder, request)))
    try:
        cluster = placement.for_render(cluster)
        install.record_begin(cluster.project, request.source, source.project.root)
        yield cluster
    except BaseException:
        with tolerated("services or data of the unfinished copy may be left"):
            down.down(cluster, NO_PROGRESS, volumes=True, report=lambda _: None)
        shutil.rmtree(folder, ignore_errors=True)
        if existed:
            folder.mkdir(exist_ok=True)
        raise


def _with_programs(old: ClusterSpec, request: CopyRequest) -> CopyRequest:
    """Return the request, completed with the source's binaries or image if the major version is the same."""
    postgres, bindir, image = request.postgres or old.postgres, request.bindir, request.image
    if postgres not in POSTGRES_VERSIONS:
        raise Refused(f"this haop does not know PostgreSQL {postgres}", hint="see the versions: haop backup list")
    if bindir and old.deployment.in_containers:
        raise Refused("--pg-bindir: the copy runs in containers", hint="name their image: --image")
    if image and not old.deployment.in_containers:
        raise Refused("--image: the copy runs as processes", hint="name the folder of their programs: --pg-bindir")
    if image and not IMAGE.fullmatch(image):
        raise Refused(f"{image!r} is not the name of an image", hint=f"for example: --image postgres:{postgres}")
    if postgres == old.postgres:
        bindir, image = bindir or old.local.bindir, image or old.compose.image
    elif old.compose.image and old.deployment.in_containers and not image:
        hint = f"name the image that the cluster had with PostgreSQL {postgres}: --image IMAGE"
        raise Refused(f"the nodes run the image {old.compose.image}", hint=hint)
    return replace(request, postgres=postgres, bindir=bindir, image=image)


def _files(source: Cluster, folder: Path, request: CopyRequest) -> dict[str, str]:
    """Return the files of `haop init`, with the source's databases, roles and settings."""
    old = source.project.spec
    if not old.deployment.manages_nodes:
        old = replace(old, parameters=_server_settings(source))
        request = replace(request, image=request.image or _lasting_image(source, request.postgres or old.postgres))
    request, runtime = _with_programs(old, request), "compose" if old.deployment.in_containers else "local"
    options = InitOptions(
        name=request.name, first_port=request.first_port, postgres=request.postgres, bindir=request.bindir
    )
    spec = init.specification(folder, replace(options, database=old.database), runtime)
    if spec.name == old.name:
        raise Refused(f"the copy needs another name than {old.name}", hint="choose one with --name")
    parameters = {name: value for name, value in old.parameters.items() if not name.startswith("archive_")}
    compose = replace(spec.compose, image=request.image, platform=old.compose.platform)
    spec = replace(spec, owner=old.owner, require_tls=old.require_tls, parameters=parameters, compose=compose)
    spec = replace(spec, extensions=old.extensions, databases=old.databases, roles=old.roles, hba=old.hba)
    files = rendering.project_files(replace(spec, sidecars={}, endpoint=spec.endpoint if old.endpoint else None))
    carried = {*_ROLES, *secret_settings.keys(parameters).values()}
    files[CONFIG] = toml_text.with_key(files[CONFIG], "cluster", "rehearsal", value=True)
    files[ENV] = env_file.with_values(
        files[ENV], {key: value for key, value in source.secrets.values.items() if key in carried}
    )
    if old.local.user and runtime == "local":
        files[CONFIG] = toml_text.with_table(files[CONFIG], "local", {"user": old.local.user})
    return files


def _server_settings(source: Cluster) -> dict[str, str]:
    """Return the settings of a protected container without which its data may be unusable."""
    with (
        tolerated("the copy lacks the container's settings, such as shared_preload_libraries"),
        source.connected(NODE) as session,
    ):
        return dict(session.execute(_SETTINGS).fetchall())
    return {}


def _lasting_image(source: Cluster, postgres: int) -> str:
    """Return a name of a protected container's image that `haop protect --undo` does not remove."""
    containers, official = source.runtime.containers(NODE), f"postgres:{postgres}"
    if not (image := containers.image_id(image_name(source.project.spec.name, postgres))):
        hint = f"name it, for example: --image {official}"
        raise Refused(f"haop does not know the container's image with PostgreSQL {postgres}", hint=hint)
    if image == containers.image_id(official):
        return official
    name = f"haop-copy:{postgres}-{image.removeprefix('sha256:')[:12]}"
    containers.tag(image, name)
    return name


def _with_sidecars(source: Cluster, cluster: Cluster, *sidecars: Archive | Offsite) -> Cluster:
    """Return the staging cluster as if its `haop.toml` had these sidecars, and its `.env` the store's keys."""
    spec = replace(cluster.project.spec, sidecars={each.name: each for each in sidecars})
    keys = {key: value for key, value in source.secrets.values.items() if key in Offsite.keys}
    secrets = replace(cluster.secrets, values={**cluster.secrets.values, **keys})
    return Cluster.of(replace(cluster.project, spec=spec), secrets=secrets)


@contextmanager
def _from_repository(source: Cluster, cluster: Cluster, progress: Operator) -> Iterator[Origin]:
    """Read the local repository. No service starts: the script runs alone, in containers with a read-only mount."""
    reader = _with_sidecars(source, cluster, BackupService.of(source, running=False).archive)
    render.update(cluster.project, "backup.sh", reader.stack()["backup.sh"])
    apply(cluster, progress)
    try:
        yield Origin(replace(BackupService.of(reader, running=False), read_only=True), None, progress)
    finally:
        _remove_sidecars(reader)


@contextmanager
def _from_store(source: Cluster, cluster: Cluster, time: datetime | None, progress: Operator) -> Iterator[Origin]:
    """Fetch into a temporary repository. It stays marked as being fetched, so nothing is uploaded from it."""
    offsite, fetched = source.project.spec.sidecars[Offsite.name], FETCHED_BACKUPS.path(cluster.project)
    assert isinstance(offsite, Offsite)
    fetched.mkdir(parents=True, exist_ok=True)
    reader = _with_sidecars(source, cluster, Archive(repository=str(fetched), times=(), keep_seconds=None), offsite)
    services, store = reader.services(), OffsiteStore.of(reader, time)
    try:
        apply(reader, progress, services)
        reader.runtime.start(services[Archive.name])
        service = BackupService.of(reader)
        service.read(nowait=True)  # wait until the service has initialised the folder
        reader.runtime.start(store.service)
        yield Origin(service, store, progress)
    finally:
        with tolerated(f"the fetched backups may be left in {fetched}"):
            reader.runtime.stop(Archive.name)
            store.discard()
        _remove_sidecars(reader)
        shutil.rmtree(fetched, ignore_errors=True)


def _remove_sidecars(reader: Cluster) -> None:
    """Remove the services, their scripts and their secrets."""
    for name, sidecar in reader.project.spec.sidecars.items():
        reader.runtime.remove(name)
        shutil.rmtree(SERVICE_SECRETS.named(name).path(reader.project), ignore_errors=True)
        for script in sidecar.templates:
            (reader.project.stack / script).unlink(missing_ok=True)
