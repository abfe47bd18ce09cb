"""The home of a cluster: when a machine can have one, and how the records get there and back."""

import os
import platform
import subprocess
import sys

import pytest

from haop.core.project import applied, locks, placement
from haop.core.runtimes.compose import machine
from haop.core.state import directory
from haop.core.state.records.configuration import PLACEMENT, Placement

USUAL = {"KernelVersion": platform.release(), "DockerRootDir": "/var/lib/docker", "Components": [{"Name": "Engine"}]}


@pytest.mark.parametrize(
    ("facts", "reason"),
    [
        ({"SecurityOptions": ["name=seccomp,profile=default"]}, None),
        ({"OperatingSystem": "Ubuntu 24.04.1 LTS"}, None),
        ({"OperatingSystem": "Docker Desktop"}, "Docker runs in a virtual machine"),
        ({"OperatingSystem": "Docker Desktop (containerized)"}, "Docker runs in a virtual machine"),
        ({"OperatingSystem": "Rancher Desktop WSL Distribution"}, "Docker runs in a virtual machine"),
        ({"KernelVersion": "6.10.14-linuxkit"}, "Docker runs in a virtual machine"),
        ({"SecurityOptions": ["name=seccomp,profile=builtin", "name=rootless"]}, "Docker runs in a user namespace"),
        (
            {"DockerRootDir": "/var/snap/docker/common/var-lib-docker"},
            "Docker is a snap, which cannot write to /var/lib",
        ),
        ({"Components": [{"Name": "Podman Engine"}]}, "the engine is Podman"),
    ],
)
def test_engines_that_cannot_share_locks_have_no_home(facts, reason):
    assert machine.obstacle(USUAL | facts) == reason


def test_records_move_to_the_home_and_back_without_a_loss(tmp_path, monkeypatch):
    monkeypatch.setattr(directory, "ROOT", tmp_path / "homes")
    state, home = tmp_path / ".haop", tmp_path / "homes" / "0123"
    files = {"guard/last": "db2", "guard/lock": "", "salvage/a/wal": "x", "open.json": "{}", "events.jsonl": "1\n2\n"}
    for name, text in {**files, "tls/ca.key": "key"}.items():
        (state / name).parent.mkdir(parents=True, exist_ok=True)
        (state / name).write_text(text)
    (home / "applied").mkdir(parents=True)
    (home / "events.jsonl").write_text("1\n")  # apply.sh has copied it before the second event
    del files["guard/lock"]

    for _ in range(2):
        directory.gather(state, home)
        assert {name: each.decode() for name, each in applied.read_folder(home).items()} == {**files, "gathered": ""}
    assert ((state / "guard" / "last").read_text(), directory.linked_from(state)) == ("db2", home)

    directory.delete(home, state)
    assert {name: each.decode() for name, each in applied.read_folder(state).items()} == {**files, "tls/ca.key": "key"}
    assert (home.exists(), [path for path in state.iterdir() if path.is_symlink()]) == (False, [])


def test_a_cluster_that_an_earlier_release_has_started_has_no_home_until_haop_up(tmp_path):
    assert placement.read(tmp_path) == Placement()
    (tmp_path / "secrets").mkdir()
    (tmp_path / "secrets" / "superuser_password").touch()
    assert "haop up" in placement.read(tmp_path).no_home
    PLACEMENT.write(tmp_path, Placement())
    assert placement.read(tmp_path) == Placement()


def test_a_part_of_the_applied_copy_changes_with_one_link(tmp_path):
    part = tmp_path / "applied" / "stack"
    applied.publish(part, {"a": b"1", "b/c": b"1"})
    first = (part / ".current").resolve()
    applied.publish(part, {"a": b"2"})
    assert (applied.read_folder(part / ".current"), first.exists()) == ({"a": b"2"}, False)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has locks that can be queried")
def test_the_holder_of_a_lock_is_found_although_its_process_id_means_nothing_here(tmp_path):
    script = """if True:
        import os, sys
        from pathlib import Path
        from haop.core.project import locks
        os.getpid = lambda: 2**22 + 1  # as from another PID namespace
        with locks.locked(Path(sys.argv[1]), Path(sys.argv[1], "lock"), {"command": "up"}):
            print(flush=True)
            sys.stdin.read()
    """
    argv, pipe = (sys.executable, "-c", script, os.fspath(tmp_path)), subprocess.PIPE
    with subprocess.Popen(argv, stdin=pipe, stdout=pipe) as child:
        child.stdout.readline()
        assert locks.holder(tmp_path / "lock")["command"] == "up"
        child.kill()
    assert (locks.read_record(tmp_path / "lock")["command"], locks.holder(tmp_path / "lock")) == ("up", None)
