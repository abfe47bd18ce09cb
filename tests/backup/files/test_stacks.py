"""Stacks that belong to no cluster: their snapshots, their schedule, their retention and their restore."""

import json
import secrets
import time
from dataclasses import dataclass, replace

import pytest

from haop.application.compose_project import ComposeProject, run_compose
from haop.application.declared import ComposeLocation
from haop.application.stack import Database, Stack
from haop.backup.config import Archive
from haop.backup.files import jobs, mounts, replacement, restore, schedule, setup
from haop.backup.files.choice import Choice
from haop.backup.files.protocol import REHEARSAL, Prune, RetainedBackup
from haop.backup.files.status import StatusStore
from haop.backup.files.task import Task
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError, Refused
from haop.system.progress import NO_PROGRESS
from haop.system.waiting import wait_until
from tests.backup.files.application import described, fill, write
from tests.backup.files.stores import files, revive_locks, store
from tests.conftest import require_compose
from tests.core.compose.stacks import docker

__all__ = ["files", "store"]  # fixtures

pytestmark = pytest.mark.timeout(600)

APP = {"image": "debian:trixie-slim", "command": ["sleep", "infinity"], "init": True}
DATA = "/var/lib/postgresql/data"


@dataclass
class Backups:
    """Stands for the backups of a database, which another part of haop takes."""

    retained: tuple[RetainedBackup, ...] = ()

    def wal_position(self):
        return "1:0/3000000"

    def retained_backups(self):
        return self.retained

    def has_other_data(self):
        return False


@pytest.fixture
def project(folder):
    require_compose()
    name = f"stack{secrets.token_hex(3)}"
    yield (made := ComposeProject(name=name, folder=str(folder / name), files=[str(folder / name / "compose.yaml")]))
    run_compose(made, "down", "--volumes", "--timeout=0")
    docker("volume", "rm", "--force", jobs.cache_volume(name))


def deploy(folder, project, services, volumes=()):
    document = {"services": services, "volumes": {name: {} for name in volumes}}
    write(folder / project.name / "compose.yaml", json.dumps(document))
    run_compose(project, "up", "--detach")


def task_for(folder, stack):
    """Return a task whose snapshots expire at once, unless something needs them."""
    backups, records = folder / "backups", folder / "records"
    (backups / "haop-files").mkdir(parents=True)
    records.mkdir()
    task = Task(
        stack=stack,
        repository=jobs.FileRepository(cluster=stack.project.name, cluster_id="0123", store=None, folder=str(backups)),
        selection=replace(mounts.select(stack, str(backups), (), None), repository=str(backups)),
        archive=Archive(repository=str(backups), keep_seconds=0, try_seconds=0),
        status=StatusStore(str(records), (), ""),
    )
    setup.resume(task, NO_PROGRESS)
    return task


def listed(task):
    return restore.list_snapshots(task.repository, None, NO_PROGRESS)


def restore_elsewhere(task, snapshot, site):
    manifest = restore.read_manifest(task.repository, listed(task), snapshot, NO_PROGRESS)
    places = restore.places(manifest, site)
    restore.run(task.repository, Choice(snapshot), manifest, places, NO_PROGRESS)
    return manifest


def replace_mount(folder, task, snapshot, name):
    """Put a mount of a snapshot in place of the present one, and return the services that were stopped for it."""
    manifest = restore.read_manifest(task.repository, listed(task), snapshot, NO_PROGRESS)
    places = restore.places(manifest, ComposeLocation.of(task.stack.project))
    (place,) = (replace(place, other_name="replaced") for place in places if place.mount.name == name)
    around = replacement.Surroundings.of(task.stack, task.archive, task.selection)
    done = replacement.run(
        task.repository,
        Choice(snapshot),
        manifest,
        place,
        around=around,
        records=folder / "records",
        progress=NO_PROGRESS,
    )
    return done.users.services


def test_stack_without_postgresql_is_snapshotted_pruned_and_restored(folder, project):
    uploads, scans = folder / "uploads", folder / "scans"
    fill(uploads)
    deploy(folder, project, {"app": {**APP, "volumes": ["../uploads:/uploads"]}})
    task = task_for(folder, Stack(project))

    schedule.run_due_jobs(task, [])
    write(scans / "1.pdf", "a scan")
    deploy(folder, project, {"app": {**APP, "volumes": ["../uploads:/uploads", "../scans:/scans"]}})
    schedule.run_due_jobs(task, [])  # The deployment makes a snapshot due.
    schedule.run_due_jobs(task, [])  # Now none is due.
    assert len(listed(task).snapshots) == 2
    assert task.status.read().problems == {}
    task.take_snapshot([], print)
    _, *kept = listed(task).snapshots

    assert task.prune([], print) == 1
    assert [*listed(task).snapshots] == kept

    expected = described(uploads)
    manifest = restore_elsewhere(task, kept[-1], ComposeLocation(str(folder / "new/shop"), "shop"))
    assert (manifest.databases, manifest.images["app"].name) == ((), APP["image"])
    assert described(folder / "new/uploads") == expected
    assert (folder / "new/scans/1.pdf").read_text() == "a scan"
    assert (folder / "new/shop/compose.yaml").exists()

    write(uploads / "hard link", "defaced")
    assert replace_mount(folder, task, kept[-1], "../uploads") == ["app"]
    assert docker("exec", f"{project.name}-app-1", "cat", "/uploads/hard link") == "an upload"


def test_stack_with_two_databases_is_snapshotted_pruned_and_restored(folder, project):
    """Each database has its data within a folder that the application uses too."""
    shared, names = folder / "shared", ("orders", "search")
    write(shared / "upload.txt", "the first version")

    def postgres(name):
        variables = {"POSTGRES_PASSWORD": "secret", "PGDATA": f"{DATA}/{name}"}
        return {"image": "postgres:17", "environment": variables, "volumes": [f"../shared:{DATA}"]}

    def start_times():
        query = ("psql", "-h", "127.0.0.1", "-U", "postgres", "-Atc", "SELECT pg_postmaster_start_time()")
        return [docker("exec", "-e", "PGPASSWORD=secret", f"{project.name}-{name}-1", *query) for name in names]

    def are_ready():
        script = "pg_isready -q -h 127.0.0.1 && echo ready; true"
        return all(docker("exec", f"{project.name}-{name}-1", "sh", "-c", script) for name in names)

    deploy(folder, project, {"app": {**APP, "volumes": ["../shared:/state"]}} | {n: postgres(n) for n in names})
    wait_until(are_ready, deadline=120, pause=1, waiting_for="both databases")
    started, task = start_times(), task_for(folder, Stack(project, tuple(map(Database, names))))
    orders, search = databases = [Backups(), Backups()]
    ends = []
    for version in range(6):
        write(shared / "upload.txt", f"version {version}")
        task.take_snapshot(databases, print)
        ends.append(time.time())
    snapshots = listed(task).snapshots

    orders.retained = (RetainedBackup(id="new", ended=ends[5], has_later_wal=True),)
    assert task.prune(databases, print) == 0  # The second database has not said what it needs.
    search.retained = (RetainedBackup(id="old", ended=ends[1], has_later_wal=False),)
    assert task.prune(databases, print) == 3
    assert [*listed(task).snapshots] == [snapshots[1], snapshots[2], snapshots[5]]

    manifest = restore_elsewhere(task, snapshots[1], ComposeLocation(str(folder / "new/shop"), "shop"))
    assert manifest.databases == names
    assert {path.name: path.read_text() for path in (folder / "new/shared").iterdir()} == {"upload.txt": "version 1"}

    assert replace_mount(folder, task, snapshots[2], "../shared") == ["app"]
    assert (shared / "upload.txt").read_text() == "version 2"
    assert all((shared / name / "PG_VERSION").exists() for name in names)
    assert start_times() == started


def test_single_container_shows_its_mounts_image_and_network(folder):
    require_compose()
    name = f"single{secrets.token_hex(3)}"
    try:
        for container in (name, f"{name}-other"):
            docker("create", "--name", container, "--volume", f"{folder}:/data", APP["image"], "true")
        observed = Stack(name).observe()
    finally:
        docker("rm", "--force", name, f"{name}-other")

    assert (observed.mounts, observed.networks) == ({name: [str(folder)]}, {name: ["bridge"]})
    assert observed.images(Docker())[name].id == docker("image", "inspect", "--format={{.Id}}", APP["image"]).strip()
    with pytest.raises(Refused, match="belongs to no Compose project"):
        mounts.select(Stack(name), str(folder), (), None)


def test_machine_that_becomes_production_removes_the_locks_of_the_lost_one(folder, project, files, store):
    fill(folder / "uploads")
    deploy(folder, project, {"app": {**APP, "volumes": ["../uploads:/uploads"]}})
    files.take()
    files.repository.run(Prune(keep_seconds=3600), int, print)
    revive_locks(store)  # The machine is lost during its prune.
    successor = replace(files.repository, cluster=project.name, cluster_id="4567")
    production = replace(task_for(folder, Stack(project)), repository=successor)
    rehearsal = replace(production, tags={REHEARSAL: "yes"})

    with pytest.raises(HaopError, match="another machine has locked the snapshots"):
        rehearsal.take_snapshot([], print)
    production.take_snapshot([], print)
    production.prune([], print)

    # A lock that comes later is that of a machine which runs.
    files.repository.run(Prune(keep_seconds=3600), int, print)
    revive_locks(store)
    with pytest.raises(HaopError, match="another machine has locked the snapshots"):
        production.take_snapshot([], print)

    schedule.stand_by(production.status)  # It becomes a follower, and is promoted again.
    production.take_snapshot([], print)
