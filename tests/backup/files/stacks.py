"""Stacks that belong to no cluster, with tasks for their snapshots."""

import json
import secrets
from dataclasses import dataclass, replace

import pytest

from haop.application.compose_project import ComposeProject, run_compose
from haop.application.declared import ComposeLocation
from haop.backup.config import Archive
from haop.backup.files import jobs, mounts, replacement, restore, setup
from haop.backup.files.choice import Choice
from haop.backup.files.protocol import RetainedBackup
from haop.backup.files.status import StatusStore
from haop.backup.files.task import Task
from haop.system.progress import NO_PROGRESS
from tests.backup.files.application import write
from tests.conftest import require_compose
from tests.core.compose.stacks import docker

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


def task_for(folder, stack, **keys):
    """Return a task whose snapshots expire at once, unless something needs them."""
    backups, records = folder / "backups", folder / "records"
    (backups / "haop-files").mkdir(parents=True)
    records.mkdir()
    task = Task(
        stack=stack,
        repository=jobs.FileRepository(cluster=stack.project.name, cluster_id="0123", store=None, folder=str(backups)),
        selection=replace(mounts.select(stack, str(backups), keys.get("exclude", ()), None), repository=str(backups)),
        archive=Archive(repository=str(backups), keep_seconds=0, keep_weekly=0, keep_monthly=0, try_seconds=0, **keys),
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
    site = ComposeLocation.of(task.stack.project)
    with restore.loaded_dumps(task.repository, manifest, place, site, NO_PROGRESS) as loaded:
        done = replacement.run(
            task.repository,
            Choice(snapshot),
            manifest,
            place,
            around=around,
            records=folder / "records",
            progress=NO_PROGRESS,
            loaded=loaded,
        )
    return done.users.services
