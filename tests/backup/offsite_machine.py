"""The tasks of the offsite service, one round at a time, on a repository of made-up files."""

import gzip
import os
import shutil
import subprocess
import sys

import pytest

from haop.backup.repository import parse_lineages
from haop.backup.store.worker.reader import FOR_FETCH
from haop.errors import HaopError
from haop.system.clock import SYSTEM_CLOCK
from tests.backup.made_up import FIRST, Machine, running_store, segment, wal
from tests.checkout import ROOT

MINUTE = ("copy_backups", "copy_changes", "copy_configuration", "copy_backups")


class ServiceMachine(Machine):
    """A repository with one backup, whose service runs in this process."""

    def __init__(self, folder, endpoint, **variables):
        super().__init__(folder, endpoint, **variables)
        self.back_up(FIRST, 1)

    def back_up(self, name, number, parent="-", data="data"):
        self.put(f"wal/{segment(number)}", wal(100))
        self.put_backup(name, number, parent, data)

    def start(self, steps=("copy_changes", "copy_backups")):
        self.tasks = self.new_tasks(SYSTEM_CLOCK)
        self.rclone, self.timers = self.tasks.session.rclone, self.tasks.session.timers
        self.run("choose_line", *steps)
        return self

    def run(self, *steps):
        """Run tasks by their names. "copy_wal" is the first part of "copy_changes"."""
        for step in steps:
            if step == "copy_wal":
                self.tasks.wal.upload(0)
            else:
                getattr(self.tasks, step)(*([0] if step == "copy_changes" else []))

    def fails(self, step):
        with pytest.raises(HaopError) as raised:
            self.run(step)
        return raised.value.message

    def age(self, *timers):
        """Let the timers expire whose names begin with one of these."""
        for name in [name for name in self.timers.times if name.startswith(timers)]:
            self.timers.times[name] = 1000

    def read(self, *arguments, code=0, **variables):
        """Run a command in a process of its own, with an empty repository."""
        shutil.rmtree(fetched := self.folder / "fetched", ignore_errors=True)
        fetched.mkdir()
        environment = {**self.environment, "PATH": os.environ["PATH"], "HAOP_REPOSITORY": str(fetched), **variables}
        argv = (sys.executable, "-m", "haop.backup.store.worker", *arguments)
        done = subprocess.run(argv, env=environment, cwd=ROOT, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stderr
        return done.stderr if code else done.stdout

    def lines(self):
        return parse_lineages(self.read("list").splitlines())

    def assert_wal_is_stored(self, *before, line="original"):
        (self.folder / "state" / FOR_FETCH).unlink(missing_ok=True)  # or it would fetch what an earlier `list` saw
        self.read(*before, "fetch", line, segment(0))
        fetched = {path.stem: gzip.decompress(path.read_bytes()) for path in self.folder.glob("fetched/wal/*")}
        local = {path.name: path.read_bytes() for path in self.home.glob("wal/*")}
        assert [name for name in fetched | local if fetched.get(name) != local.get(name)] == []


@pytest.fixture
def store():
    with running_store() as made:
        yield made


@pytest.fixture
def machine(tmp_path, store):
    return lambda name="first", **variables: ServiceMachine(tmp_path / name, store.url, **variables)


def methods(store, first, *steps):
    store.requests.clear()
    first.run(*steps)
    return [method for method, _, _ in store.requests]
