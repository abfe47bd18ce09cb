"""An application that is deployed without haop, and whose uploads lie beside PGDATA. The first tests share a stack."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from contextlib import contextmanager

import pytest

from haop.system.waiting import wait_until
from tests.backup.files.application import uploads, write
from tests.backup.files.snapshots import configure, newest_paths, restic, restored, snapshots
from tests.restore.machine.machines import lost_stack, restore
from tests.steps.protect.stack import DATA, plain

pytestmark = pytest.mark.timeout(1200)

SHOP = {"POSTGRES_USER": "shop", "POSTGRES_PASSWORD": "the-secret-of-shop"}


def describe(stack, folder, *mounts, file="compose.yaml", **volumes):
    app = {"image": "debian:trixie-slim", "command": ["sleep", "infinity"], "init": True, "volumes": mounts}
    document = {"services": {"db": stack.service, "app": app}, "volumes": {"data": {}, "uploads": {}, **volumes}}
    write(folder / file, json.dumps(document))


def deploy(stack, folder, *files):
    """Start the application as from a shell in that folder, which keeps the path of a link."""
    options = (f"--project-name={stack.name}", *(f"--file={each}" for each in files))
    stack.run("sh", "-c", f"cd {folder} && docker compose {shlex.join(options)} up --detach")
    stack.await_server()


def upload(stack, path, text):
    stack.docker("exec", f"{stack.name}-app-1", "sh", "-c", f"mkdir -p $(dirname {path}) && printf {text} > {path}")


@pytest.fixture(scope="module")
def stack():
    with plain(environment={**SHOP, "PGDATA": f"{DATA}/pgdb"}, volumes=[f"../state:{DATA}"]) as made:
        made.base = made.folder.parent
        describe(made, made.folder, "../state:/state", "uploads:/uploads")
        made.up()
        upload(made, "/state/media/invoice.pdf", "paid")
        made.protect("--backup-files")
        yield made


def test_upload_beside_pgdata_comes_back_and_the_databases_files_are_in_no_snapshot(stack):
    (invoice := stack.base / "state/media/invoice.pdf").unlink()

    assert (restored(stack, "../state/media/invoice.pdf"), invoice.read_text()) == (invoice, "paid")

    assert "/pgdb" not in newest_paths(stack)
    assert "PostgreSQL's data" in stack.haop("restore", "file", "../state/pgdb/PG_VERSION", "--latest", code=2)
    assert stack.orders() == 1000


@contextmanager
def unreadable(path):
    """Make a file that not even root can read: the memory of an idle process, which has nothing at its start."""
    with subprocess.Popen((sys.executable, "-c", "import sys; sys.stdin.read()"), stdin=subprocess.PIPE) as idle:
        subprocess.run(("mount", "--bind", f"/proc/{idle.pid}/mem", write(path, "")), check=True)
        try:
            yield
        finally:
            subprocess.run(("umount", "--lazy", path), check=True)
            path.unlink()


def test_unreadable_file_is_in_the_snapshots_manifest(stack):
    with unreadable(stack.base / "state/media/bad sector.png"):
        assert "bad sector.png" in stack.haop("restore-point", "unread", code=3)

    (only,) = json.loads(restic(stack, "snapshots", "--json", "--tag=name=unread"))
    (problem,) = json.loads(restic(stack, "dump", only["id"], "/files/manifest.json"))["problems"]
    assert "state/media/bad sector.png" in problem
    stack.haop("backup")


def test_snapshot_follows_a_new_folder_with_other_files_without_any_command(stack):
    release, before = stack.base / "release-2", snapshots(stack)
    describe(stack, release, "../state:/state", "uploads:/uploads", "./public:/public", file="base.yaml")
    extra = {"services": {"app": {"volumes": ["scans:/scans"]}}, "volumes": {"scans": {}}}
    write(release / "production.yaml", json.dumps(extra))
    write(release / "public/logo.png", "second")
    (release / ".env").symlink_to(write(stack.base / "shared/.env", "SECRET_KEY=second\n"))

    deploy(stack, release, "base.yaml", "production.yaml")

    def has_release():
        return snapshots(stack) - before and f"{release}/public/logo.png" in newest_paths(stack)

    wait_until(has_release, deadline=120, pause=2, waiting_for="the guard's snapshot")
    upload(stack, "/scans/first.tif", "scanned")
    stack.haop("backup")
    listed = newest_paths(stack)
    assert (f"{stack.base}/shared/.env" in listed, f"{stack.folder}/" in listed, "/pgdb" in listed) == (1, 0, 0)
    assert restored(stack, "scans/first.tif").read_text() == "scanned"
    assert stack.problems(0) == []


def test_snapshot_follows_a_link_and_has_the_folder_that_the_container_still_writes_to(stack):
    current, third, fourth = (stack.base / name for name in ("current", "release-3", "release-4"))
    describe(stack, third, "../state:/state", "uploads:/uploads", "./public:/public")
    write(third / "public/logo.png", "third")
    current.symlink_to(third)
    deploy(stack, current)
    shutil.copytree(third, fourth)
    write(fourth / "VERSION", "4")
    current.unlink()
    current.symlink_to(fourth)
    deploy(stack, current)  # Compose sees no change, and recreates nothing
    upload(stack, "/public/late.png", "late")

    stack.haop("backup")

    listed = newest_paths(stack)
    assert (f"{fourth}/VERSION" in listed, f"{third}/public/late.png" in listed, "/pgdb" in listed) == (1, 1, 0)
    assert stack.problems(0) == []


def test_last_full_snapshot_of_a_renamed_volume_stays_until_the_loss_is_acknowledged(stack):
    upload(stack, "/uploads/only.png", "precious")
    stack.haop("backup")
    describe(stack, stack.base / "current", "../state:/state", "media:/uploads", "./public:/public", media={})
    deploy(stack, stack.base / "current")
    assert "uploads had 1 file at " in stack.haop("backup", code=3)
    (uploads(stack) / "only.png").unlink()
    upload(stack, "/uploads/new.png", "new")

    def expire(backups):
        for _ in range(backups):
            stack.haop("backup", "--full")
        stack.haop("backup", "prune", "--yes")
        return "only.png" in restic(stack, "find", "only.png")

    configure(stack, code=3, keep="1s", minimum=1, keep_weekly=0, keep_monthly=0)
    assert expire(backups=3)
    (finding,) = (each for each in stack.haop("status", "--json", code=3)["findings"] if each["severity"] != "info")
    _, path, *target = shlex.split(re.search(r"haop restore (.*?);", finding["hint"])[1])
    assert (restored(stack, path, *target) / "only.png").read_text() == "precious"
    stack.haop("acknowledge")
    assert (stack.problems(0), expire(backups=1)) == ([], False)


def test_latest_snapshot_is_that_of_the_earlier_data_while_the_database_has_other_data(stack):
    configure(stack, keep="7d", files_every="5s")
    stack.await_archive()
    stack.docker("compose", "--project-name", stack.name, "down")
    shutil.rmtree(stack.base / "state/pgdb")
    deploy(stack, stack.base / "current")
    assert "other-data" in stack.problems(None)
    jobs = ("ps", "--quiet", "--filter", f"name={stack.project.name}-file")
    wait_until(lambda: not stack.docker(*jobs), deadline=60, waiting_for="the end of a running snapshot")
    upload(stack, "/state/media/of-the-empty-database.png", "wrong")
    before = snapshots(stack)

    def has_upload():
        return "of-the-empty-database.png" in newest_paths(stack)

    wait_until(has_upload, deadline=120, pause=2, waiting_for="a provisional snapshot")

    stack.haop("restore", "file", "../state/media/of-the-empty-database.png", "--latest", code=2)
    assert before <= snapshots(stack)
    before = snapshots(stack)
    stack.haop("restore", "cluster", "--latest", "--yes", code=None)
    wait_until(lambda: snapshots(stack) - before, deadline=120, pause=1, waiting_for="the next snapshot")
    assert (stack.orders(), (stack.base / "state/media/invoice.pdf").read_text()) == (1000, "paid")


@pytest.mark.parametrize(
    ("command", "service", "mount"),
    [
        ("protect", {"image": "postgres:18", "volumes": ["data:/var/lib/postgresql"]}, "data:/state"),
        # No other container may write to an adopted volume.
        ("adopt", {"environment": {**SHOP, "PGDATA": f"{DATA}/pgdb"}}, "data:/state:ro"),
    ],
    ids=["protect", "adopt"],
)
def test_lost_machine_gets_the_uploads_in_the_databases_volume_and_the_last_deployments_files(command, service, mount):
    def change(stack):
        describe(stack, stack.folder, mount)
        stack.up()
        stack.haop(command, "db", "--backup-files", "--exclude", "image of db", "--yes")
        write(stack.volume() / "media/invoice.pdf", "paid")
        extra = {"services": {"app": {"volumes": ["scans:/scans"]}}, "volumes": {"scans": {}}}
        write(stack.folder / "production.yaml", json.dumps(extra))
        deploy(stack, stack.folder, *sorted(stack.folder.glob("compose*"), reverse=True), "production.yaml")
        upload(stack, "/scans/first.tif", "scanned")
        stack.write()

    with lost_stack([command], change, **service) as lost, lost.new_folder() as new:
        new.container = f"{new.folder.name}-db-1"

        restore(new, "--production")

        seen = new.docker("exec", f"{new.folder.name}-app-1", "cat", "/state/media/invoice.pdf", "/scans/first.tif")
        assert (seen, new.orders()) == ("paidscanned", 1001)
