"""`haop init` turns on backups and alerts without an editor."""

import os
import pty
import shutil
import socket
import subprocess
import sys
import time
import tomllib
from contextlib import suppress
from types import SimpleNamespace

import psutil
import pytest

from haop.backup.folder import check_new
from haop.core.cluster import Cluster
from haop.core.project import load, load_folder
from haop.errors import Refused
from tests.monitoring.receiver import Receiver

pytestmark = pytest.mark.quick
INIT = ("init", "shop", "--runtime", "compose")
ADDRESS = "http://127.0.0.1:9/it's-a-$ecret"
BEAT = "http://127.0.0.1:9/beat"


def test_backup_creates_the_folder_and_names_it_in_haop_toml(haop, folder):
    done = haop(*INIT, "--backup", "backups/shop")
    assert done.code == 0, done
    archive = load(folder / "shop").spec.sidecars["backup"]
    assert (archive.repository, (folder / "backups/shop").is_dir()) == (str(folder / "backups/shop"), True)
    assert archive.accept_same_disk == ("on the disk of the database" in done.out)


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("shop/backups", "shares a folder"),
        ("used", "has other files"),
        ("used/file", "is a file"),
        ("used/file/below", "used/file is a file"),
        ("a:b", "expected"),
        ("", "no folder"),
    ],
)
def test_an_unusable_backup_folder_is_refused_and_nothing_is_written(haop, folder, name, reason):
    (folder / "used").mkdir()
    (folder / "used" / "file").touch()
    done = haop(*INIT, "--backup", name)
    assert (done.code, reason in done.err, [path.name for path in folder.iterdir()]) == (2, True, ["used"]), done


def test_backup_folder_without_write_permission_must_exist(folder, monkeypatch):
    monkeypatch.setattr(os, "access", lambda *_, **__: False)  # root can write whatever the mode is
    with pytest.raises(Refused, match="cannot create a folder in") as refused:
        check_new(folder, "disk/shop", folder / "shop")
    assert "sudo mkdir -p" in refused.value.hint
    (folder / "disk/shop").mkdir(parents=True)
    assert check_new(folder, "disk/shop", folder / "shop") == folder / "disk/shop"


def test_a_terminal_asks_again_after_a_bad_answer_and_does_not_show_the_address(folder):
    answers = [
        (b"Folder for", "shop/in"),
        (b"Folder for", "n"),
        (b"Folder for", "kept"),
        (b"Address for", "x/y"),
        (b"Address for", ADDRESS),
        (b"URL to request", "not one"),
        (b"URL to request", BEAT),
    ]
    ours, theirs = pty.openpty()
    printed, seen = b"", 0
    argv = ("setsid", "--ctty", "--wait", sys.executable, "-m", "haop", *INIT)
    with subprocess.Popen(argv, cwd=folder, stdin=theirs, stdout=theirs, stderr=theirs) as init:
        os.close(theirs)
        with suppress(OSError):  # the terminal closes when haop exits
            while piece := os.read(ours, 4096):
                printed += piece
                if answers and answers[0][0] in printed[seen:] and printed.endswith(b": "):
                    seen = len(printed)
                    os.write(ours, f"{answers.pop(0)[1]}\n".encode())
        os.close(ours)
    assert (init.returncode, answers, b"ecret" in printed) == (3, [], False), printed.decode()
    assert b"has not accepted the test alert" in printed
    assert (b"--backup" in printed, b"http://HOST:PORT/PATH" in printed) == (False, True), printed.decode()
    project = load(folder / "shop")
    assert (project.spec.notify, project.secrets().values["NOTIFY_URLS"]) == (True, ADDRESS)
    assert project.secrets().values["HEARTBEAT_URL"] == BEAT
    assert project.spec.sidecars["backup"].repository == str(folder / "kept")


def test_each_project_gets_a_folder_of_its_own_without_the_option(haop, folder, monkeypatch):
    monkeypatch.setenv("XDG_DATA_HOME", str(folder / "data"))
    for place, name in (("shop", "shop"), ("other/shop", "shop-2")):
        done, expected = haop("init", place, "--runtime", "compose"), folder / "data/haop/backups" / name
        assert load(folder / place).spec.sidecars["backup"].repository == str(expected)
        assert (expected.is_dir(), f"backups: {expected}\n" in done.out) == (True, True)


def test_no_backup_is_written_down(haop, folder):
    assert haop(*INIT, "--no-backup", "--backup", "elsewhere").code == 2
    assert haop(*INIT, "--no-backup").code == 0
    assert tomllib.loads((folder / "shop/haop.toml").read_text())["backup"] == {"enabled": False}
    assert "backup" not in load(folder / "shop").spec.sidecars


def test_cluster_over_hosts_gets_two_repositories_that_docker_creates(haop, folder):
    hosts = [f"--host=h{number}=ssh://ops@h{number},10.0.0.{number}" for number in (1, 2, 3)]
    assert haop("init", "shop", "--engine", "patroni", "--nodes", "3", *hosts).code == 0
    archive = load_folder(folder / "shop").spec.sidecars["backup"]
    assert (archive.repository.startswith("/var/lib/haop-backups/shop-"), archive.second_host) == (True, "h2")
    assert not os.path.lexists(archive.repository)
    stack = Cluster.of(load_folder(folder / "shop")).stack()
    assert sum("create_host_path: true" in text for text in stack.values()) == 2


def test_full_disk_of_the_database_is_refused(haop, folder, monkeypatch):
    monkeypatch.setattr(
        shutil, "disk_usage", lambda _: SimpleNamespace(total=100 * 2**30, used=81 * 2**30, free=19 * 2**30)
    )
    done = haop("init", "shop", "--runtime", "local", "--backup", "backups")
    assert (done.code, "less than a fifth" in done.err, [*folder.iterdir()]) == (2, True, []), done


@pytest.mark.parametrize("exists", [False, True])
def test_addresses_come_from_the_environment_and_get_one_test(haop, folder, monkeypatch, exists):
    if exists:
        assert haop(*INIT).code == 0
    with Receiver().running() as receiver:
        monkeypatch.setenv("NOTIFY_URLS", receiver.url)
        monkeypatch.setenv("HEARTBEAT_URL", BEAT)
        assert (haop(*INIT).code, haop(*INIT).code, len(receiver.messages)) == (0, 0, 1)
        monkeypatch.setenv("NOTIFY_URLS", ADDRESS)
        assert "keeps its NOTIFY_URLS" in haop(*INIT).err
    project = load(folder / "shop")
    values = project.secrets().values
    assert (project.spec.notify, values["NOTIFY_URLS"], values["HEARTBEAT_URL"]) == (True, receiver.url, BEAT)


@pytest.mark.parametrize("variable", ["NOTIFY_URLS", "HEARTBEAT_URL"])
def test_unusable_address_in_the_environment_is_refused_and_not_shown(haop, folder, monkeypatch, variable):
    monkeypatch.setenv(variable, "a-secret")
    done = haop(*INIT)
    assert (done.code, variable in done.err, "a-secret" in done.err, [*folder.iterdir()]) == (2, True, False, [])


@pytest.mark.parametrize(("key", "code"), [(b"\x03", 130), (b"\x04", 1)], ids=["Ctrl-C", "Ctrl-D"])
def test_exit_code_of_an_interrupted_question(folder, key, code):
    ours, theirs = pty.openpty()
    printed = b""
    argv = ("setsid", "--ctty", "--wait", sys.executable, "-m", "haop", *INIT)
    with subprocess.Popen(argv, cwd=folder, stdin=theirs, stdout=theirs, stderr=theirs) as init:
        os.close(theirs)
        while not (b"Folder for" in printed and printed.endswith(b": ")):
            printed += os.read(ours, 4096)
        # Python's input() misses a signal that arrives between its prompt and its read; no person is that fast.
        while psutil.Process(init.pid).status() != psutil.STATUS_SLEEPING:
            time.sleep(0.01)
        os.write(ours, key)
    os.close(ours)
    assert (init.returncode, (folder / "shop" / "haop.toml").exists()) == (code, False)


def test_redis_takes_another_port_if_its_own_is_in_use(haop, folder):
    with socket.socket() as holder:
        with suppress(OSError):  # then another program has it
            holder.bind(("127.0.0.1", 6379))
            holder.listen()
        assert haop(*INIT).code == 0
    assert load(folder / "shop").spec.sidecars["redis"].port > 6379
