"""The application comes back with its adopted database. The journeys also bring back a protected one."""

import os
import shutil
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

from tests.backup.files.application import add_application, described, fill, uploads, write
from tests.core.compose.stacks import docker, try_docker
from tests.restore.machine.machines import URL, lost_stack, restore

pytestmark = pytest.mark.timeout(1200)


@pytest.fixture(scope="module")
def lost():
    def change(stack):
        add_application(stack)
        fill(uploads(stack))
        stack.haop("adopt", "db", "--backup-files", "--yes")
        stack.bucket.objects.filter(Prefix="shop/haop-files/keys/").delete()  # so a later repository gets the snapshots
        stack.haop("backup")
        assert "the key of restic's repository was gone" in str(stack.haop("status", "--json", code=None)["findings"])
        write(uploads(stack) / "early.png", "early")
        stack.write()
        stack.before_deployment = stack.sql("SELECT pg_current_wal_insert_lsn()")
        stack.write()
        write(uploads(stack) / "late.png", "late")
        write(stack.folder / "src/manage.py", "version 2")
        stack.uploads = described(uploads(stack))

    image = f"dropped-postgres-{os.getpid()}:17"  # No registry has it, so only the backup can bring it back.
    docker("commit", "--change=ENV DROPPED=yes", source := docker("create", "postgres:17").strip(), image)
    docker("rm", "--volumes", source)
    try:
        with lost_stack(["adopt"], change, image=image) as made:
            docker("rmi", image)
            yield made
    finally:
        try_docker("rmi", image)


@contextmanager
def empty_machine(lost):
    shutil.rmtree(lost.saved.parent / "outside", ignore_errors=True)
    with lost.new_folder() as new:
        new.container = f"{new.folder.name}-db-1"
        yield new


def running(stack):
    return stack.docker("compose", "ps", "--services").split()


def test_production_starts_with_all_its_files(lost):
    outside = lost.saved.parent / "outside"
    with empty_machine(lost) as new:
        plan = restore(new, "--dry-run")
        assert all(f"outside the folder: {outside / name}" in plan for name in ("media", "licence.key", "mail.env"))
        assert "may be missing" in plan
        assert (len([*new.folder.iterdir()]), outside.exists()) == (1, False)

        outcome = new.haop("restore", "machine", URL, "--line", "original", "--production", "--yes", "--json")[
            "outcome"
        ]

        assert (outcome["complete"], len(outcome["restored"])) == (True, 2)
        assert (running(new), new.orders()) == (["app", "db"], 1002)
        assert int(new.sql("INSERT INTO orders DEFAULT VALUES RETURNING id")) > 101_002
        assert described(uploads(new)) == new.uploads
        seen = new.docker("compose", "exec", "app", "cat", "/licence.key", "/media/song.ogg", "/src/manage.py")
        assert seen == "the licencela laversion 2"
        before_loss = datetime.now(UTC).isoformat()  # The guard may take a snapshot at any moment.
        (uploads(new) / "late.png").unlink()
        new.haop("restore", "file", "uploads/late.png", "--to-time", before_loss)
        assert (uploads(new) / "late.png").read_text() == "late"
        assert "files: " in new.haop("backup")


def test_rehearsal_to_an_lsn_has_the_files_of_that_time_and_does_not_start(lost):
    with empty_machine(lost) as new:
        assert "to start it: docker compose up" in restore(new, "--to-lsn", new.before_deployment)

        assert (running(new), new.orders()) == (["db"], 1001)
        assert [each.name for each in uploads(new).glob("*.png")] == ["early.png"]
        assert (new.folder / "src/manage.py").read_text() == "version 1"


def test_file_with_other_content_stays_and_keeps_the_application_from_starting(lost):
    with empty_machine(lost) as new:
        lost.copy(new, "compose.yaml")
        mine = write(new.folder / "src/manage.py", "mine")
        write(new.folder / "src/0002.py", "a later migration")

        assert "and stay: src/0002.py, src/manage.py;" in restore(new, "--production", code=3)

        assert (mine.read_text(), running(new), new.orders()) == ("mine", ["db"], 1002)
