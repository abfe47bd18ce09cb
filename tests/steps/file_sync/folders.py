"""Two folders as the machines of a copy of files, with the source's real rsync daemon."""

import json
import os
import shutil
import socket
import stat
import subprocess
import sys
import time
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import mkdtemp

import pytest

from haop.application.synced_mounts import SyncedMount, SyncedMounts
from haop.steps.file_sync import container_mounts, rsync, sender, sync_status
from haop.steps.file_sync.protocol import InheritedFiles, RsyncModule, SourceDaemon, SyncTask
from haop.steps.file_sync.receiver import Receiver
from haop.steps.file_sync.store import Store
from haop.system.waiting import wait_until
from tests import support

MARKS = [
    pytest.mark.quick,
    pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("rsync"), reason="needs root and rsync"),
]
THEIR_LINES = "# >>> haop adopt\n---\nx: first\n# <<< haop adopt\n"
OWN_LINES = THEIR_LINES.replace("first", "second")
DAY = 86400


class Folders:
    """Each machine has the places `.` and `./data/uploads`, and its database in `postgres`."""

    def __init__(self, folder):
        self.folder, self.source, self.follower = folder, folder / "source", folder / "follower"
        self.store = Store(folder / "store")
        for each in (self.source, self.follower, self.store.folder):
            each.mkdir()

    def copy(self, *, exclude=(), hidden=(), inherited=None, is_last=False, later=0):
        theirs = mounted(self.source, hidden)
        modules = {".": None, "./data/uploads": None}
        modules |= {each.name: RsyncModule(index=index, hidden=each.hidden) for index, each in enumerate(theirs)}
        task = SyncTask(
            host="",
            port=0,
            term=0,
            user=2001,
            group=2002,
            places=mounted(self.follower, exclude),
            served_term=inherited.term if inherited else None,
            served_since=inherited.until if inherited else 0,
            lines_file=f"{self.follower}/compose.yaml",
            lines=OWN_LINES,
        )
        with self.daemon(theirs) as url:
            served = SourceDaemon(at=time.time() + later, user=1001, group=1002, modules=modules, inherited=inherited)
            Receiver(task, self.folder, self.store).sync(url, served, time.time(), is_last=is_last)
        return sync_status.read(self.folder)

    def complete(self, **options):
        state = self.copy(**options)
        assert state.problem is None
        return state

    def exchange_roles(self, **options):
        """After a last round. Returns what the new source says of it."""
        self.complete(**options)
        time.sleep(0.02)  # the kernel's times of files are coarse
        self.source, self.follower = self.follower, self.source
        return InheritedFiles.of(self.folder)

    @contextmanager
    def daemon(self, places):
        port, modules = support.free_ports(1), json.dumps([(each.path, each.hidden) for each in places])
        argv = (sys.executable, "-IS", sender.__file__, mkdtemp(dir=self.folder), str(port), modules)
        with subprocess.Popen(argv, stdin=subprocess.DEVNULL) as daemon:
            try:
                wait_until(lambda: _listens(port), deadline=30, waiting_for="rsync")
                yield f"rsync://127.0.0.1:{port}"
            finally:
                daemon.kill()

    def kept(self, kind="kept"):
        rounds = sorted(self.store.folder.glob(f"{kind}/*"))
        return sorted(pair for each in rounds for pair in contents(each / self.follower.relative_to("/")).items())


def mounted(folder, exclude):
    own = SyncedMount(name=".", location=str(folder), maps_operator=True)
    uploads = SyncedMount(name="./data/uploads", location=f"{folder}/data/uploads")
    chosen = SyncedMounts(places=(uploads, own), user=0, group=0, private=())
    return tuple(
        replace(each, path=each.location) for each in container_mounts.layout(chosen, exclude, [f"{folder}/postgres"])
    )


def _listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def write(folder, files, age=0):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
        os.utime(folder / name, (time.time() - age,) * 2)


def contents(folder):
    found = {}
    for parent, folders, files in os.walk(folder):
        for path in (Path(parent, name) for name in folders + files):
            if path.is_symlink():
                found[str(path.relative_to(folder))] = f"-> {path.readlink()}"
            elif not path.is_dir():
                found[str(path.relative_to(folder))] = path.read_text() if path.is_file() else "special"
    return found


def rights(path):
    found = path.lstat()
    return found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)


def before_fetch_of(monkeypatch, name, action):
    fetch = rsync.Client.fetch

    def delayed(client, paths, *rest):
        if name in paths:
            action()
        fetch(client, paths, *rest)

    monkeypatch.setattr(rsync.Client, "fetch", delayed)
