"""Which folders and volumes a follower copies, and where to. Compose reads the files; no container runs."""

import json
import os
import shutil
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from haop.application import compose_project, data_mounts, declared, mount_limits, without_override
from haop.application.adoption_record import AdoptedVolume, AdoptionRecord
from haop.application.compose_project import ComposeProject
from haop.application.declared import PROJECT, ComposeLocation
from haop.application.images import ServiceImage
from haop.application.omissions import Omission
from haop.application.override import Override
from haop.application.relocation import with_paths_in
from haop.application.sizes import Size
from haop.core.state.records.pairing import Stage
from haop.errors import HaopError, Refused
from haop.model.application_report import AddedMount, Image, RunningService, ServicesReport
from haop.monitoring.alerts import alert_of
from haop.steps.file_sync import new_mounts, plan, survey
from haop.steps.file_sync.records import SYNCED_MOUNTS
from haop.steps.file_sync.survey import Survey
from haop.steps.follow import promotion_plan
from haop.steps.follow.application import coverage, running_services
from haop.steps.follow.project_files import parse_spec
from tests.steps.file_sync.sample_config import CONFIG

pytestmark = [pytest.mark.quick, pytest.mark.skipif(not shutil.which("docker"), reason="needs Docker Compose")]

COMPOSE = """
services:
  db: {image: "postgres:17", volumes: ["./data/postgres:/var/lib/postgresql/data", "dumps:/dumps"]}
  web:
    build: .
    secrets: [token]
    volumes: [./data:/1, "../media:/2:ro", ~/pictures:/3, "${PWD}/cache:/4", /srv/absolute/:/5, ./linked:/6,
              uploads:/7, fixed:/8, bound:/9, ./compose.yaml:/file, /anonymous, remote:/remote]
  tools:
    image: tools
    profiles: [tools]
    volumes: [reports:/1, "./data/postgres:/2:ro", ./shop-ha/.haop:/3, ./backups:/4, /:/5, /etc/ssl:/6, ~/.ssh:/7,
              "${HOME}:/8", /docker/volumes:/9, node:/10]
secrets: {token: {file: ../token}}
volumes:
  uploads: {}
  reports: {}
  dumps: {}
  fixed: {name: shop_fixed}
  node: {name: shop-ha_db2, external: true}
  bound: {driver: local, driver_opts: {type: none, o: bind, device: "${PWD}/bound"}}
  remote: {driver_opts: {type: nfs, device: ":/export"}}
"""


@pytest.fixture(scope="module", autouse=True)
def _without_engine():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(mount_limits, "_docker_root_and_volumes", lambda: ("/docker", []))
        yield


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    lines = written(tmp_path_factory.mktemp("first") / "shop", COMPOSE)
    Path(lines.project.folder, "linked").symlink_to("../disk")
    stack = without_override.declarations(lines)
    places, omitted = data_mounts.classify_mounts(stack, ComposeLocation.of(lines.project), limits_of(lines), [])
    return lines, Survey(project=stack.project, places=places, omitted=omitted, operator=4321)


def written(folder, text):
    folder.mkdir()
    (file := folder / "compose.yaml").write_text(text)
    project = ComposeProject(name="shop", folder=str(folder), files=[str(file)])
    return Override(project=project, service="db", file=str(file), copy="before", text="")


def limits_of(lines):
    folder = lines.project.folder
    taken = AdoptedVolume(volume=f"{folder}/data/postgres", mount="/var/lib/postgresql/data", before=".", after="haop")
    record = AdoptionRecord(container="db", id="1", taken=taken, accounts=(), undo=(), override=lines)
    return survey.limits(Path(folder, "shop-ha"), parse_spec(CONFIG.replace("FOLDER", folder)), record)


def lines_in(folder, source):
    lines = with_paths_in(folder, source[0], "shop-ha")
    return replace(lines, project=replace(lines.project, name="spare"))


def planned(source, folder, *, exclude=(), earlier=None, shares_engine=False, **changes):
    def measure(names):
        return dict.fromkeys(names, Size(2048, 1))

    lines, found = lines_in(folder, source), replace(source[1], **changes)
    options = {"exclude": exclude, "earlier": earlier, "shares_engine": shares_engine}
    return plan.plan_sync(found, lines, limits_of(lines), measure, **options)


def locations(made):
    return {each.name: each.location for each in made.record.places}


def test_each_place_goes_where_compose_will_look_for_it(source, tmp_path):
    folder = tmp_path / "spare"
    made = planned(source, folder)
    assert locations(made) == {
        ".": str(folder),
        "./data": f"{folder}/data",
        "../media": f"{tmp_path}/media",
        "~/pictures": f"{Path.home().resolve()}/pictures",
        "./cache": f"{folder}/cache",
        "/srv/absolute": "/srv/absolute",
        "./linked": f"{tmp_path}/disk",
        "uploads": "spare_uploads",
        "reports": "spare_reports",
        "fixed": "shop_fixed",
        "bound": f"{folder}/bound",
    }
    assert made.record.private == (f"{folder}/backups", f"{folder}/data/postgres", f"{folder}/shop-ha")
    shutil.copytree(source[0].project.folder, folder, symlinks=True)
    config = json.dumps(compose_project.configuration(lines_in(folder, source).project, "web", "tools"))
    assert [name for name, location in locations(made).items() if location not in config] == ["./linked"]


def test_each_uncopied_place_has_a_reason(source):
    assert source[1].omitted == {
        "./data/postgres": "the database's data",
        "./shop-ha/.haop": "haop's own",
        "node": "haop's own",
        "./backups": "haop's backups",
        **dict.fromkeys(["/", "/etc/ssl", "~/.ssh", "/docker/volumes"], "a system path"),
        "~": "a user's home",
        "/anonymous of web": "an anonymous volume",
        "remote": "on nfs, which both machines may share",
        "../token": "a single file outside the folder",
        "dumps": "only the database mounts it",
    }


@pytest.mark.parametrize(("top", "env"), [("name: shop\n", ""), ("", "COMPOSE_PROJECT_NAME=shop")])
def test_a_written_name_stays_although_the_folder_has_it_too(source, tmp_path, top, env):
    lines = written(tmp_path / "shop", top + COMPOSE)
    (tmp_path / "shop" / ".env").write_text(env)
    assert (without_override.declarations(lines).project, source[1].project) == ("shop", PROJECT)


def test_a_path_keeps_its_origin_and_has_no_temporary_part(tmp_path):
    folder, beyond_root = tmp_path / "shop", "../" * (len(tmp_path.parts) + 1)
    volumes = ["${PWD}:${PWD}", f"{folder}/fixed:/1", f"{beyond_root}srv:/2", "/mirror${PWD}:/3"]
    own = {"include": ["../jobs.yaml"], "services": {"web": {"image": "web", "volumes": volumes}}}
    (tmp_path / "jobs.yaml").write_text("services: {job: {image: job, volumes: [./jobs:/4, ~/jobs:/5]}}")
    found = declared.read(written(folder, json.dumps(own)).project, "db")
    assert {each.target: each.source for each in found.mounts} == {
        str(folder): ".",
        "/1": f"{folder}/fixed",
        "/2": "/srv",
        "/3": f"/mirror{folder}",
        "/4": "../jobs",
        "/5": "~/jobs",
    }


def test_the_follower_applies_its_own_limits(source, tmp_path):
    (tmp_path / "media").symlink_to("spare/data/postgres")
    made = planned(source, tmp_path / "spare", shares_engine=True)
    assert {*made.record.declined} - {*source[1].omitted} == {"../media", "~/pictures", "/srv/absolute", "fixed"}
    assert made.chosen.keys().isdisjoint(made.record.declined)


def test_a_compose_folder_that_is_a_home_keeps_its_keys(source, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in (".env", ".vault-token"):
        (tmp_path / name).touch()
    made = planned(source, tmp_path)
    names = (".env", "compose.yaml", ".ssh/authorized_keys", ".bashrc", ".vault-token")
    assert [name for name in names if made.brings(f"{tmp_path}/{name}")] == [".env", "compose.yaml"]


def test_an_excluded_place_is_no_part_of_the_folder(source, tmp_path):
    made = planned(source, tmp_path, exclude=("bound", "./data/tmp", "shop_uploads"))
    assert not made.brings(f"{tmp_path}/bound/file")
    assert {"not copied: bound (excluded)", "exclude has shop_uploads, which names no mount"} <= {*plan.describe(made)}


@pytest.mark.parametrize(("user", "is_mapped"), [(33, True), (4321, False), (os.geteuid(), False)])
def test_a_service_with_an_operators_uid_keeps_its_files(source, tmp_path, user, is_mapped):
    made = planned(source, tmp_path, users={"web": (user,)})
    assert [made.chosen[name] for name in (".", "./data", "uploads")] == [True, is_mapped, False]
    assert planned(source, tmp_path, earlier=made.record).chosen == made.chosen  # while it is stopped


def test_only_what_is_missing_needs_room(source, tmp_path):
    made = planned(source, tmp_path)
    made = replace(made, sizes={**made.sizes, "uploads": Size(2**60, 1)})
    with pytest.raises(Refused, match="free") as refusal:
        plan.require_disk(made, str(tmp_path), {})
    assert refusal.value.hint.endswith("--exclude uploads")
    plan.require_disk(replace(made, present=made.sizes), str(tmp_path), {})


def test_a_repeat_takes_the_path_that_the_followers_own_file_names(source, tmp_path):
    folder = tmp_path / "spare"
    made, lines = planned(source, folder), lines_in(folder, source)
    written(folder, COMPOSE.replace("../media", "../other"))
    with pytest.raises(HaopError, match=r"web would mount .*/other"):
        plan.verify_mounts(made, lines, limits_of(lines))
    again = planned(source, folder, earlier=made.record)
    assert [line.rpartition("/")[2] for line in plan.describe(again) if line.startswith("new:")] == ["other"]


def test_a_volume_that_is_neither_copied_nor_excluded_is_a_finding(source, tmp_path):
    found = replace(source[1], places=[each for each in source[1].places if each.mount.name == "fixed"])

    def codes(record, *exclude):
        return [each.code for each in coverage.mount_findings(found, record, exclude, "")]

    without = planned(source, tmp_path, exclude=("fixed",)).record
    assert codes(planned(source, tmp_path).record) == codes(without, "fixed") == []
    assert codes(without, "fixes") == ["files-not-copied", "files-exclude-unused"]


def test_a_follower_names_the_volume_and_the_image_of_a_later_deployment(source, tmp_path, monkeypatch):
    images = [ServiceImage(service="web", name=name, is_built=False, theirs=None) for name in ("old", f"{PROJECT}-new")]
    places = [each for each in source[1].places if each.mount.name == "fixed"]
    found = replace(source[1], places=places, omitted={}, images=images)
    record = planned(source, tmp_path, exclude=("fixed",)).record
    project, own = Mock(records=tmp_path), Mock(stage=Stage.FOLLOWER, peer="first")
    SYNCED_MOUNTS.write(tmp_path, record)
    monkeypatch.setattr(coverage.synced_mounts, "read_if_enabled", Mock(return_value=record))
    monkeypatch.setattr(survey, "examine", Mock(return_value=found))
    monkeypatch.setattr(coverage, "override_of", Mock(return_value=source[0]))
    monkeypatch.setattr(coverage.Docker, "has_image", lambda _self, name: name == "old")

    volume, image = (each.message for each in coverage.findings(project, own))
    assert volume.endswith("does not copy: fixed")
    assert "pull or build: shop-new;" in image
    assert [*promotion_plan.describe_missing(project, own, can_wait=False)] == [volume, image]
    with pytest.raises(Refused, match="does not copy: fixed"):
        list(promotion_plan.describe_missing(project, own, can_wait=True))


def test_a_repeat_adds_a_place(source, tmp_path):
    earlier = planned(source, tmp_path, exclude=("fixed",)).record
    assert "new: copy fixed" in str([*plan.describe(planned(source, tmp_path, earlier=earlier))])


@pytest.mark.parametrize(("name", "is_private", "is_added"), [
    ("../new", False, True), ("../empty", False, True), ("../closed/new", True, True),
    ("../full", False, False), ("../full/file", False, False), ("../link", False, False), ("../excluded", False, False),
    ("/etc/new", False, False), ("~/.ssh/new", False, False), ("./shop-ha/new", False, False),
    ("./data/postgres/new", False, False), ("shop-ha_db3", False, False), ("filled", False, False),
    ("new", False, True),
])  # fmt: skip
def test_the_followers_guard_adds_only_a_place_that_is_open_and_empty(source, tmp_path, *, name, is_private, is_added):
    folder = tmp_path / "spare"
    for path in (folder, tmp_path / "empty", tmp_path / "full"):
        path.mkdir()
    (tmp_path / "full/file").touch()
    (tmp_path / "link").symlink_to("/etc/new")
    request = new_mounts.Request(
        record=planned(source, folder).record,
        project=lines_in(folder, source).project,
        exclude=("../excluded",),
        offered=(AddedMount(name=name, source=name, is_private=is_private),),
        volume_folders={"filled": str(tmp_path / "full")},
    )
    after = new_mounts.decide_on_follower(request).record
    assert [mount.name for mount in after.places if mount not in request.record.places] == [name] * is_added


def test_a_new_volume_raises_an_alert_and_an_anonymous_one_is_named(source, tmp_path, monkeypatch):
    mounts = {"/1": "shop_new", "/2": "shop_cache", "/3": "shop_remote", "/4": "shop_bound", "/5": "/run/s", "/6": ""}
    image = Image(name="web", id="", fingerprint="", published=())
    report = ServicesReport(term=0, services=(RunningService(name="web", image=image, uncopied=mounts),))
    running_services.write_own(tmp_path, report)
    running_services.store_source(tmp_path, report)
    monkeypatch.setattr(coverage.synced_mounts, "read_if_enabled", Mock(return_value=planned(source, tmp_path).record))
    monkeypatch.setattr(coverage, "override_of", Mock(return_value=source[0]))
    monkeypatch.setattr(coverage, "link_of", Mock(return_value=Mock(exclude=("cache",))))
    monkeypatch.setattr(survey, "examine", Mock(return_value=source[1]))

    (found,) = coverage.new_volume_findings(Mock(records=tmp_path), Mock(term=0))
    assert (found.message.rpartition(": ")[2], alert_of(found).name) == ("new", "HaopFilesNotCopied")
    assert coverage.unsyncable_mounts(Mock(records=tmp_path)) == ["../token", "/6 of web", "~"]


def test_an_applications_path_among_the_systems_is_told_from_those_of_the_system(tmp_path):
    mounts = ["/etc/shop:/1", "~/.config/shop:/2", "/etc/localtime:/3", "~/.ssh:/4", "/srv/shop:/5"]
    lines = written(tmp_path / "shop", json.dumps({"services": {"web": {"image": "web", "volumes": mounts}}}))
    found = survey.among_system(declared.read(lines.project, "db"), ComposeLocation.of(lines.project), limits_of(lines))
    assert found == dict.fromkeys(["/etc/shop", "~/.config/shop"], Omission.AMONG_SYSTEM)


@pytest.mark.parametrize("stage", [Stage.SOURCE, Stage.FOLLOWER])
def test_files_that_no_sync_can_copy_are_a_warning_and_stop_a_planned_promotion(source, tmp_path, monkeypatch, stage):
    image = Image(name="web", id="", fingerprint="", published=())
    report = ServicesReport(term=0, services=(RunningService(name="web", image=image, uncopied={"/data": ""}),))
    (running_services.write_own if stage is Stage.SOURCE else running_services.store_source)(tmp_path, report)
    found = replace(source[1], places=(), omitted={**source[1].omitted, "/etc/shop": Omission.AMONG_SYSTEM})
    SYNCED_MOUNTS.write(tmp_path, record := planned(source, tmp_path).record)
    monkeypatch.setattr(coverage.synced_mounts, "read_if_enabled", Mock(return_value=record))
    monkeypatch.setattr(coverage, "override_of", Mock(return_value=source[0]))
    monkeypatch.setattr(survey, "examine", examine := Mock(return_value=found))
    project, own = Mock(records=tmp_path), Mock(stage=stage, peer="first", term=0)
    names = ("../token", "/data of web", "/etc/shop", "~")

    (finding,) = coverage.findings(project, own)
    assert (finding.code, finding.message.rpartition(": ")[2]) == ("files-not-copied", ", ".join(names))
    with pytest.raises(Refused, match="cannot copy"):
        list(promotion_plan.describe_missing(project, own, can_wait=True))
    examine.return_value = replace(found, exclude=names)
    assert [*promotion_plan.describe_missing(project, own, can_wait=True)] == []
