"""Stacks that belong to no cluster: their snapshots, their schedule, their retention and their restore."""

import secrets
import time
from dataclasses import replace

import pytest

from haop.application.compose_project import ComposeProject
from haop.application.declared import ComposeLocation
from haop.application.stack import Database, Stack
from haop.backup.files import schedule
from haop.backup.files.protocol import REHEARSAL, Prune, RetainedBackup
from haop.clients.docker.daemon import Docker
from haop.errors import HaopError
from haop.system.waiting import wait_until
from tests.backup.files.application import described, fill, write
from tests.backup.files.stacks import (
    APP,
    DATA,
    Backups,
    deploy,
    listed,
    project,
    replace_mount,
    restore_elsewhere,
    task_for,
)
from tests.backup.files.stores import files, revive_locks, store
from tests.conftest import require_compose
from tests.core.compose.stacks import docker

__all__ = ["files", "project", "store"]  # fixtures

pytestmark = pytest.mark.timeout(600)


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


def test_stack_of_a_container_has_those_that_share_its_network_or_link_to_it():
    require_compose()
    name = f"single{secrets.token_hex(3)}"
    options = {
        "": [f"--network={name}"],
        "-app": [f"--network={name}"],
        "-other": [],
        "-job": ["--rm", f"--network={name}"],
    }
    docker("network", "create", name)
    try:
        for suffix, own in options.items():
            docker("create", "--name", name + suffix, *own, APP["image"], "true")
        docker("create", "--name", f"{name}-linking", f"--link={name}-other:db", APP["image"], "true")
        stacks = [Stack(ComposeProject.around(name + suffix)).observe() for suffix in ("", "-other")]
    finally:
        docker("rm", "--force", f"{name}-linking", *(name + suffix for suffix in options))
        docker("network", "rm", name)

    assert [sorted(stack.images(Docker())) for stack in stacks] == [
        [name, f"{name}-app"],
        [f"{name}-linking", f"{name}-other"],
    ]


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
