"""Snapshots expire by the verdict of `backup.sh retention`. Without one, none does."""

import socket
import time
from unittest.mock import Mock, patch

import pytest

from haop.application.stack import Database, Stack
from haop.backup.config import Archive
from haop.backup.files.feature import ClusterBackups
from haop.backup.files.protocol import Prune, RetainedBackup, Snapshot
from haop.backup.files.records import Status
from haop.backup.files.retention import DAY
from haop.backup.files.task import Task
from haop.backup.files.worker import maintenance
from haop.model.service import ServiceState, State
from haop.system import programs
from tests.backup.dated_backups import Calendar, days_from

pytestmark = pytest.mark.quick


@pytest.fixture
def calendar(folder):
    calendar = Calendar(folder, "")
    calendar.add(*days_from("2024-02-01", 3))
    return calendar


def verdict(calendar, **variables):
    """Ask a service that runs the calendar's script."""

    def run_script(_, *arguments):
        environment = {name: str(value) for name, value in calendar.variables(**variables).items()}
        return programs.run(("sh", str(calendar.script), *arguments), environment=environment).stdout

    runtime = calendar.cluster.runtime
    with (
        patch.object(runtime, "state", return_value=ServiceState(State.RUNNING)),
        patch.object(runtime, "run_script", run_script),
    ):
        return ClusterBackups(calendar.cluster).retained_backups()


def test_running_service_names_its_backups(calendar):
    assert [each.id[:8] for each in verdict(calendar)] == ["20240201", "20240202", "20240203"]


def test_stopped_service_gives_no_verdict(calendar):
    assert ClusterBackups(calendar.cluster).retained_backups() == ()


def test_script_of_a_release_gives_no_verdict(calendar):
    calendar.script.write_text(calendar.script.read_text().replace("    retention) ", "    unknown-to-it) "))
    assert verdict(calendar) == ()


def test_service_that_still_uses_another_folder_gives_no_verdict(calendar):
    former = calendar.home.rename(calendar.home.with_name("former"))
    assert verdict(calendar, HAOP_REPOSITORY=former) == ()


def test_service_that_keeps_everything_gives_no_verdict(calendar):
    assert verdict(calendar, HAOP_KEEP="") == ()


def jobs_of_prune(calendar, retained, members=(), kept=()):
    archive = calendar.cluster.project.spec.sidecars[Archive.name]
    status, repository = Mock(members=members, read=lambda: Status(kept=dict(kept))), Mock()
    selection = Mock(repository=archive.repository)
    task = Task(
        stack=Stack("shop", (Database("db"),)),
        repository=repository,
        selection=selection,
        archive=archive,
        status=status,
    )
    task.prune([Mock(retained_backups=retained)], print)
    return [call.args[0] for call in repository.run.call_args_list]


def test_no_job_runs_without_a_verdict(calendar):
    backups = verdict(calendar)
    assert jobs_of_prune(calendar, lambda: backups) == [Prune(keep_seconds=7 * DAY, backups=backups)]
    assert jobs_of_prune(calendar, tuple) == []


def test_over_hosts_no_service_is_asked(calendar):
    """Each host has other backups, and the timer reaches none of them."""
    (job,) = jobs_of_prune(calendar, Mock(side_effect=AssertionError), members=("etcd1",))
    assert (job.keep_seconds, job.backups) == (
        16 * DAY,
        (),
    )  # A week each of `keep` and of skipped backups, and two days.


@pytest.mark.parametrize(
    ("backups", "kept"),
    [
        ({12.5: True, 0.5: True}, [*range(13, 0, -1)]),
        ({12.5: False, 7.5: True}, [13, 12, *range(8, 0, -1)]),
        ({0.5: True}, [*range(7, 0, -1)]),  # a promoted follower's backups begin late
        ({}, [*range(8, 0, -1)]),  # Without backups, `keep` counts back from the newest snapshot.
    ],
)
def test_worker_keeps_the_snapshots_that_the_backups_need(backups, kept):
    """Times are ages in days. `backups` says of each whether it has its later WAL."""
    now = time.time()
    ends = {age: now - age * DAY - 60 for age in range(20, 0, -1)}
    restic = Mock(backend=Mock(refuses_deletion=False))
    restic.snapshots.return_value = [
        Snapshot(id=str(age), began=end - 5, ended=end, cluster_id=socket.gethostname(), tags={})
        for age, end in ends.items()
    ]
    retained = (RetainedBackup(id=str(age), ended=now - age * DAY, has_later_wal=wal) for age, wal in backups.items())

    maintenance.prune(Mock(newest=restic), Prune(keep_seconds=6.5 * DAY, backups=(*retained,)))

    forgotten = restic.run.call_args_list[0].args[1:]
    assert [age for age in ends if str(age) not in forgotten] == kept


def test_over_hosts_a_kept_backup_keeps_its_snapshots(calendar):
    now = time.time()
    (job,) = jobs_of_prune(calendar, tuple, members=("etcd1",), kept={"kept": now - 500.5 * DAY})
    restic = Mock(backend=Mock(refuses_deletion=False))
    restic.snapshots.return_value = [
        Snapshot(
            id=str(age),
            began=now - age * DAY - 5,
            ended=now - age * DAY,
            cluster_id=socket.gethostname(),
            tags={maintenance.NAME: "kept"} if age == 499 else {},
        )
        for age in (502, 501, 500, 499, 498, 400, 0)
    ]
    maintenance.prune(Mock(newest=restic), job)
    assert {*restic.run.call_args_list[0].args[1:]} == {"502", "498"}
