"""Which snapshot a restore takes, which ones expire, and when the next one is due."""

from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from haop.application.declared import PROJECT, ComposeLocation
from haop.backup.choice import Target
from haop.backup.config import Archive
from haop.backup.files import choice, findings, restore, schedule
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.protocol import Snapshot
from haop.backup.files.records import Status
from haop.backup.files.worker import maintenance
from haop.backup.repository import Repository

pytestmark = pytest.mark.quick

HOUR, DAY = 3600, 86400
NOW = 1000 * DAY


def snapshot(began, cluster_id="a", **tags):
    return Snapshot(id=f"{cluster_id}{began}", began=began, ended=began + 5, cluster_id=cluster_id, tags=tags)


@pytest.mark.parametrize(
    ("time", "ids", "remark"),
    [
        (50, ("a100", None), "no snapshot is older than the target"),
        (700, ("a100", "a1000"), "(10 min) may be missing: the next snapshot adds"),
        (1002, ("a100", "a1000"), "the next snapshot adds"),  # the running one may have later code
        (1600, ("a1000", None), "(10 min) may be missing"),
        (1008, ("a1000", None), "(8 s) may be missing"),
    ],
)
def test_restore_takes_the_last_complete_snapshot_and_names_the_missing_minutes(time, ids, remark):
    chosen = choice.at_time([snapshot(100), snapshot(1000)], time)
    assert (chosen.snapshot.id, chosen.following and chosen.following.id) == ids
    assert remark in "".join(chosen.remarks())


def test_restore_names_no_period_that_ends_where_it_begins():
    (remark,) = choice.Choice(snapshot(1000.1), until=1000.9).remarks()
    assert remark == f"uploads and other changes of files in the second {choice.moment(1000)} may be missing"


@pytest.mark.parametrize(
    ("cluster_id", "begun", "ids"),
    [
        ("lost", None, "lost10 lost50"),
        ("new", 30, "lost10 new40"),
        ("trial", 15, "lost10 trial20"),
        ("without-snapshot", 45, "lost10 new40"),
    ],
)
def test_rehearsal_and_returned_machine_give_no_files_to_production(cluster_id, begun, ids):
    taken = [snapshot(10, "lost"), snapshot(20, "trial", rehearsal="yes"), snapshot(40, "new"), snapshot(50, "lost")]
    own = choice.of_cluster(taken, cluster_id, begun and datetime.fromtimestamp(begun, UTC))
    assert [each.id for each in own] == ids.split()


@pytest.mark.parametrize("now", [HOUR, DAY])
def test_latest_state_has_the_last_snapshot_although_earlier_ones_had_a_clock_that_was_ahead(now):
    first = snapshot(100)
    ahead = snapshot(2 * HOUR + 200, previous=first.id)
    still_ahead = snapshot(2 * HOUR + 300, previous=ahead.id)
    corrected = snapshot(400, previous=still_ahead.id)
    listed = [first, corrected, ahead, still_ahead]
    assert choice.for_target(listed, Target(), Repository(), datetime.fromtimestamp(now, UTC)).snapshot == corrected


def test_source_and_follower_share_their_snapshots_until_the_source_ends():
    taken = [snapshot(10 + number, name, paired="yes") for number, name in enumerate("abbab")]
    assert choice.of_cluster(taken, "a", None) == taken[:4]


@example({1, 2, 3}, 35, [11])  # during the first snapshot
@given(st.sets(st.integers(1, 100), min_size=1), st.integers(0, 1100), st.lists(st.integers(0, 1100), max_size=4))
def test_prune_changes_no_restore_that_the_database_still_has(times, since, moments):
    taken = [snapshot(10 * each) for each in sorted(times)]
    left = [each for each in taken if each not in maintenance.expired(taken, since, moments)]
    for time in (*moments, *range(since, 1200, 37)):
        assert choice.at_time(left, time) == choice.at_time(taken, time)
    assert sum(each.ended < since for each in left) <= 2 * len(moments) + 2


FRESH = Status(taken_at=NOW - 60, checked_at=NOW, pruned_at=NOW, selection="mounts", versions={"app": "1", "job": "1"})


@pytest.mark.parametrize(
    ("changes", "due", "codes"),
    [
        ({}, "", ""),
        ({"taken_at": NOW - HOUR}, "snapshot", ""),
        ({"taken_at": NOW - 3 * HOUR}, "snapshot", "old"),
        ({"taken_at": NOW - DAY, "resumed_at": NOW}, "snapshot", ""),
        ({"taken_at": NOW + DAY}, "snapshot", ""),
        ({"versions": {"app": "0"}}, "snapshot", ""),
        ({"versions": {}, "names_loss": True}, "snapshot", "old"),  # after `haop acknowledge`
        ({"selection": "fewer"}, "snapshot", ""),
        ({"pruned_at": NOW - DAY, "checked_at": NOW - 7 * DAY}, "prune test", ""),
        ({"taken_at": NOW - HOUR, "problems": {"snapshot": "why"}, "attempted_at": NOW}, "", "failed"),
        ({"problems": {"prune": "why"}, "attempted_at": NOW - 300}, "prune", "failed"),
        ({"problems": {"incomplete": "why"}}, "", "failed"),
        ({"damage": "a pack", "new_mounts": ("avatars",)}, "", "damaged new-mount"),
    ],
)
def test_status_decides_the_due_jobs_and_the_findings(changes, due, codes):
    task, status = SimpleNamespace(archive=Archive(repository="/b"), digest="mounts"), replace(FRESH, **changes)
    assert schedule.due_jobs(task, status, {"app": "1"}, NOW) == {*due.split()}
    found = findings.assess(status, HOUR, NOW, is_local=True)
    assert [each.code.removeprefix("file-backup-") for each in found] == codes.split()


@pytest.mark.parametrize(("is_locked", "way_out"), [(False, "haop backup --full"), (True, "a new prefix")])
def test_hint_of_damage_names_a_repair_only_where_the_store_allows_it(is_locked, way_out):
    (found,) = findings.assess(replace(FRESH, damage="a pack", refuses_deletion=is_locked), HOUR, NOW, is_local=True)
    assert way_out in found.hint


def test_mounts_go_where_compose_will_look_for_them():
    sources = {".": "/old/a", "./in": "/old/a/in", "/old/a/fixed": "/old/a/fixed", "../up": "/old/up"}
    sources |= {f"{PROJECT}_media": "a_media", "shared": "shared"}
    mounts = tuple(Mount(name=source, source=source, location=location) for source, location in sources.items())
    manifest = Manifest(project={}, project_name=PROJECT, database="db", user=0, group=0, mounts=mounts)
    found = restore.places(manifest, ComposeLocation("/new/b", "b"))
    assert [each.location for each in found] == ["/new/b", "/old/a/fixed", "/new/up", "b_media", "shared"]


@pytest.mark.parametrize(
    ("backups", "later", "chosen"),
    [
        pytest.param(Repository(), (), "a100", id="the earlier data"),
        pytest.param(Repository(provisional=True), (), "a200", id="the other data"),
        pytest.param(Repository(), (snapshot(300),), "a300", id="accepted data"),
        pytest.param(Repository(ended=datetime.fromtimestamp(250, UTC)), (snapshot(300),), "a100", id="set aside"),
    ],
)
def test_latest_snapshot_is_provisional_only_for_provisional_backups(backups, later, chosen):
    snapshots = [snapshot(100), snapshot(200, provisional="yes", previous="a100"), *later]
    assert choice.for_target(snapshots, Target(), backups, datetime.fromtimestamp(400, UTC)).snapshot.id == chosen
