"""The decisions of the offsite drill, and its comparison of a listing with real files."""

import os
import time
from dataclasses import replace
from unittest.mock import Mock
from xml.etree import ElementTree as ET

import pytest

from haop.application import docker_record
from haop.application.docker_record import DockerRecord
from haop.backup.config import Offsite
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.records import Status
from haop.backup.files.task import Task
from haop.backup.files.worker.restic import Output
from haop.backup.records import OffsiteDrill
from haop.backup.store.last_drill import store_digest
from haop.core.project import load_folder
from haop.errors import Refused
from haop.model.application_report import Image
from haop.restore.drill import database, files, files_worker, schedule, summary
from haop.restore.drill.files_worker import Compare, Comparison
from haop.restore.drill.production import Relation
from haop.restore.drill.records import Downloads, OffsiteReport
from tests import support

HOUR, MONTH = 3600, 30 * 86400


@pytest.mark.parametrize(
    ("store", "failures", "age", "is_due"),
    [
        ("same", 0, MONTH - 1, False),
        ("same", 0, MONTH, True),
        ("other", 0, 1, True),
        ("same", 0, -1, True),
        ("same", 1, HOUR - 1, False),
        ("same", 1, HOUR, True),
        ("same", 3, 15 * HOUR, False),
        ("same", 1000, MONTH, True),
    ],
)
def test_drill_is_due_for_another_store_after_its_interval_and_ever_later_after_failures(store, failures, age, is_due):
    last = OffsiteDrill(id="1", at=0, store=store, is_restored=True, failures=failures)
    assert schedule.is_due(last, "same", MONTH, age) is is_due


@pytest.mark.parametrize(
    ("count", "age", "may"),
    [(0, 0, True), (1, 0, True), (2, HOUR - 1, False), (2, HOUR, True), (4, 15 * HOUR, False), (1000, MONTH, True)],
)
def test_drill_that_never_ends_downloads_ever_more_rarely(count, age, may):
    assert schedule.may_download(Downloads(count, at=0), MONTH, age) is may


@pytest.mark.parametrize(
    ("changes", "waits"),
    [
        ({}, False),
        ({"taken_at": 0}, True),
        ({"selection": "fewer mounts"}, True),
        ({"versions": {"app": "former"}}, True),
        ({"taken_at": 0, "problems": {"snapshot": "why"}}, False),
    ],
)
def test_scheduled_drill_waits_for_a_snapshot_that_is_due(changes, waits):
    task = Mock(digest="mounts", containers=lambda: [{"Labels": {"com.docker.compose.service": "app"}, "Id": "1"}])
    task.status.read.return_value = replace(Status(taken_at=1, selection="mounts", versions={"app": "1"}), **changes)
    assert Task.awaits_snapshot(task) is waits


def project_with(folder, *, backup="", offsite="", key="key", password="password"):  # noqa: S107 - of no store
    root = support.make_project(folder, runtime="compose").project.root
    with (root / "haop.toml").open("a") as config, (root / ".env").open("a") as env:
        config.write(
            f'\n[backup]\nrepository = "/backups"\n{backup}\n[offsite]\nstore = "s3://bucket/shop"\n{offsite}\n'
        )
        env.write(f"OFFSITE_KEY_ID=id\nOFFSITE_KEY={key}\nOFFSITE_PASSWORD={password}\n")
    return load_folder(root)


@pytest.mark.parametrize(
    ("changes", "is_kept"),
    [({"key": "new"}, True), ({"password": "new"}, False), ({"backup": "files = true"}, False)],
)
def test_proof_ends_with_another_password_and_when_the_store_gets_the_files(tmp_path, changes, is_kept):
    before, after = project_with(tmp_path / "before"), project_with(tmp_path / "after", **changes)
    assert (store_digest(before) == store_digest(after)) is is_kept


def test_interval_in_minutes_is_refused_because_months_may_be_meant(tmp_path):
    assert project_with(tmp_path / "never", offsite='drill_every = "0s"').spec.sidecars[Offsite.name].drill_seconds == 0
    with pytest.raises(Refused, match=r"offsite\.drill_every.*at least"):
        project_with(tmp_path / "often", offsite='drill_every = "3m"')


def test_damage_of_the_chosen_snapshot_is_found_although_a_later_repository_is_whole():
    damage = Output(1, [{"message_type": "error", "message": "pack 1: does not exist\n"}])
    earlier, newest = Mock(run=Mock(return_value=damage)), Mock(run=Mock(return_value=Output()))
    found = files_worker.read(Mock(newest=newest, holding={"chosen": earlier}.get), "chosen")
    assert found.damage == "pack 1: does not exist"


def test_copy_needs_only_the_tables_that_production_had_throughout():
    names = {
        (1, 0): "shop",
        (1, 2): "orders",
        (1, 3): "dropped",
        (1, 4): "created",
        (5, 0): "other",
        (5, 6): "its table",
    }
    catalog = {key: Relation(name) for key, name in names.items()}
    before, after = ({key: each for key, each in catalog.items() if key != gone} for gone in ((1, 4), (1, 3)))
    assert [*database.missing_relations(before, after, frozenset({(1, 0)}))] == [
        "the restored copy lacks orders, other"
    ]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("services: {app: {image: docker.io/library/shop:1}}", None),
        ("services: {app: {image: 'shop:${TAG}'}}", None),
        ("services: {app: {image: 'shop:1', mem_limit: '${LIMIT}'}}", "need LIMIT, which no file and no container has"),
        ("services: {app: {image: 'shop:2'}}", "give app the image shop:2, and it runs shop:1"),
        (None, "lacks the Compose files /srv/current/compose.yaml"),
    ],
)
def test_snapshot_must_have_the_compose_files_and_images_that_run(text, expected):
    manifest = Manifest(
        project={"folder": "/srv/current"},
        project_name="shop",
        database="db",
        user=0,
        group=0,
        mounts=(Mount(name=".", source=".", location="/srv/release"),),
        images={"app": Image(name="shop:1", id="sha256:1", fingerprint="", published=())},
        docker=record(),
    )
    labels = {
        "com.docker.compose.service": "app",
        "com.docker.compose.project.config_files": "/srv/current/compose.yaml",
    }
    texts = {} if text is None else {"/files/host/srv/release/compose.yaml": text}
    running = [{"Labels": labels, "Created": 0}]
    paths = {name: path for name, path in files.compose_paths(running, manifest).items() if not name.endswith(".env")}
    found = [*files.other_files(running, manifest, paths, texts)]
    assert [expected in each for each in found] == ([True] if expected else [])


def record(number=1, image="sha256:1", subnet="10.0.0.0/24", config=(), host=()):
    """Return Docker's record of a container and its network. Another number stands for a new run on a new machine."""
    labels = {"com.docker.compose.service": "app", "com.docker.compose.oneoff": "False"}
    id_ = str(number) * 64
    container = {
        "Id": id_,
        "Name": "/shop-app-1",
        "Image": image,
        "Config": {"Hostname": id_[:12], "Image": "shop:1", "Env": ["KEY=hush"], "Labels": labels, **dict(config)},
        "HostConfig": {"NetworkMode": "lan", "RestartPolicy": {"Name": "no"}, **dict(host)},
        "Mounts": [],
        "Networks": {"lan": {"Aliases": ["app", id_[:12]], "IPAddress": f"10.0.0.{number}", "NetworkID": id_}},
    }
    container["Config"] = {"Domainname": "", "User": "", "WorkingDir": "", **container["Config"]}
    network = {"Id": f"{number}" * 63 + "f", "Name": "lan", "IPAM": {"Config": [{"Subnet": subnet}]}}
    return DockerRecord(containers=(container,), networks={"lan": network})


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, None),
        ({"host": {"Dns": []}}, None),
        ({"image": "sha256:2"}, "app runs another image"),
        ({"config": {"Env": ["KEY=other hush", "BLANK="]}}, "app with another Config.Env.BLANK, Config.Env.KEY"),
        ({"config": {"ExposedPorts": {"80/tcp": {}}}}, "app with another Config.ExposedPorts.80/tcp"),
        ({"host": {"FieldOfALaterDocker": 1}}, "app with another HostConfig.FieldOfALaterDocker"),
        ({"subnet": "10.0.1.0/24"}, "the network lan with another IPAM.Config"),
    ],
)
def test_every_field_is_compared_but_those_that_docker_assigns(changes, expected):
    found = [*docker_record.differences(record(), record(2, **changes))]
    assert [expected in problem and "hush" not in problem for problem in found] == ([True] if expected else [])


@pytest.mark.parametrize(
    ("present", "exclude", "is_missing"), [(["stored"], [], False), ([], [], True), ([], ["image of app"], False)]
)
def test_running_image_must_be_in_the_store_or_excluded(present, exclude, is_missing):
    manifest = Manifest(project={}, project_name="", user=0, group=0, mounts=(), stored_images={"sha256:1": "stored"})
    running = [{"Labels": {"com.docker.compose.service": "app"}, "ImageID": "sha256:1"}]
    assert bool([*files.missing_images(running, manifest, present, exclude)]) == is_missing


def test_comparison_tells_missing_and_different_files_from_later_ones(tmp_path):
    top, restored = tmp_path / "uploads", tmp_path / "restored"
    odd = os.fsdecode(b"se\xf1or")
    for name in ("a/same", "a/longer", "a/other", "a/lost", "lost/too", "cache/x", "private/y", "debug.log", odd):
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text("1")
    (top / "nothing").mkdir()
    began = (top / "nothing").stat().st_ctime + 0.01
    time.sleep(0.05)
    (top / "a/new").write_text("1")
    job = Compare(
        snapshot="1",
        began=began,
        mounts=(str(top),),
        skipped=(f"{top}/private",),
        excluded=((str(top), "cache"), (str(top), "*.log")),
        in_use=(),
        compose_files=(),
        others=(),
    )
    comparison = Comparison(job)
    listing = {"": None, "/a": None, "/a/deleted": 1, "/a/longer": 2, "/a/other": 1, "/a/same": 1, "/se\ufffdor": 1}
    for name, size in listing.items():
        comparison.visit({"path": f"{top}{name}", "type": "file" if size else "dir", "size": size})
    for path in comparison.finish():
        restored.write_text("2" if path.endswith("other") else "1")
        comparison.compare_content(path, restored)

    found = comparison.result
    named = [sorted(os.path.relpath(path, top) for path in each.first) for each in (found.missing, found.different)]
    assert named == [["a/lost", "lost"], ["a/longer", "a/other"]]
    assert (found.newer.first, found.files, found.sampled, found.emptied) == ([f"{top}/a/new"], 5, 1, {})


def test_names_stay_text_in_every_format():
    problem = "the snapshot lacks <script>\x1b[2J"
    report = OffsiteReport(
        id="1", at="2026-01-31T12:00:00+00:00", cluster="shop", store="s3://b", operator="ana", verdict="missed"
    )
    report.problems = report.lacks = (problem,)
    for write in summary.WRITERS.values():
        assert "the snapshot lacks" in (text := write(report))
        assert ("<script>" in text, "\x1b" in text) == (False, False)
    assert ET.fromstring(summary.junit(report)).find("*/*/failure") is not None  # noqa: S314 - haop has just written it
