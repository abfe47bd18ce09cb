"""A repository of made-up files, and what the offsite service needs beside it."""

import os
import shutil
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.rclone import Rclone
from haop.backup.store.worker.session import Session
from haop.backup.store.worker.settings import Settings
from haop.backup.store.worker.tasks import Tasks
from haop.backup.store.worker.timers import Timers
from haop.system.clock import Clock
from tests.backup.store import BUCKET, KEY, KEY_ID, Store
from tests.conftest import REQUIRED

SIZE = 2**20
HEADER = struct.pack("=H30xI", 0xD116, SIZE)  # of a segment's first page
FIRST, SECOND, THIRD = "20260101T000000Z", "20260102T000000Z", "20260103T000000Z"


def segment(number, timeline=1):
    return f"{timeline:08X}{number:016X}"


def wal(length):
    return HEADER + os.urandom(length).replace(b"\0", b"x")


class Machine:
    """A repository without backups, and the variables and secrets of its offsite service."""

    def __init__(self, folder: Path, endpoint: str, **variables):
        self.folder, self.home = folder, folder / "repository"
        self.environment = {
            "PATH": os.environ["PATH"],
            "HAOP_REPOSITORY": str(self.home),
            "HAOP_SECRETS": str(folder / "secrets"),
            "HAOP_STATE": str(folder / "state"),
            "HAOP_STORE": f"{BUCKET}/shop",
            "HAOP_ENDPOINT": endpoint,
            "HAOP_REGION": "",
            "HAOP_LIMIT": "0",
            "HAOP_KEEP": "1",
            **variables,
        }
        # For an empty password rclone encrypts with a fixed key. Deriving a key would take half the time of each call.
        for name, text in (("key_id", KEY_ID), ("key", KEY), ("password", "\n")):
            self.put(f"../secrets/{name}", text)
        self.put("system_identifier", "7\n")
        self.put("segment_size", f"{SIZE}\n")

    def put(self, name, content):
        """Write a text, or bytes with zeros up to the size of a segment."""
        self.write(name, content.encode() if isinstance(content, str) else content.ljust(SIZE, b"\0"))

    def write(self, name, content):
        (path := (self.home / name).resolve()).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)

    def put_backup(self, name, number, parent="-", data="data", *, timeline=1, ended=1767225600.5):
        """Write a backup that begins and ends in the segment with this number."""
        for file, content in (files := {"base.tar.gz": data, "backup_manifest": "data"}).items():
            self.put(f"backups/{name}/{file}", content)
        sums = subprocess.check_output(("cksum", *files), cwd=self.home / "backups" / name, text=True)
        self.put(f"backups/{name}/checksums", sums)
        self.put(f"backups/{name}.info", f"{name} {parent} {timeline} 0/{number:X}00028 0/{number:X}00060 1 {ended}\n")

    def connect(self) -> Rclone:
        settings = Settings.from_variables(self.environment)
        rclone = Rclone.connect(settings.store, key_file=settings.secrets / "key", work=self.folder)
        # A service inherits no such variable, with which rclone 1.60 does not start.
        return replace(rclone, variables={**rclone.variables, "AWS_CA_BUNDLE": ""})

    def new_tasks(self, clock: Clock) -> Tasks:
        """The tasks of a service that has just started."""
        settings = Settings.from_variables(self.environment)
        shutil.rmtree(settings.state, ignore_errors=True)
        settings.state.mkdir()
        folder, timers = Folder(self.home), Timers(clock)
        return Tasks(
            Session(settings=settings, rclone=self.connect(), folder=folder, work=settings.state, timers=timers)
        )


@contextmanager
def running_store() -> Iterator[Store]:
    if not shutil.which("rclone"):
        (pytest.fail if "rclone" in REQUIRED else pytest.skip)("rclone is not on this machine")
    with Store("127.0.0.1").running() as made:
        yield made
