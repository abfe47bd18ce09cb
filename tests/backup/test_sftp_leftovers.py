"""What a killed upload leaves on an SFTP server, with this machine's rclone and with that of the image."""

import os
import re
import textwrap
from contextlib import ExitStack
from types import SimpleNamespace

import psutil
import pytest

from haop.system.waiting import wait_until
from tests.backup.offsite_shell import FIRST, SECOND, SIZE, Machine, segment, wal
from tests.backup.sftp import server  # noqa: F401 - a fixture
from tests.conftest import require_compose
from tests.core.compose.stacks import docker
from tests.releases.versions import CHECKOUT


@pytest.fixture(params=["installed", "image"])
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
    with ExitStack() as stack:
        made = Machine(folder / "machine", SimpleNamespace(url=""), stack, **variables)
        made.put("../secrets/key", (folder / "user").read_text())
        yield made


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
        f"journal/$batch/000099{entry}-{segment(2)}-900.gz.part.1f2e3d4c",
        f"journal/9999999999/000001{entry}-{segment(2)}-0.gz.part.1f2e3d4c",
    ):
        machine.run(f'rclone copyto "$repository/wal/{segment(1)}" "closed:{name}.partial"')
    for path in objects(folder) - before:
        os.truncate(path, 100_000)

    machine.assert_wal_is_stored()
    machine.read("fetch", "original", segment(0), FIRST)
    fetched = {path.name for path in (machine.folder / "fetched").rglob("*.partial")}
    assert fetched == {f"{segment(9)}.partial"}

    recipe = re.search(r"(?ms)^    batch=.*?^    done\n", (CHECKOUT / "templates/backup/readme.sh").read_text())[0]
    machine.put("../recipe.sh", textwrap.dedent(recipe))
    machine.run("(mkdir by-hand && cd by-hand && LINE=closed: sh -eu ../recipe.sh)")
    found = {path.name: path.read_bytes() for path in (machine.folder / "by-hand").rglob("*.partial")}
    assert found == {path.name: path.read_bytes() for path in machine.home.rglob("*.partial")}

    machine.put(f"wal/{segment(2)}", wal(2000))
    (machine.home / f"wal/{segment(2)}.partial").unlink()
    machine.back_up(SECOND, 3)
    (line,) = machine.start().lines()
    assert (line.name, [each.id for each in line.repository.backups]) == ("original", [FIRST, SECOND])


def kill_upload(machine, folder, step):
    before = objects(folder)
    machine.run(f"{{ (export RCLONE_BWLIMIT=50k; {step}) & echo $! >uploader; }}")
    wait_until(
        lambda: any(path.stat().st_size > 1000 for path in objects(folder) - before if path.exists()),
        deadline=60,
        waiting_for="a part of the file",
    )
    for process in psutil.Process(int((machine.folder / "uploader").read_text())).children(recursive=True):
        process.kill()


@pytest.mark.parametrize(
    ("machine", "name"),
    [
        ("installed", f"abandoned/{SECOND}/{segment(9)}.zst"),  # this and the next go through `upload_each`
        ("image", f"backups/{SECOND}/base.tar.gz"),
        ("installed", f"backups/{SECOND}/PG_VERSION"),  # a plain backup is uploaded from a pipe
        ("image", f"backups/{SECOND}/PG_VERSION"),
    ],
    indirect=["machine"],
)
def test_restore_right_after_a_killed_upload_gets_no_part_of_a_file(machine, folder, name):
    content = os.urandom(SIZE)
    machine.back_up(SECOND, 1, data=content if name.endswith("base.tar.gz") else "data")  # with its checksum
    (info := machine.home / f"backups/{SECOND}.info").rename(later := machine.folder / "info")
    machine.start()
    machine.put(name, content)
    if name.startswith("backups"):
        later.rename(info)
    kill_upload(machine, folder, "copy_backups")

    machine.read("fetch", "original", segment(0), FIRST)
    machine.read("fetch_rest", "original", segment(0))
    assert not (machine.folder / "fetched" / name).exists()

    machine.start().read("fetch", "original", segment(0), SECOND)
    assert (machine.folder / "fetched" / name).read_bytes() == content
    machine.run("rclone lsf -R closed: >stored")
    assert ".part" not in (machine.folder / "stored").read_text()


def test_killed_upload_is_completed_and_leaves_nothing(machine, folder):
    machine.start()
    machine.put(f"wal/{segment(2)}", wal(SIZE - 100))
    kill_upload(machine, folder, "copy_wal")

    machine.start().run("rclone lsf closed:wal >stored")
    assert (machine.folder / "stored").read_text().split() == [f"{segment(number)}.gz" for number in (1, 2)]
    machine.assert_wal_is_stored()
