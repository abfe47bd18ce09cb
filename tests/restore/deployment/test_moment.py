"""Which deployments the snapshots show, where each began to write, and what a return loses. No container runs."""

from datetime import UTC, datetime

import pytest

from haop.application.docker_record import DockerRecord
from haop.backup.changes.model import Addition, Change, Kind
from haop.backup.commit import Commit
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.protocol import DEPLOYED, Snapshot
from haop.backup.files.records import Start
from haop.model.application_report import Image
from haop.model.lsn import Lsn
from haop.restore.deployment import commits, destination, history, moment
from haop.restore.deployment.commits import Work
from haop.restore.deployment.moment import Timing
from haop.restore.deployment.records import Returns

pytestmark = pytest.mark.quick

START = 10_000


def work(at, table="orders", kind=Kind.INSERTED, rows=1):
    place = {"commit": Commit(Lsn(1)), "timeline": 1, "time": datetime.fromtimestamp(at, UTC), "database_oid": 5}
    return Work(
        at=at, changes=[Change(kind=kind, database="shop", table=("public", table), oid=len(table), rows=rows, **place)]
    )


def added(at, *, renames=False, is_undone=False):
    return Work(at=at, addition=Addition(Commit(Lsn(1)), None, is_undone, renames), is_undone=is_undone)


def altered(at):
    return work(at, kind=Kind.COLUMNS_CHANGED, rows=None)


def snapshot(at, **tags):
    return Snapshot(id=str(at), began=at, ended=at + 5, cluster_id="own", tags=tags)


def manifest(folder="/srv/shop", **services):
    """Each service is the ID of its image and the time of its container, which is also that container's ID."""
    labels = {"com.docker.compose.oneoff": "False", "com.docker.compose.image": "of the first release"}
    containers = tuple(
        {"Id": str(at), "Image": image, "Config": {"Labels": {**labels, "com.docker.compose.service": name}}}
        for name, (image, at) in services.items()
    )
    return Manifest(
        project={},
        project_name="shop",
        database="db",
        user=0,
        group=0,
        mounts=(Mount(name=".", source=".", location=folder),),
        images={
            name: Image(name=name, id=image, fingerprint="", published=()) for name, (image, _) in services.items()
        },
        deployed_at={name: at for name, (_, at) in services.items()},
        docker=DockerRecord(containers=containers),
    )


def step(before, after, periods=()):
    created_at = max(after.deployed_at.values())
    return history.between(
        [snapshot(created_at - 50)], snapshot(created_at + 30), before, after, Returns(periods=periods)
    )


@pytest.mark.parametrize(
    ("timing", "written", "moments"),
    [
        ({}, [work(START - 1), altered(START + 2), work(START + 9)], [START]),
        ({}, [work(START - 1), work(START + 9)], [START]),
        ({}, [altered(START - 20), altered(START - 18)], [START - 20, START]),
        ({}, [added(START - 20)], [START - 20, START]),
        ({}, [altered(START - 600), altered(START - 20)], [START - 600, START - 20, START]),
        ({}, [altered(START - 600), altered(START + 2)], [START]),
        ({"built_at": START - 60}, [altered(START - 600)], [START]),
        ({"previous_at": START - 610}, [altered(START - 600)], [START]),
        ({"previous_at": START - 20}, [altered(START - 5)], [START - 5, START]),
        ({"one_off_at": START - 30}, [work(START - 99), work(START - 25), altered(START - 20)], [START - 20]),
        ({"one_off_at": START - 30}, [work(START - 20, "django_migrations"), work(START - 9)], [START - 20]),
        ({"one_off_at": START - 30}, [work(START - 99), work(START - 25)], [START]),
        (
            {"one_off_at": START - 30},
            [work(START - 99), work(START - 25, kind=Kind.UPDATED, rows=5000), altered(START - 20)],
            [START - 25, START - 20],
        ),
    ],
)
def test_moment_is_before_the_new_versions_first_commit_or_in_doubt(timing, written, moments):
    found = moment.candidates(Timing(**{"previous_at": 0, "started_at": START, **timing}), written)
    assert [round(candidate.at) for candidate in found] == moments
    assert all(candidate.at <= at for candidate, at in zip(found, moments, strict=True))


@pytest.mark.parametrize(
    ("starts", "started_at", "one_off_at"),
    [
        ([], START, None),
        ([(START + 10, str(START), "of the first release", False)], START + 10, None),
        ([(START - 40, "run", "2", True), (START + 10, str(START), "2", False)], START + 10, START - 40),
        ([(START - 40, "run", "of the first release", True)], START, None),
        ([(START - 40, "run", "built again since", True)], START, START - 40),
        ([(START - 9000, "of cron", "2", True)], START, None),
        ([(50, "taken back before", "2", False)], START, None),
    ],
)
def test_only_a_start_with_the_new_image_or_container_counts(starts, started_at, one_off_at):
    seen = [
        Start(at=at, container=id_, service="web", image=image, is_one_off=is_one_off)
        for at, id_, image, is_one_off in starts
    ]
    timing = moment.timing(step(manifest(web=("1", 100)), manifest(web=("2", START))), seen, 0)
    assert (timing.started_at, moment.with_one_off(timing, []).one_off_at) == (started_at, one_off_at)


def test_same_containers_again_and_another_image_of_the_database_are_the_same_version():
    first = manifest(web=("1", 100), db=("17.1", 90))
    assert manifest(web=("1", 200), db=("17.2", 190)).version == first.version
    assert first.version not in {manifest(web=("2", 100)).version, manifest("/srv/2", web=("1", 100)).version}


@pytest.mark.parametrize(
    ("service", "seconds", "is_one"), [("worker", 60, True), ("worker", 900, False), ("web", 60, False)]
)
def test_services_that_one_update_replaces_are_one_deployment(service, seconds, is_one):
    old = {"web": ("1", 100), "worker": ("1", 101)}
    half = old | {"web": ("2", START)}
    new = manifest(**half | {service: ("3", START + seconds)})
    whole = history.joined(step(manifest(**old), manifest(**half)), step(manifest(**half), new))
    assert (whole and (whole.services, whole.created_at)) == (({"web", "worker"}, START) if is_one else None)


@pytest.mark.parametrize(
    ("periods", "is_deployment"), [([(START - 3, START + 9)], False), ([(START - 60, START - 40)], True)]
)
def test_return_is_no_deployment_but_an_update_right_after_it_is(periods, is_deployment):
    assert step(manifest(web=("2", 100)), manifest(web=("1", START)), periods).is_deployment == is_deployment


def test_folder_is_that_of_the_containers_and_uploads_are_the_last_before_the_deployment():
    run = [snapshot(100), snapshot(200, **{DEPLOYED: "yes"}), snapshot(5000), snapshot(START - 60), snapshot(START - 2)]
    sources = destination.sources_of(run, START, START)
    assert (sources.folder.began, sources.code.began, sources.data.began) == (200, 5000, START - 60)
    assert destination.sources_of(run, 101, START) is None


def test_loss_counts_the_commits_by_table_without_the_first_migration():
    written = [
        altered(START + 2),
        work(START + 3, "django_migrations"),
        work(START + 3.5),
        work(START + 4, "auth_permission", rows=4),
        work(START + 60, rows=2),
        work(START + 70, "carts", Kind.DELETED, 7),
        altered(START + 600),
        added(START + 700, is_undone=True),
    ]
    loss = commits.counted(written, [], migration_until=START + 3600)
    assert (loss.migration_commits, loss.commits, loss.has_altered) == (3, 4, True)
    assert loss.tables == {
        "public.orders in shop": {Kind.INSERTED: 3, Kind.COLUMNS_CHANGED: 1},
        "public.carts in shop": {Kind.DELETED: 7},
    }


def test_one_off_container_that_has_migrated_counts_however_early_it_was():
    timing = Timing(previous_at=0, started_at=START, one_offs=(100, 200, START - 5))
    assert moment.with_one_off(timing, [altered(203)]).one_off_at == 200


@pytest.mark.parametrize(
    ("at", "migrated_at", "is_last", "is_earlier_version"),
    [
        (1, 2, False, True),
        (3, 2, True, False),
        (1259, 1260, True, True),
        (1259, 1260, False, False),
        (1, None, True, False),
    ],
)
def test_target_before_a_versions_own_migration_has_the_version_before_it(at, migrated_at, is_last, is_earlier_version):
    assert destination.precedes_migration(at, 0, migrated_at, is_last=is_last) == is_earlier_version


def test_renamed_table_is_a_changed_definition_and_a_new_one_is_none():
    losses = (commits.counted([added(START, renames=renames)], [], migration_until=0) for renames in (True, False))
    assert [(loss.has_migrated, loss.has_altered) for loss in losses] == [(True, True), (True, False)]
