"""What a killed upload leaves on an SFTP server, with this machine's rclone and with that of the image."""

import os
import re
import subprocess
import textwrap
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psutil
import pytest

from haop.backup.store.worker.wal import OldWal
from haop.errors import HaopError
from haop.system.waiting import wait_until
from tests.backup.made_up import FIRST, SECOND, SIZE, THIRD, segment, wal
from tests.backup.offsite_machine import ServiceMachine
from tests.backup.sftp import server  # noqa: F401 - a fixture
from tests.conftest import require_compose
from tests.core.compose.stacks import docker
from tests.releases.versions import CHECKOUT


@pytest.fixture
def machine(request, server, folder, monkeypatch):  # noqa: F811
    if request.param == "image":
        require_compose()
        (programs := folder / "bin").mkdir()
        options = ("--rm", "--network=none", "--entrypoint=sh", f"--volume={programs}:/out")
        docker("run", *options, "rclone/rclone:1", "-c", 'cp "$(command -v rclone)" /out')
        monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
    variables = {
        "HAOP_STORE": str(folder / "store"),
        "HAOP_SFTP": re.sub("[@:]", " ", server),
        "HAOP_HOST_KEYS": " ".join((folder / "host.pub").read_text().split()[:2]),
    }
    made = ServiceMachine(folder / "machine", "", **variables)
    made.put("../secrets/key", (folder / "user").read_text())
    return made


def objects(folder):
    return {path for path in (folder / "store").rglob("*") if path.is_file()}


@pytest.mark.parametrize("machine", ["image"], indirect=True)  # test_offsite.py runs the recipe with the installed one
def test_store_with_leftovers_of_rclone_is_read_also_without_haop(machine, folder):
    machine.put(f"wal/{segment(2)}.partial", wal(1000))
    machine.put(f"abandoned/{SECOND}/{segment(9)}.partial", wal(10))  # PostgreSQL's own suffix
    machine.start()
    before = objects(folder)
    entry = "-2000000000-0123abcd-production"
    for name in (
        f"wal/{segment(2)}.gz.part.1f2e3d4c",  # the suffix is a hash since rclone 1.68, and random letters before
        f"backups/{FIRST}/base.tar.gz.wexifol3",
        f"backups/{SECOND}.info.part.1f2e3d4c",
        f"abandoned/{SECOND}/{segment(8)}.partial.1f2e3d4c",
        f"journal/{machine.tasks.writer.end.batch}/000099{entry}-{segment(2)}-900.gz.part.1f2e3d4c",
        f"journal/9999999999/000001{entry}-{segment(2)}-0.gz.part.1f2e3d4c",
    ):
        machine.rclone.run("copyto", str(machine.home / "wal" / segment(1)), f"closed:{name}.partial")
    for path in objects(folder) - before:
        os.truncate(path, 100_000)

    machine.assert_wal_is_stored()
    machine.read("fetch", "original", segment(0), FIRST)
    fetched = {path.name for path in (machine.folder / "fetched").rglob("*.partial")}
    assert fetched == {f"{segment(9)}.partial"}

    recipe = re.search(r"(?ms)^    batch=.*?^    done\n", (CHECKOUT / "templates/backup/readme.sh").read_text())[0]
    machine.put("../recipe.sh", textwrap.dedent(recipe))
    (machine.folder / "by-hand").mkdir()
    environment = {"PATH": os.environ["PATH"], "LINE": "closed:", **machine.rclone.variables}
    subprocess.run(("sh", "-eu", "../recipe.sh"), cwd=machine.folder / "by-hand", env=environment, check=True)
    found = {path.name: path.read_bytes() for path in (machine.folder / "by-hand").rglob("*.partial")}
    assert found == {path.name: path.read_bytes() for path in machine.home.rglob("*.partial")}

    machine.put(f"wal/{segment(2)}", wal(2000))
    (machine.home / f"wal/{segment(2)}.partial").unlink()
    machine.back_up(SECOND, 3)
    (line,) = machine.start().lines()
    assert (line.name, [each.id for each in line.repository.backups]) == ("original", [FIRST, SECOND])


def kill_upload(machine, folder, upload):
    before, usual = objects(folder), machine.rclone
    machine.tasks.session.rclone = usual.configured(BWLIMIT="50k")
    with ThreadPoolExecutor(1) as pool:
        uploading = pool.submit(upload)
        wait_until(
            lambda: any(path.stat().st_size > 1000 for path in objects(folder) - before if path.exists()),
            deadline=60,
            waiting_for="a part of the file",
        )
        for process in psutil.Process().children():
            if process.name() == "rclone":
                process.kill()
    assert isinstance(uploading.exception(), HaopError)
    machine.tasks.session.rclone = usual


@pytest.mark.parametrize(
    ("machine", "copied"),  # these two files go through `upload_folder`
    [("installed", f"abandoned/{SECOND}/{segment(9)}.zst"), ("image", f"backups/{SECOND}/base.tar.gz")],
    indirect=["machine"],
    ids=["installed", "image"],
)
def test_killed_uploads_give_a_restore_no_part_of_a_file_and_are_completed(machine, folder, copied):
    content, piped = os.urandom(SIZE), f"backups/{THIRD}/PG_VERSION"  # a plain backup is uploaded from a pipe
    fetched = machine.folder / "fetched"
    backups = [SECOND, THIRD] if copied.startswith("backups") else [THIRD]
    for name in backups:
        machine.back_up(name, 1, data=content if name == SECOND else "data")  # with its checksum
        (machine.home / f"backups/{name}.info").rename(machine.folder / name)
    machine.start()
    for name in backups:
        (machine.folder / name).rename(machine.home / f"backups/{name}.info")
    for name in (copied, piped):
        machine.put(name, content)
    machine.put(f"wal/{segment(2)}", wal(SIZE - 100))

    upload_backup, old_wal = machine.tasks.backups.upload_one, OldWal(machine.tasks.session, machine.tasks.inventory)
    kill_upload(machine, folder, partial(upload_backup, SECOND) if SECOND in backups else partial(old_wal.upload, ""))
    kill_upload(machine, folder, partial(upload_backup, THIRD))
    kill_upload(machine, folder, partial(machine.run, "copy_wal"))

    for command in (("fetch", "original", segment(0), FIRST), ("fetch_rest", "original", segment(0))):
        machine.read(*command)
        assert [name for name in (copied, piped, f"wal/{segment(2)}.gz") if (fetched / name).exists()] == []

    machine.start().read("fetch", "original", segment(0), *backups)
    assert [name for name in (copied, piped) if (fetched / name).read_bytes() != content] == []
    stored = machine.rclone.names("", "--recursive", "--files-only")
    assert [name for name in stored if ".part" in name] == []
    assert sorted(name for name in stored if name.startswith("wal/")) == [f"wal/{segment(n)}.gz" for n in (1, 2)]
    machine.assert_wal_is_stored()
