"""What a killed upload leaves on an SFTP server, with this machine's rclone and with that of the image."""

import os
import re
import textwrap
from contextlib import ExitStack
from types import SimpleNamespace

import psutil
import pytest

from haop.system.waiting import wait_until
from tests.backup.offsite_shell import FIRST, SECOND, SIZE, THIRD, Machine, segment, wal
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
    machine.run("wait")


@pytest.mark.parametrize(
    ("machine", "copied"),  # these two files go through `upload_each`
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

    kill_upload(machine, folder, f"id={SECOND} && copy_backup" if SECOND in backups else "copy_abandoned_wal")
    kill_upload(machine, folder, f"id={THIRD} && copy_backup")
    kill_upload(machine, folder, "copy_wal")

    for command in (("fetch", "original", segment(0), FIRST), ("fetch_rest", "original", segment(0))):
        machine.read(*command)
        assert [name for name in (copied, piped, f"wal/{segment(2)}.gz") if (fetched / name).exists()] == []

    machine.start().read("fetch", "original", segment(0), *backups)
    assert [name for name in (copied, piped) if (fetched / name).read_bytes() != content] == []
    machine.run("rclone lsf -R --files-only closed: >stored")
    stored = (machine.folder / "stored").read_text().split()
    assert [name for name in stored if ".part" in name] == []
    assert sorted(name for name in stored if name.startswith("wal/")) == [f"wal/{segment(n)}.gz" for n in (1, 2)]
    machine.assert_wal_is_stored()
