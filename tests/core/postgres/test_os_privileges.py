"""Other OS users, and the owner of a project directory, gain no privileges through haop.

test_planted_paths.py covers files in the nodes' directories. Local only: containers have their own isolation.
"""

import os
import pty
import pwd
import shutil
import signal
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from haop.addons.connect import dsn
from haop.clients.postgres.binaries import PROGRAMS, installation
from haop.core.cluster import Cluster
from haop.core.operations import status
from haop.core.project import load
from haop.core.runtimes.local import processes
from haop.django.config import databases
from haop.errors import HaopError, Refused
from haop.guard import systemd
from haop.system.waiting import wait_until
from tests import support
from tests.conftest import require
from tests.findings import assert_succeeded

_CLEARTEXT = b"R" + struct.pack("!ii", 8, 3)  # AuthenticationCleartextPassword
_SSL = struct.pack("!ii", 8, 80877103)


class Impostor:
    """Listens on the port of a stopped server, and asks every client for a cleartext password."""

    def __init__(self, port: int) -> None:
        self.asked = 0
        self.passwords: list[bytes] = []
        self._listener = socket.create_server(("127.0.0.1", port))

    def listen(self) -> None:
        with suppress(OSError):  # the listener was closed
            while True:
                threading.Thread(target=self._talk, args=self._listener.accept()[:1], daemon=True).start()

    def _talk(self, client: socket.socket) -> None:
        with client, suppress(OSError):
            while (said := client.recv(4096)) == _SSL:
                client.sendall(b"N")
            if said:
                self.asked += 1  # count first: the client disconnects immediately
                client.sendall(_CLEARTEXT)
                if said := client.recv(4096):
                    self.passwords.append(said)

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()


@pytest.mark.quick
def test_subprocess_has_no_controlling_terminal() -> None:
    """Otherwise a program of the servers' OS user could inject commands into root's shell."""
    program = "from haop.system.programs import run, watch; a = ('sh', '-c', 'true </dev/tty'); {}(a{})"
    for name, more in (("run", ""), ("watch", ", print")):
        child, terminal = pty.fork()
        if not child:
            os.execv(sys.executable, (sys.executable, "-c", program.format(name, more)))  # noqa: S606
        said = b""
        with suppress(OSError):  # the terminal closes when the child exits
            while piece := os.read(terminal, 4096):
                said += piece
        os.close(terminal)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 1
        assert b"/dev/tty: No such device or address" in said


@pytest.mark.quick
def test_ctrl_c_stops_subprocess_and_its_children(folder: Path) -> None:
    """The subprocess has no terminal to send it SIGINT, and may have started children."""
    script = f"trap 'echo cleaned > {folder}/told; exit' INT; sleep 300 & echo $! > {folder}/pid; wait"
    program = f"from haop.system.programs import run; run(('sh', '-c', {script!r}))"
    with subprocess.Popen((sys.executable, "-c", program), stderr=subprocess.DEVNULL) as haop:
        wait_until(lambda: (folder / "pid").exists() and (folder / "pid").read_text(), deadline=20, waiting_for="it")
        haop.send_signal(signal.SIGINT)
    assert (folder / "told").read_text() == "cleaned\n"
    begun = int((folder / "pid").read_text())
    running = [each.pid for each in psutil.process_iter(["status"]) if each.info["status"] != psutil.STATUS_ZOMBIE]
    assert begun not in running, "what it has begun ends, too"


@contextmanager
def impostor(port: int) -> Iterator[Impostor]:
    there = Impostor(port)
    threading.Thread(target=there.listen, daemon=True).start()
    try:
        yield there
    finally:
        there.close()


def test_impostor_on_node_port_gets_no_password(folder: Path) -> None:
    """Covers haop itself, the output of `haop dsn`, the Django kit and a peer's node script."""
    cluster = support.make_project(folder / "shop", postgres=require(18))
    assert not support.local(cluster).tls, "with TLS, verification would reject the impostor"
    port = cluster.project.spec.nodes[0].port
    with impostor(port) as there:
        status.observe(cluster)
        target = dsn.target(cluster, read=False, network=False, show_password=True)
        kit = databases(cluster.project.root)["default"]
        options = {name: value for name, value in kit["OPTIONS"].items() if name in {"require_auth", "sslmode"}}
        login = {"user": kit["USER"], "password": kit["PASSWORD"], "host": "127.0.0.1", "port": port}
        for url in (dsn.libpq(target), make_conninfo(**login, **options)):
            before = there.asked
            with pytest.raises(psycopg.OperationalError):
                psycopg.connect(url)
            assert there.asked > before, "it did ask"
        before = there.asked
        try:
            cluster.runtime.start(cluster.services()["db2"])
            wait_until(lambda: there.asked > before, deadline=30, waiting_for="the node script to ask its peer")
        finally:
            support.destroy(cluster)
        assert there.passwords == []


def test_configured_bindir_never_runs_as_root(folder: Path) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can run something as root")
    major = require(15)
    planted, ran = folder / "bin", folder / "ran"
    planted.mkdir()
    ran.touch()
    ran.chmod(0o666)
    for name in PROGRAMS:
        (planted / name).write_text(
            f'#!/bin/sh\necho "$(id -u) {name}" >>{ran}\nexec {installation(major).bindir}/{name} "$@"\n'
        )
        (planted / name).chmod(0o755)
    cluster = support.make_project(folder / "shop", postgres=major)
    config = cluster.project.root / "haop.toml"
    config.write_text(config.read_text().replace("\n# bindir = ", f'\nbindir = "{planted}"\n# bindir = '))
    try:
        for command in ("up", "doctor", "psql -c SELECT", "status", "down"):
            argv = (sys.executable, "-m", "haop", "-C", str(cluster.project.root), *command.split())
            done = subprocess.run(argv, capture_output=True, text=True, check=False, cwd="/")
            assert_succeeded(command, done)
        calls = ran.read_text().splitlines()
        assert len(calls) > 5, "they did run"
        assert [line for line in calls if line.startswith("0 ")] == []
    finally:
        support.destroy(cluster)


def test_logs_can_be_read_while_first_up_creates_directories(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A concurrent `haop logs --follow` reads as the servers' OS user, who owns the directories only after chown."""
    cluster = support.make_project(folder / "shop")
    reads = []
    real_chown = os.chown

    def chown(path: Path, *to: int, **options: bool) -> None:
        reads.append([*cluster.runtime.logs(["db1"], newest_first=True)])
        real_chown(path, *to, **options)

    monkeypatch.setattr(os, "chown", chown)
    try:
        cluster.runtime.start(cluster.services()["db1"])
    finally:
        support.destroy(cluster)
    assert bool(reads) == (os.geteuid() == 0)
    assert not any(reads), "nothing has run yet"


def test_fence_kills_no_process_of_another_user(folder: Path) -> None:
    """The servers' OS user has replaced the data directory with a symlink to that of another user's server."""
    if os.geteuid() != 0:
        pytest.skip("only root could end it")
    cluster = support.make_project(folder / "shop")
    others = folder / "others"
    others.mkdir()
    server = folder / processes.SERVER  # the process name decides whether it counts as a server
    shutil.copy("/bin/sleep", server)
    data = cluster.project.dot_haop / "local" / "db1" / "data"
    data.parent.mkdir(parents=True)
    for path in (data.parent.parent, data.parent):
        shutil.chown(path, support.local(cluster).run_as.uid, support.local(cluster).run_as.gid)
    data.symlink_to(others)
    with subprocess.Popen((str(server), "60"), cwd=others) as process:
        try:
            with suppress(HaopError):
                support.streaming(cluster).data.fence("db1")
            assert process.poll() is None
        finally:
            process.kill()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
@pytest.mark.parametrize("uid", [pwd.getpwnam("nobody").pw_uid, 3_000_000], ids=["named", "of a user's container"])
def test_project_files_writable_by_others_are_refused(folder: Path, uid: int) -> None:
    """haop also searches parent directories for haop.toml, and root would kill the PIDs that are recorded there."""
    cluster = support.make_project(folder / "shop")
    root, open_to_all = cluster.project.root, folder / "open"
    record = cluster.project.dot_haop / "processes" / "db1.json"
    (open_to_all / "work").mkdir(parents=True)
    open_to_all.chmod(0o1777)
    with subprocess.Popen(("sleep", "60")) as victim:
        record.parent.mkdir(exist_ok=True)
        processes.remember(record, victim.pid)
        (root / ".haop").rename(open_to_all / ".haop")
        (root / ".env").rename(open_to_all / ".env")
        (open_to_all / "haop.toml").symlink_to(root / "haop.toml")
        for path in open_to_all.iterdir():
            if path.name != "work":
                os.chown(path, uid, -1, follow_symlinks=False)
        for _ in range(2):
            with pytest.raises(Refused, match=r"belongs to (nobody|3000000)|other users can write"):
                load(open_to_all / "work")
            for path in open_to_all.iterdir():  # the second round uses files owned by root
                os.chown(path, 0, -1, follow_symlinks=False)
        open_to_all.chmod(0o755)
        Cluster.of(load(open_to_all)).runtime.kill("db1")
        assert victim.poll() is None, "it is no process of the servers' user"
        victim.kill()


@pytest.mark.ci
def test_root_drops_privileges_to_project_owner(folder: Path, other_user: dict[str, Any]) -> None:
    """The owner may have planted files to make root run, overwrite or disclose something."""
    cluster = support.make_project(folder / "shop")
    root = cluster.project.root
    for path in (root, *root.rglob("*")):
        os.chown(path, other_user["user"], other_user["group"], follow_symlinks=False)
    argv = (sys.executable, "-m", "haop", "-C", str(root), "render")
    done = subprocess.run(argv, capture_output=True, text=True, check=False, cwd="/")
    assert "belongs to nobody: running as nobody, not as root" in done.stderr
    assert done.returncode == 0, done.stderr
    owners = {path.lstat().st_uid for path in (root, *root.rglob("*"))}
    assert owners == {other_user["user"]}
    assert "User=nobody\n" in systemd.text(cluster.project), "its guard is nobody's, too"
    (root / ".env").unlink()
    (root / ".env").touch()  # owned by root
    refused = subprocess.run(argv, capture_output=True, text=True, check=False, cwd="/")
    assert refused.returncode == 2
    assert ".env in it belongs to another user" in refused.stderr
    os.chown(root, 3_000_000, 3_000_000)
    refused = subprocess.run(argv, capture_output=True, text=True, check=False, cwd="/")
    assert refused.returncode == 2
    assert "user ID 3000000 can change" in refused.stderr


def test_huge_log_file_number_does_not_block_logs(folder: Path) -> None:
    cluster = support.make_project(folder / "shop")
    logs = cluster.project.dot_haop / "local" / "db1"
    logs.mkdir(parents=True)
    (logs / "log").write_text("2026-11-24 08:00:00.123 UTC [7] LOG:  ready\n")
    (logs / f"log.{10**15}").touch()
    for path in (logs.parent, logs, *logs.iterdir()):
        shutil.chown(path, support.local(cluster).run_as.uid, support.local(cluster).run_as.gid)
    assert [line.message for line in cluster.runtime.logs(["db1"], follow=False, since=None)] == ["ready"]
