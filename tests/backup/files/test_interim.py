"""Snapshots between the hourly ones, and the images beside all snapshots."""

import sqlite3
import time
from contextlib import closing
from dataclasses import replace

import pytest

from haop.application.compose_project import run_compose
from haop.application.declared import ComposeLocation
from haop.application.stack import Stack
from haop.backup.files import images, restore, schedule
from haop.backup.files.protocol import ATTACHMENT, DEPLOYED, INTERIM, NEEDS, Snapshot
from haop.backup.files.worker import maintenance
from haop.clients.docker.daemon import Docker
from haop.system.progress import NO_PROGRESS
from tests.backup.files.application import write
from tests.backup.files.stacks import APP, deploy, listed, project, restore_elsewhere, task_for
from tests.core.compose.stacks import docker, try_docker

__all__ = ["project"]  # a fixture

pytestmark = pytest.mark.timeout(600)


def count_after_look(task):
    task.status.update(lambda status: replace(status, looked_at=0, pruned_at=time.time()))
    schedule.run_due_jobs(task, [])
    assert task.status.read().problems == {}
    return len(listed(task).snapshots)


def add_row(path, mode):
    with closing(sqlite3.connect(path, autocommit=True)) as database:
        database.executescript(
            f"PRAGMA journal_mode = {mode}; CREATE TABLE IF NOT EXISTS t (a); INSERT INTO t VALUES (1)"
        )


def rows(path):
    with closing(sqlite3.connect(path)) as database:
        return database.execute("SELECT count(*) FROM t").fetchone()[0]


def test_only_a_change_makes_a_snapshot_and_no_writer_of_sqlite_waits_for_it(folder, project):
    state = write(folder / "state [1]/app.log", "started").parent
    add_row(state / "waits.db", "DELETE")
    add_row(state / "wal.db", "WAL")
    deploy(folder, project, {"app": {**APP, "volumes": ["../state [1]:/state"]}})
    task = task_for(folder, Stack(project), exclude=("image of app", "../state [1]/*.log"))
    assert (count_after_look(task), count_after_look(task)) == (1, 1)

    write(state / "app.log", "excluded")
    add_row(state / "waits.db", "DELETE")
    assert count_after_look(task) == 1

    write(state / "new/upload.png", "a picture")
    add_row(state / "wal.db", "WAL")
    with closing(sqlite3.connect(state / "waits.db", autocommit=True)) as writer:
        writer.executescript("BEGIN EXCLUSIVE; INSERT INTO t VALUES (3)")
        assert (count_after_look(task), count_after_look(task)) == (2, 2)

    docker("update", "--restart=always", f"{project.name}-app-1")
    assert count_after_look(task) == 3

    assert task.prune([], print) == 0  # The first one has the copy that the others need.
    restore_elsewhere(task, listed(task).snapshots[-1], ComposeLocation(str(folder / "new/shop"), "shop"))
    restored = folder / "new/state [1]"
    assert ((restored / "new/upload.png").read_text(), rows(restored / "wal.db"), rows(restored / "waits.db")) == (
        "a picture",
        2,
        1,
    )


def test_images_share_their_layers_and_stay_as_long_as_a_snapshot_needs_them(folder, project):
    def release(number):
        write(folder / project.name / "Dockerfile", f"FROM {APP['image']}\nRUN echo {project.name} {number} >/version")
        deploy(folder, project, {"app": {"build": ".", "command": APP["command"], "init": True}})
        run_compose(project, "up", "--detach", "--build", variables={"DOCKER_BUILDKIT": "0"})
        return docker("inspect", "--format={{.Image}}", f"{project.name}-app-1").strip()

    def stored_bytes():
        return sum(path.stat().st_size for path in folder.glob("backups/haop-files/data/*/*"))

    def snapshot_files():
        return len([*folder.glob("backups/haop-files/snapshots/*")])

    first, task = release(1), task_for(folder, Stack(project))
    task.take_snapshot([], print)
    task.take_snapshot([], print)
    once = stored_bytes()
    second = release(2)
    task.take_snapshot([], print)
    assert (snapshot_files(), stored_bytes() < once * 1.2) == (3 + 2, True)

    docker("rmi", first)
    oldest = restore.read_manifest(task.repository, listed(task), listed(task).snapshots[0], NO_PROGRESS)
    try:
        loaded = images.provide(Docker(), task.repository, oldest, "app", print)
        assert docker("run", "--rm", loaded, "cat", "/version").strip() == f"{project.name} 1"
        task.take_snapshot([], print)
        assert (task.prune([], print), snapshot_files()) == (2, 2 + 1)
    finally:
        run_compose(project, "down", "--timeout=0")
        try_docker("rmi", first, second)


def snapshot(id_, hour, **tags):
    return Snapshot(id=id_, began=hour * 3600, ended=hour * 3600 + 5, cluster_id="own", tags=tags)


@pytest.mark.quick
def test_old_interim_snapshots_go_but_for_the_last_before_a_deployment_or_a_loss():
    interim = {INTERIM: "yes"}
    snapshots = [
        snapshot("hourly", 1),
        *(snapshot(name, 1 + number / 10, **interim) for number, name in enumerate(("a", "held", "b", "last"), 1)),
        snapshot("deployed", 1.5, **{DEPLOYED: "yes"}),
        *(snapshot(name, hour, **interim) for name, hour in (("c", 1.6), ("young", 3), ("newest", 4))),
    ]
    assert maintenance.thinned(snapshots, 2 * 3600, [1.2 * 3600 + 6]) == {"a", "b", "c"}


@pytest.mark.quick
def test_attachment_stays_while_a_snapshot_of_any_cluster_needs_it_or_is_yet_to_come():
    names = ("unused", "of the other", "of the hourly")
    snapshots = [
        *(snapshot(name, 1, **{ATTACHMENT: name}) for name in names),
        replace(snapshot("other", 2, **{NEEDS: "of the other"}), cluster_id="lost"),
        snapshot("expired", 2, **{NEEDS: "unused"}),
        snapshot("hourly", 3, **{NEEDS: "of the hourly"}),
        snapshot("interim", 4, **{NEEDS: "hourly"}),
        snapshot("new", 5, **{ATTACHMENT: "new"}),
    ]
    removable = {listed.id for listed in snapshots} - {"other"}
    assert maintenance.unneeded(snapshots, {"other", "expired", "hourly"}, removable) == {"unused", "expired"}
