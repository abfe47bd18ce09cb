"""Which mounts a snapshot has after a deployment, and which ones count as emptied. No container runs."""

import json
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import chdir
from dataclasses import asdict, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from haop.application import mount_limits
from haop.application.compose_project import ComposeProject
from haop.application.data_directory import DataDirectory
from haop.application.declared import PROJECT, DeclaredMount, DeclaredProject
from haop.application.stack import Stack
from haop.backup.files import deployed, emptied, findings, mount_table, mounts, selection, setup, survey, task
from haop.backup.files.deployed import Container, Observed
from haop.backup.files.emptied import Contents
from haop.backup.files.jobs import FileRepository
from haop.backup.files.layout import Layout
from haop.backup.files.manifest import Manifest, Mount
from haop.backup.files.protocol import Placement, Restore, Take
from haop.backup.files.records import SELECTION, STATUS, Status
from haop.backup.files.worker import inventory, restore, snapshot
from haop.backup.store.verdict import obstacles_of_files
from haop.errors import HaopError, Refused
from tests.backup.files.application import write

pytestmark = pytest.mark.quick

LABEL = "com.docker.compose"
DATA = "/var/lib/postgresql/data"


def container(service, folder, *sources, state="running", data=None, created=1):
    """Each source is SOURCE:TARGET, as for `docker run`."""
    listed = []
    for source, target in (each.split(":") for each in sources):
        kind = {"Type": "bind"} if source.startswith("/") else {"Type": "volume", "Name": source}
        listed.append({"Source": source, "Destination": target, "RW": True, **kind})
    labels = {"service": service, "project": "shop", "project.working_dir": str(folder)}
    labels["project.config_files"] = f"{folder}/compose.yaml"
    entry = {"Labels": {f"{LABEL}.{key}": value for key, value in labels.items()}, "Mounts": listed, "State": state}
    return Container(listed={**entry, "Created": created}, image="app", data=data)


def selected(base, *containers, data=None):
    """Return the selection for the containers, after a `haop up` in base/1 that has seen the volume uploads."""
    folder = write(base / "1/compose.yaml", "").parent
    uploads = DeclaredMount(service="app", target="/uploads", source="shop_uploads", key="uploads")
    layout = Layout(
        project=ComposeProject(name="shop", folder=str(folder), files=[f"{folder}/compose.yaml"]),
        declared=DeclaredProject(project="shop", mounts=(uploads,), services={"app": {"image": "app"}}),
        database="db",
        data=data or DataDirectory("shop_data"),
        limits=mount_limits.MountLimits(
            folder="",
            closed={"/mnt/share": mount_limits.storage_omission("nfs4")},
            system=("/etc", "/usr", *(f"/home/ana/{name}" for name in (".cache", ".config", ".local", ".ssh"))),
            homes=("/home/ana",),
            volume_prefixes=("ha_",),
            bound={},
        ),
        users={},
        user=0,
        group=0,
        home="/home/ana",
        own_folder="shop-ha",
    )
    volumes = {
        f"shop_{key}": {"Labels": {f"{LABEL}.project": "shop", f"{LABEL}.volume": key}} for key in ("media", "data")
    }
    layout = deployed.follow(layout, Observed(containers, volumes))
    return selection.choose(layout, (), None)


def surveyed(latest, *containers):
    """Return the selection of the next snapshot, as the job finds it."""
    return survey.run(survey.Survey(latest, Observed(containers, {}), ())).selection or latest


def locations(chosen):
    return {each.name: each.location for each in chosen.manifest.mounts}


@pytest.mark.parametrize(
    ("mount", "variable", "subpath", "path"),
    [
        (DATA, DATA, "", "."),
        (DATA, f"{DATA}/pgdb/", "", "pgdb"),
        ("/var/lib/postgresql", "/var/lib/postgresql/18/docker", "", "18/docker"),
        (DATA, DATA, "postgres", "postgres"),
    ],
)
def test_data_directory_is_the_containers_pgdata(mount, variable, subpath, path):
    inspected = {
        "Config": {"Env": [f"PGDATA={variable}"]},
        "Mounts": [{"Type": "volume", "Name": "state", "Destination": mount, "RW": True}],
        "HostConfig": {"Mounts": [{"Target": mount, "VolumeOptions": {"Subpath": subpath}}]},
    }
    assert DataDirectory.of_container(inspected) == DataDirectory("state", path)


@pytest.mark.parametrize("volume", ["shop_data", "BASE/state"])
@pytest.mark.parametrize("path", ["pgdb", "18/docker"])
def test_only_pgdata_is_left_out_of_a_shared_volume(tmp_path, volume, path):
    volume, folder = volume.replace("BASE", str(tmp_path)), tmp_path / "1"
    database = container("db", folder, f"{volume}:{DATA}", data=DataDirectory(volume, path))
    chosen = selected(tmp_path, container("app", folder, f"{volume}:/state"), database, data=DataDirectory(volume))
    assert (chosen.includes(f"{volume}/media"), chosen.private) == (True, (f"{volume}/{path}",))


def test_uploads_within_pgdata_are_named_as_left_out(tmp_path):
    chosen = selected(tmp_path, container("app", tmp_path / "1", "shop_data:/state"))
    assert (chosen.includes("shop_data"), chosen.manifest.left_out) == (False, ("data",))


def test_helper_that_mounts_pgdata_where_postgresql_has_it_loses_no_files(tmp_path):
    chosen = selected(tmp_path, container("holder", tmp_path / "1", f"shop_data:{DATA}"))
    assert (chosen.includes("shop_data"), chosen.unsaved) == (False, {})


def test_volume_that_only_the_database_mounts_is_no_omission_to_report(tmp_path):
    database = container("db", tmp_path / "1", f"shop_data:{DATA}", data=DataDirectory("shop_data", "18/docker"))
    assert selected(tmp_path, database).omitted == {"data": "the database's data"}


def test_new_release_gives_the_folder_although_an_unchanged_service_names_the_old_one(tmp_path):
    new = write(tmp_path / "2/compose.yaml", 'volumes: ["../scans:/scans"]').parent
    write(new / "shop-ha/haop.toml", "")
    app = container("app", new, f"{new}/public:/public", f"{tmp_path}/scans:/scans", "shop_media:/uploads")
    chosen = selected(tmp_path, app, container("cache", tmp_path / "1"))
    assert locations(chosen) == {
        ".": str(new),
        "./public": f"{new}/public",
        "../scans": f"{tmp_path}/scans",
        "media": "shop_media",
    }
    assert chosen.private == (f"{new}/shop-ha",)
    assert f"{PROJECT}_media" in [each.source for each in chosen.manifest.mounts]


@pytest.mark.parametrize("has_container", [True, False], ids=["not recreated", "moved to hosts"])
@pytest.mark.parametrize(("path", "private"), [(".", "state"), ("18/docker", "state/18/docker")])
def test_pgdata_in_a_renamed_folder_stays_left_out(tmp_path, has_container, path, private):
    old = write(tmp_path / "1/state/PG_VERSION", "").parents[1]
    database = container("db", old, f"{old}/state:{DATA}", data=DataDirectory(f"{old}/state", path))
    latest = selected(tmp_path, database)
    new = old.rename(tmp_path / "2")
    chosen = surveyed(latest, container("app", new, created=2), *[database] * has_container)
    assert (locations(chosen)["."], chosen.private) == (str(new), (f"{new}/{private}",))


def test_links_of_a_release_lead_to_the_shared_folders(tmp_path):
    new, current = write(tmp_path / "2/compose.yaml", "").parent, tmp_path / "current"
    current.symlink_to("2")
    (new / "files").symlink_to("../shared")
    (tmp_path / "shared").mkdir()
    chosen = selected(tmp_path, container("app", current, f"{current}/files:/uploads"))
    assert locations(chosen) == {".": str(new), "./files": f"{tmp_path}/shared"}


def test_mount_of_a_service_without_a_container_stays(tmp_path):
    assert "uploads" in locations(selected(tmp_path))


@pytest.mark.parametrize("states", [["exited"], []], ids=["stopped", "removed"])
def test_release_stays_while_only_a_service_of_the_old_one_runs(tmp_path, states):
    new, cache = write(tmp_path / "2/compose.yaml", "").parent, container("cache", tmp_path / "1")
    app = partial(container, "app", new, f"{new}/public:/public", created=2)
    running = selected(tmp_path, app(), cache)

    stopped = surveyed(running, *(app(state=each) for each in states), cache)

    assert (locations(stopped)["."], locations(stopped)["./public"]) == (str(new), f"{new}/public")
    back = container("app", tmp_path / "1", created=3)
    assert locations(surveyed(stopped, back, cache))["."] == f"{tmp_path}/1"


@pytest.mark.parametrize(("is_mounted", "location"), [(False, "1/data/uploads"), (True, "other")])
def test_link_in_a_writable_mount_is_followed_only_if_a_container_has_its_target(tmp_path, is_mounted, location):
    data, other = tmp_path / "1/data", write(tmp_path / "other/file", "").parent
    app = replace(container("app", tmp_path / "1", f"{data}:/data", f"{data}/uploads:/uploads"), pid=7)
    (data / "uploads").mkdir(parents=True)
    before = selected(tmp_path, app)
    (data / "uploads").rmdir()
    (data / "uploads").symlink_to(other)

    with patch.object(mount_table, "folders_of", return_value=[str(other)] * is_mounted):
        assert locations(surveyed(before, app))["./data/uploads"] == f"{tmp_path}/{location}"


@pytest.mark.parametrize(("created", "is_reported"), [(99, False), (101, True)])
def test_survey_that_cannot_run_is_a_problem_only_after_a_deployment_without_haop_up(tmp_path, created, is_reported):
    app, status = container("app", tmp_path / "1", created=created), Mock(read=lambda: Status(resumed_at=100))
    latest, repository = selected(tmp_path, app), FileRepository(cluster="ha", cluster_id="1", store=None)
    backup = task.Task(stack=Mock(), repository=repository, selection=latest, archive=Mock(), status=status)

    with patch.object(task, "Docker"), patch.object(deployed, "observe", side_effect=HaopError("denied")):
        chosen, problems = backup._present_selection(latest, [app.listed], print)

    assert (chosen, bool(problems)) == (latest, is_reported)


def test_survey_ends_if_a_file_system_does_not_answer():
    script = """
import time
from unittest.mock import Mock
from haop.backup.files import survey
from haop.backup.files.worker import __main__ as worker
worker.machine_root.enter, worker.converted, worker._SURVEY_SECONDS = Mock(), Mock(), 0.1
survey.run = lambda job: time.sleep(600)
worker._survey({})
"""
    done = subprocess.run((sys.executable, "-uc", script), capture_output=True, timeout=60, check=False)
    assert "does not answer" in json.loads(done.stdout)["error"]


def test_survey_reads_compose_files_after_the_imports_have_ended(tmp_path):
    latest = selected(tmp_path)
    (tmp_path / "1/.env").write_text("MAIL=smtp\n", encoding="utf-16")
    write(tmp_path / "1/compose.yaml", "services: {app: {env_file: '../${MAIL}.env'}}")
    write(tmp_path / "smtp.env", "")
    script = """
import json, sys
from haop.backup.files import survey
from haop.backup.files.worker import __main__ as worker
job = worker.converted(json.load(sys.stdin), survey.Survey)
worker.machine_root.end_imports()
print(*(mount.name for mount in survey.run(job).selection.manifest.mounts))
import wave
"""
    job = json.dumps(asdict(survey.Survey(latest, Observed((), {}), ())))
    argv = (sys.executable, "-c", script)
    done = subprocess.run(argv, input=job, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout.split() == [".", "uploads", "../smtp.env"], done.stderr
    assert "ModuleNotFoundError" in done.stderr


def test_compose_files_that_are_gone_are_refused_unless_they_were_never_there(tmp_path):
    stack = Stack(ComposeProject(name="shop", folder="/artifacts/k8w0", files=["/artifacts/k8w0/docker-compose.yaml"]))
    assert mounts.declarations(stack, None).services == {}
    with pytest.raises(Refused, match="no longer in /artifacts/k8w0"):
        mounts.declarations(stack, selected(tmp_path))


ANONYMOUS = "a" * 64


@pytest.mark.parametrize(
    ("service", "source", "saved_as"),
    [
        ("app", ANONYMOUS, "/target of app"),
        ("db", "shop_media", "media"),
        ("app", "/home/ana/.config/appdata/uploads", "/home/ana/.config/appdata/uploads"),
        ("app", "/home/ana/.local/share/app", "/home/ana/.local/share/app"),
        ("app", "/home/ana/.cache/models", "/home/ana/.cache/models"),
        ("app", "/etc/letsencrypt", "/etc/letsencrypt"),
        ("app", "/usr/local/etc/app", "/usr/local/etc/app"),
        *(
            ("app", source, None)
            for source in (
                *(
                    "/etc",
                    "/etc/ssl/certs",
                    "/etc/localtime",
                    "/etc/os-release",
                    "/usr/local/bin/tool",
                    "/usr/share/fonts",
                ),
                *("/home/ana/.ssh", "/home/ana/.config", "/home/ana/.config/gcloud", "/home/ana/.local/share"),
                *("/home/ana/.local/bin/tool", "/home/ana/.local/share/docker/volumes/other"),
            )
        ),
    ],
)
def test_each_mount_with_data_is_saved_and_the_others_are_named(tmp_path, service, source, saved_as):
    chosen = selected(tmp_path, container(service, tmp_path / "1", f"{source}:/target"))
    names = [mount.name for mount in chosen.manifest.mounts if mount.name not in {".", "uploads"}]
    assert (names, len(chosen.omitted), chosen.unsaved) == (([saved_as], 0, {}) if saved_as else ([], 1, {}))


@pytest.mark.parametrize("source", ["/mnt/share/uploads", "/home/ana"])
def test_mount_that_cannot_be_saved_makes_the_answer_no_until_it_is_excluded(tmp_path, source):
    chosen = selected(tmp_path, container("app", tmp_path / "1", f"{source}:/target"))
    ((why, _),) = obstacles_of_files([*findings.of_unsaved(chosen.unsaved)], datetime.now(UTC))
    assert source in why
    assert selection.choose(Layout.of(chosen), [source], None).unsaved == {}


def test_wal_folder_of_the_database_is_left_out(tmp_path):
    database = container("db", tmp_path / "1", f"shop_data:{DATA}", "shop_media:/wal", data=DataDirectory("shop_data"))
    assert "media" not in locations(selected(tmp_path, replace(database, wal_folder="/wal")))


UPLOADS = Contents(name="uploads", targets=("/uploads of app",), files=0, at=1, is_data=True)


@pytest.mark.parametrize(
    ("before", "now", "is_lost"),
    [
        ({"files": 1}, {"files": 0}, True),
        ({"files": 3}, {"files": 0}, True),
        ({"files": 3}, {"files": 2}, False),
        ({"files": 500}, {"files": 2}, True),  # the application has written its placeholders again
        ({"files": 500, "is_data": False}, {"files": 2}, False),
        ({"files": 1, "is_data": False}, {"files": 0}, True),
        ({"files": 3}, {"name": "renamed", "files": 0}, True),
        ({"files": 3}, {"name": "renamed", "files": 3}, False),
        ({"files": 3}, {"name": "other", "targets": (), "files": 3}, True),
        ({"files": 3, "is_data": False}, {"name": "other", "targets": (), "files": 3}, False),
        ({"files": 500}, {"files": 2, "excluded": ("uploads/cache",)}, False),
    ],
)
def test_mount_is_emptied_if_it_loses_nearly_all_files(before, now, is_lost):
    earlier = replace(UPLOADS, **before)
    assert emptied.since([earlier], [replace(UPLOADS, **now)], ()) == [earlier] * is_lost


@pytest.mark.parametrize(
    ("before", "now", "is_lost"),
    [
        ("a b c", "new", True),
        ("a b old/c", "new/c other", True),
        ("a b c", "c", False),
        ("monday.dump", "tuesday.dump", False),
    ],
)
def test_few_files_are_lost_although_the_application_has_written_new_ones(tmp_path, before, now, is_lost):
    earlier = take_uploads(tmp_path / "before", before).contents
    assert bool(take_uploads(tmp_path / "now", now, contents=earlier).emptied) == is_lost


@pytest.mark.parametrize(
    ("left", "is_written_again", "is_lost"),
    [("key settings", True, True), ("key settings", False, False), ("key settings a b", True, False)],
)
def test_uploads_are_lost_although_the_application_has_written_its_first_files_again(
    tmp_path, left, is_written_again, is_lost
):
    earlier = take_uploads(tmp_path / "before", "key settings a b c").contents
    examined_at = time.time() + (-60 if is_written_again else 60)
    assert bool(take_uploads(tmp_path / "now", left, contents=earlier, examined_at=examined_at).emptied) == is_lost


def test_mount_that_is_emptied_before_the_first_snapshot_of_a_restored_machine_is_noticed(tmp_path, monkeypatch):
    manifests, statuses = [], [Status()]
    take_uploads(tmp_path / "lost", "a b c", manifests=manifests)
    monkeypatch.setattr(setup, "SELECTION", Mock(read=lambda _: Mock(manifest=manifests[0])))
    store = Mock(update=lambda change: statuses.append(change(statuses[-1])))
    monkeypatch.setattr(setup.StatusStore, "of", lambda _: store)
    setup.continue_from(Mock(), manifests[0], 1000.5)
    (lost,) = take_uploads(tmp_path / "restored", "new", contents=statuses[-1].contents).emptied
    assert (lost.files, lost.at) == (3, 1001)


def test_mount_that_is_emptied_during_a_change_of_the_store_is_noticed(tmp_path):
    before = Status(destination="s3://shop/old", contents=take_uploads(tmp_path / "before", "a b c").contents)
    (lost,) = take_uploads(tmp_path / "now", "new", contents=setup._resumed(before, "s3://shop/new").contents).emptied
    assert lost.left_in == "s3://shop/old"


def take_uploads(folder, names, *, contents=(), examined_at=0, manifests=None):
    def store(_restic, manifest, *_, **__):
        if manifests is not None:
            manifests.append(manifest)
        return defaultdict(int, snapshot_id="1"), []

    for name in names.split():
        write(folder / name, "")
    mount = Mount(name="uploads", source="uploads", location=str(folder), is_data=True)
    manifest = Manifest(project={}, project_name="shop", database="db", user=0, group=0, mounts=(mount,))
    job = Take(manifest=manifest, skipped=(), excluded=(), tags={}, known_sqlite_files=(), examined_at=examined_at)
    with (
        patch("haop.backup.files.manifest.snapshot_path", lambda location: location),
        patch.object(snapshot, "_store", store),
        patch.object(snapshot, "remember_objects"),
    ):
        return snapshot.take(Mock(is_suspect=False), replace(job, contents=contents))


def test_folders_and_the_databases_files_do_not_count_as_content(tmp_path):
    for name in ("pgdb/PG_VERSION", "PG_VERSION", "other/kept"):
        write(tmp_path / name, "17")
    (tmp_path / "media/empty").mkdir(parents=True)
    found = inventory.examine([str(tmp_path)], {f"{tmp_path}/pgdb", f"{tmp_path}/PG_VERSION"}, (), 0)
    assert (found.count(str(tmp_path)), found.count(f"{tmp_path}/media"), found.database_folders) == (1, 0, set())


def test_records_of_the_last_release_open_and_its_filled_mounts_stay_watched():
    mount = {"name": "uploads", "source": "shop_uploads", "location": "shop_uploads"}
    manifest = {"project": {}, "project_name": "shop", "database": "db", "user": 0, "group": 0, "mounts": [mount]}
    stored = {"manifest": manifest, "private": [], "omitted": {}, "known": [], "closed": {}, "databases": []}
    chosen, status = SELECTION.decode(json.dumps(stored).encode()), STATUS.decode(b'{"filled": ["uploads"]}')
    assert (Layout.of(chosen), asdict(chosen.manifest)["data_path"]) == (None, ".")
    (lost,) = emptied.since(status.contents, [UPLOADS], ())
    assert (lost.loss, lost.at) == ("uploads had many files, and was emptied", emptied.UNKNOWN)


def test_restore_puts_nothing_into_a_folder_that_has_become_pgdata(tmp_path):
    def download(_command, _source, target, *_options, **_limits):
        for name in ("pgdb/old.png", "media/invoice.pdf"):
            write(Path(target.removeprefix("--target="), "state", name), "of the snapshot")

    mount = Mount(name="state", source="state", location="state")
    manifest = Manifest(project={}, project_name="shop", database="db", user=0, group=0, mounts=(mount,))
    placement = Placement(path=mount.path, folder=str(tmp_path), closed=("pgdb",))
    choices = {"snapshot": "1", "following": None, "until": 0, "only_additions": False, "is_resumable": False}
    write(tmp_path / "pgdb/PG_VERSION", "17")

    with chdir(tmp_path), patch.object(restore, "WORK", tmp_path):
        repositories = Mock(holding=lambda _: Mock(run=download))
        restore.run(repositories, Restore(manifest=manifest, placements=(placement,), user=0, group=0, **choices))

    files = {str(each.relative_to(tmp_path)) for each in tmp_path.rglob("*") if each.is_file()}
    assert files == {"pgdb/PG_VERSION", "media/invoice.pdf"}


def test_emptied_mount_names_the_former_store_that_has_its_files():
    def message(status):
        found = findings.assess(status, 3600, status.resumed_at, is_local=True)
        return next(each.message for each in found if "uploads" in each.message)

    moved = setup._resumed(Status(destination="s3://shop/old", emptied=(UPLOADS,)), "s3://shop/new")
    assert "only s3://shop/old has" in message(moved)
    assert "haop keeps the last snapshot" in message(setup._resumed(moved, "s3://shop/old"))


@pytest.mark.parametrize(("recorded", "counts"), [(None, True), ("https://new", True), ("https://former", False)])
def test_snapshot_under_the_same_path_of_another_provider_neither_counts_nor_is_reported_as_lost(recorded, counts):
    found = setup._on_server(Status(server=recorded, taken_at=1, snapshot="1"), "https://new")
    assert (found.server, bool(found.snapshot_at), bool(found.snapshot)) == ("https://new", counts, counts)
