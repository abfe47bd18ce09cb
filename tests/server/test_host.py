"""The server itself: that it is what the journey takes it for, and that it leaves this machine alone."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.server import disks, kernel
from tests.server.host import BACKUPS, ROOT_DISK, server_from
from tests.tiers import leftovers

# By their numbers in linux/capability.h.
DROPPED = {"module": 16, "rawio": 17, "boot": 22, "time": 25, "audit": 30, "mac": 33, "syslog": 34, "audit_read": 37}


@pytest.fixture(scope="module")
def server():
    with server_from(disks.debian()) as made:
        made.start()
        yield made


def test_ordinary_user_has_docker_26_under_systemd(server):
    line = "id -u; docker info --format '{{.CgroupDriver}} {{.CgroupVersion}} {{.ServerVersion}}'"
    assert subprocess.check_output((*server.login, line), text=True).startswith("1000\nsystemd 2 26.")


def test_has_no_route_out(server):
    devices = {line.split()[0] for line in server.run("ip", "-brief", "link", "show", "up").splitlines()}
    assert devices == {"lo", "docker0"}
    assert "default" not in server.run("ip", "route", "show", "table", "all")


def test_kernel_settings_are_read_only(server):
    own = ("(", "-path", "/proc/sys/net", "-o", "-path", "/sys/fs/cgroup", ")", "-prune")
    assert (
        server.run("find", "/proc/sys", "/sys", "-maxdepth", "3", *own, "-o", "-type", "f", "-writable", "-print") == ""
    )


@pytest.mark.parametrize("process", ["1", "self"])
def test_lacks_capabilities_over_the_kernel(server, process):
    bounding_set = int(server.run("grep", "CapBnd", f"/proc/{process}/status").split()[1], 16)
    assert [name for name, bit in DROPPED.items() if bounding_set >> bit & 1] == []


@pytest.mark.parametrize("mount", [BACKUPS, "/run"])
def test_only_the_named_disk_is_shut_down(server, mount):
    with pytest.raises(kernel.ForeignDisk):
        kernel.discard_unflushed(server.path(mount), server.folder / ROOT_DISK)
    server.run("touch", f"{mount}/writable")


def test_power_cut_loses_exactly_what_was_not_flushed(server):
    files = ("/root/file", f"{BACKUPS}/file")
    for file in files:
        server.run("sh", "-c", 'echo flushed > "$0" && sync "$0" && echo unflushed >> "$0"', file)
    server.power_off()
    server.start()
    assert [server.path(file).read_text() for file in files] == ["flushed\n", "flushed\n"]


def test_server_of_an_interrupted_run_is_removed():
    interrupted = """
import os
from tests.server import disks, host
with host.server_from(disks.debian()) as server:
    server.start()
    print(server.folder, flush=True)
    os._exit(0)
"""
    output = subprocess.check_output((sys.executable, "-c", interrupted), cwd=Path(__file__).parents[2], text=True)
    folder = Path(output.strip())
    assert len(kernel.loop_devices(folder)) == 2
    assert leftovers.is_abandoned(folder)
    leftovers.remove(folder)
    assert (kernel.loop_devices(folder), kernel.cgroup_of(folder).exists(), folder.exists()) == ([], False, False)
