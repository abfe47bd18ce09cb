"""The files of a protected stack, in the folder for backups. The tests share the stack."""

import os
import re
import signal
import sqlite3
import subprocess
import threading
from contextlib import closing, contextmanager
from dataclasses import replace
from datetime import datetime

import pytest

from haop.backup.files.records import STATUS
from haop.backup.service import BackupService
from haop.core.cluster import Cluster
from haop.core.project import load
from haop.system.waiting import wait_until
from tests.backup.files.application import APP_USER, add_application, described, fill, uploads, write
from tests.backup.files.snapshots import configure, restored, snapshots
from tests.polling import poll
from tests.steps.protect.stack import HAOP, plain

pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def stack():
    with plain() as made:
        add_application(made)
        fill(uploads(made))
        write(made.folder.parent / "outside/media/index/root.bolt", "of a search index")
        made.plan = made.protect("--backup-files", "--exclude", "./logs", "--exclude", "uploads/*.tmp")
        yield made


def test_plan_names_each_mount_and_status_shows_the_age(stack):
    for line in (". (the Compose folder): ", "uploads: ", "licence.key: one file", "/etc/localtime (a system path)"):
        assert line in stack.plan
    assert re.search(r"(?m)PostgreSQL or Redis: \S+/outside/media$", stack.plan)
    at = re.search(r"files +as of (.*), .* ago", stack.haop("status"))[1]
    assert f"the newest snapshot is of {at}" in stack.haop("backup", "list")
    assert f"the snapshot of {at}" in stack.haop("restore", "file", "compose.yaml", "--latest", "--dry-run")
    assert stack.haop("backup", "list", "--json")["files"]["count"] == 11
    assert stack.problems(0) == []


def test_volume_comes_back_with_owners_links_and_holes(stack):
    assert described(restored(stack, "uploads")) == described(uploads(stack))


def test_program_comes_back_with_its_capabilities(stack):
    program, capability = write(uploads(stack) / "ping", "a program"), bytes.fromhex("0100000200200000" + "00" * 12)
    os.setxattr(program, "security.capability", capability)
    stack.haop("backup")
    program.unlink()
    assert os.getxattr(restored(stack, "uploads/ping"), "security.capability") == capability
    program.unlink()


def test_excluded_paths_and_haops_folder_are_in_no_snapshot(stack):
    write(uploads(stack) / "half.tmp", "half")
    stack.haop("backup")
    for path in ("./logs/app.log", "uploads/half.tmp", f"{stack.project.name}/.env"):
        assert "has no such path" in stack.haop("restore", "file", path, "--latest", code=2)
    assert "is not backed up" in stack.haop("restore", "file", "/etc/localtime", "--latest", code=2)


def test_file_comes_back_beside_the_present_one_or_in_place_of_a_deleted_one(stack):
    report, key = write(uploads(stack) / "2026/report.pdf", "first"), stack.folder.parent / "outside/licence.key"
    stack.haop("restore-point", "first")
    report.write_text("second")
    key.write_text("expired")
    stack.haop("backup")

    for path, present, text in (("uploads/2026/report.pdf", report, "first"), (str(key), key, "the licence")):
        before, beside = present.read_text(), restored(stack, path, "--to-name", "first")
        assert (beside.parent, beside.read_text(), present.read_text()) == (present.parent, text, before)
    report.unlink()
    assert (restored(stack, "uploads/2026/report.pdf"), report.read_text()) == (report, "second")


def test_link_of_the_application_does_not_lead_a_restore_elsewhere(stack):
    folder = write(uploads(stack) / "inbox/letter", "text").parent
    stack.haop("restore-point", "letter")
    folder.rename(folder.with_name("read"))
    folder.symlink_to("empty")
    assert "is in the way" in stack.haop("restore", "file", "uploads/inbox/letter", "--to-name", "letter", code=1)
    assert [*folder.iterdir()] == []


def test_next_snapshot_adds_uploads_before_the_target_but_no_code_or_database(stack):
    folder = write(uploads(stack) / "day/old.png", "old").parent
    stack.haop("restore-point", "morning")
    for name in ("old.png", "new/$a [b].png", "plugin.php", "queue/MANIFEST-000004", "queue/000003.log"):
        write(folder / name, "new")
    write(stack.folder / "src/page.html", "version 2")
    target = ("--to-time", datetime.now().astimezone().isoformat())
    stack.write()
    write(folder / "later/late.png", "late")
    stack.haop("restore-point", "evening")

    found = restored(stack, "uploads/day", *target)

    assert described(found).keys() == {".", "old.png", "new", "new/$a [b].png"}
    assert (found / "old.png").read_text() == "old"
    assert described(restored(stack, "./src", *target)).keys() == {".", "manage.py"}


@contextmanager
def transfers(path, journal_mode):
    """Move money between far rows during the block, so that a plain copy would not add up."""
    with closing(sqlite3.connect(path, timeout=60, check_same_thread=False)) as database:
        database.executescript(f"PRAGMA journal_mode = {journal_mode}; CREATE TABLE account (balance, padding)")
        database.executemany("INSERT INTO account VALUES (0, randomblob(2000))", [()] * 5000)
        database.commit()
        for file in path.parent.glob(f"{path.name}*"):
            os.chown(file, APP_USER, APP_USER)
            file.chmod(0o600)

        def work():
            while not done.wait(0.005):
                database.execute(
                    "UPDATE account SET balance = balance + iif(rowid = 1, 1, -1) WHERE rowid IN (1, 5000)"
                )
                database.commit()

        done, thread = threading.Event(), threading.Thread(target=work)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()


def test_sqlite_files_are_consistent_while_the_application_writes(stack):
    folder = stack.folder / "state"
    with transfers(folder / "closed.db", "wal"):
        stack.write()
    with transfers(folder / "wal.db", "wal"), transfers(folder / "a ?#.db", "delete"):
        stack.haop("backup")

    found = restored(stack, "./state")

    assert sorted(each.name for each in found.iterdir()) == ["a ?#.db", "closed.db", "wal.db"]
    assert (found / "closed.db").read_bytes() == (folder / "closed.db").read_bytes()
    for path in [*found.iterdir()]:
        assert (path.stat().st_uid, path.stat().st_mode & 0o777) == (APP_USER, 0o600)
        with closing(sqlite3.connect(path)) as database:
            assert database.execute("SELECT sum(balance), max(balance) > 0 FROM account").fetchone() == (0, 1)
            assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


def test_new_mount_is_in_the_next_snapshot(stack):
    add_application(stack, "avatars:/avatars")
    write(stack.volume(f"{stack.name}_avatars") / "me.png", "a face")
    stack.haop("restore-point", "new")
    assert stack.problems(0) == []
    assert restored(stack, "avatars/me.png").read_text() == "a face"
    assert "also covers avatars" in stack.haop("up")


def test_new_anonymous_volume_is_in_the_next_snapshot(stack):
    add_application(stack, "avatars:/avatars", "/cache")
    stack.docker("compose", "exec", "app", "sh", "-c", "echo a thumbnail >/cache/1.png")
    stack.haop("restore-point", "anonymous")
    assert stack.problems(0) == []
    assert restored(stack, "/cache of app/1.png").read_text() == "a thumbnail\n"


def test_edited_rules_for_logins_change_the_digest_that_makes_a_backup_due(stack):
    def digest():
        stack.haop("backup")
        return max(stack.repository.glob("backups/*.settings")).read_text()

    before = digest()
    assert digest() == before
    with (stack.volume() / "pg_hba.conf").open("a") as file:
        file.write("host all all 192.0.2.0/24 reject\n")
    assert digest() != before


def test_moved_mount_is_followed_and_an_emptied_one_is_a_finding_until_it_is_acknowledged(stack):
    media, state = stack.folder.parent / "outside/media", stack.folder / "state"
    stack.haop("backup")
    media.rename(media.with_name("unmounted"))
    media.mkdir()
    key = media.with_name("licence.key").rename(media.with_name("away"))
    state.symlink_to(state.rename(media.with_name("large disk")))
    write(state / "moved", "yes")

    said = stack.haop("backup", code=3)

    assert "licence.key is gone" in said
    key.rename(media.with_name("licence.key"))
    assert re.search(r"media had 2 files at .*, and was emptied", said)
    assert restored(stack, "./state/moved").read_text() == "yes"
    stack.haop("up", code=3)
    stack.haop("backup", code=3)
    assert {*stack.problems(3)} == {"file-backup-failed"}
    assert "acknowledged the loss of 2 files of " in stack.haop("acknowledge")
    stack.haop("backup")
    assert stack.problems(0) == []


def test_doctor_warns_of_snapshots_that_other_users_can_read_until_the_next_one(stack):
    def warns():
        return "other users can read the application's files" in stack.haop("doctor", code=None)

    folders = {each: each.stat().st_mode for each in (stack.repository / "haop-files", stack.repository)}
    assert not warns()
    try:
        for each in folders:
            each.chmod(0o777)  # as exFAT shows them
        assert warns()
        stack.haop("backup")  # It closes the snapshots again.
        assert not warns()
    finally:
        for each, mode in folders.items():
            each.chmod(mode)


def test_damage_is_found_and_a_full_backup_repairs_it(stack):
    before = {*stack.repository.glob("haop-files/data/*/*")}
    (uploads(stack) / "video").write_bytes(content := os.urandom(3 * 2**20))
    stack.haop("backup")
    with max({*stack.repository.glob("haop-files/data/*/*")} - before, key=os.path.getsize).open("r+b") as pack:
        pack.write(bytes(2**20))

    assert "files: " in stack.haop("backup", "verify", code=3)
    assert stack.problems(3) == ["file-backup-damaged"]
    assert "haop backup --full" in stack.haop("backup", code=3)  # although the structure is whole
    stack.haop("backup", "--full")

    assert stack.problems(0) == []
    assert restored(stack, "uploads/video").read_bytes() == content


def test_backup_finds_a_truncated_pack_and_index_and_its_hint_repairs_them(stack):
    project = load(stack.project)
    poll(lambda: STATUS.read(project).checked_at, deadline=180, waiting_for="the guard's first prune and test")
    before = {*stack.repository.rglob("*")}
    (uploads(stack) / "video").write_bytes(content := os.urandom(3 * 2**20))
    stack.haop("backup")
    for objects in ("haop-files/data/*/*", "haop-files/index/*"):
        os.truncate(max({*stack.repository.glob(objects)} - before, key=os.path.getsize), 100)

    said = stack.haop("backup", code=3)

    assert "haop backup --full" in said
    assert stack.problems(3) == ["file-backup-damaged"]
    stack.haop("backup", "--full")
    assert stack.problems(0) == []

    os.truncate(max(stack.repository.glob("haop-files/data/*/*"), key=os.path.getsize), 100)
    assert "drop the damaged parts" in stack.haop("backup", "--full")  # which is the first to see this damage
    assert stack.problems(0) == []
    assert restored(stack, "uploads/video").read_bytes() == content


def kill_restic_during(stack, command, *words, has_begun=lambda: True):
    """Run haop, and kill restic's container while that command of restic holds its lock."""
    name, locks = f"{stack.project.name}-file-backup", stack.repository / "haop-files/locks"
    earlier = {*locks.iterdir()}

    def process():
        argv = ("pgrep", "--full", f"^restic --json --insecure-no-password {command}")
        found = stack.run(*argv, code=None).stdout.split()
        return next((each for each in found if str(stack.repository.parent.name) in _mounts(each)), None)

    with subprocess.Popen((*HAOP, *words), cwd=stack.folder, stderr=subprocess.DEVNULL) as haop:
        wait_until(
            lambda: {*locks.glob("?" * 64)} - earlier and has_begun(), deadline=120, pause=0.002, waiting_for="a lock"
        )
        os.kill(int(process()), signal.SIGSTOP)  # Docker's kill may take longer than the command
        stack.docker("kill", name)
    assert haop.returncode
    assert {*locks.iterdir()} - earlier


def _mounts(pid):
    return subprocess.run(("cat", f"/proc/{pid}/mountinfo"), capture_output=True, text=True, check=False).stdout


def await_recovery(stack):
    """Let the minutes before the guard's next attempt pass at once. `test_decisions.py` has that delay."""
    project = load(stack.project)
    STATUS.write(project, replace(STATUS.read(project), attempted_at=0))
    poll(lambda: not stack.problems(None), deadline=400, waiting_for="the next attempt")


def test_kill_during_a_snapshot_and_a_prune_loses_nothing_and_needs_no_command(stack):
    before, packs = snapshots(stack), {*stack.repository.glob("haop-files/data/*/*")}
    (uploads(stack) / "large").write_bytes(content := os.urandom(150 * 2**20))
    kill_restic_during(
        stack, "backup", "backup", has_begun=lambda: {*stack.repository.glob("haop-files/data/*/*")} - packs
    )
    await_recovery(stack)
    assert snapshots(stack) > before

    kill_restic_during(stack, "prune", "backup", "prune", "--yes")
    await_recovery(stack)

    assert snapshots(stack) > before
    assert [*stack.repository.glob("haop-files/locks/*")] == []
    assert restored(stack, "uploads/large").read_bytes() == content
    stack.haop("backup", "verify")


def test_restore_of_lost_data_names_the_lost_files_and_its_hint_brings_them_back(stack):
    write(uploads(stack) / "before the loss", "yes")
    (uploads(stack) / "half.tmp").unlink(missing_ok=True)  # it is excluded
    stack.haop("backup")
    before, files, time = stack.orders(), described(uploads(stack)), datetime.now().astimezone().isoformat()
    stack.docker("compose", "down", "--volumes")
    stack.up("db")
    assert "missing: the volume uploads, which had " in stack.haop("restore", "cluster", "--latest", "--dry-run")

    said = stack.haop("restore", "cluster", "--latest", "--yes", code=3)

    assert "missing: the volume uploads, which had " in said
    assert "haop restore file uploads" in said
    assert restored(stack, "uploads", "--to-time", time) == uploads(stack)
    assert (stack.orders(), described(uploads(stack))) == (before, files)
    stack.up()
    assert "avatars had 2 files" in stack.haop("backup", code=3)
    stack.haop("acknowledge")


def test_snapshots_go_on_after_an_adoption_and_stay_closed_to_the_servers_user(stack):
    configure(stack, files_every="15s")
    stack.haop("adopt", "db", "--yes")
    write(uploads(stack) / "adopted", "yes")
    before = snapshots(stack)

    wait_until(lambda: len(snapshots(stack) - before) > 1, deadline=180, pause=1, waiting_for="two snapshots")

    assert restored(stack, "uploads/adopted").read_text() == "yes"
    status = (stack.repository / "haop-files").stat()
    assert (status.st_uid, status.st_mode & 0o077) == (0, 0)


def test_snapshots_expire_with_the_backups_that_a_command_or_the_service_prunes(stack):
    configure(stack, files_every="1h", keep="1s", minimum=1, keep_weekly=0, keep_monthly=0)
    write(uploads(stack) / "kept", "yes")
    kept = re.search(r"backup (\d\w+):", stack.haop("backup", "--full"))[1]
    stack.haop("backup", "keep", kept)
    write(uploads(stack) / "kept", "no")
    before = snapshots(stack)
    for _ in range(3):
        stack.haop("backup", "--full")

    assert "of the files' snapshots" in stack.haop("backup", "prune", "--yes")

    assert len(before & snapshots(stack)) <= 4  # around the kept backup, and the one that has passed a test
    assert restored(stack, "uploads/kept", "--to-name", kept).read_text() == "yes"
    assert stack.docker("ps", "--all", "--quiet", "--filter", f"name={stack.project.name}-file") == ""

    for _ in range(3):  # with the two before them, one more than the newest and the tested backup can need
        stack.haop("backup", "--full")
    cluster, before = Cluster.of(load(stack.project)), snapshots(stack)
    assert BackupService.of(cluster).run("prune")

    STATUS.write(cluster.project, replace(STATUS.read(cluster.project), pruned_at=0))

    wait_until(lambda: before - snapshots(stack), deadline=180, pause=1, waiting_for="the guard's prune")
