"""A repository of made-up backups, for the scripts that schedule and prune them."""

import os
import subprocess
import time
from datetime import UTC, datetime, timedelta

from haop.backup.repository import parse
from haop.model.lsn import Lsn
from tests import support
from tests.backup.support import with_repository

DAY, SIZE = 86400, 2**24


class Backups:
    """A repository that keeps 10 days, and gets two WAL segments with each backup.

    Its scheduled time was some hours ago, so that no result depends on the time of day.
    """

    def __init__(self, folder, hours_ago=6, keys=""):
        keys = f'times = ["{datetime.now(UTC) - timedelta(hours=hours_ago):%H:%M}"]\n{keys}'
        self.home, self.ids, self._script = folder / "backups", [], folder / "backup.sh"
        cluster = with_repository(
            support.make_project(folder / "shop"), self.home, f'keep = "10d"\nminimum = 1\n{keys}'
        )
        self._environment = {**cluster.services()["backup"].environment, "PATH": os.environ["PATH"]}
        functions = cluster.stack()["backup.sh"].partition("# --- The command.")[0]
        functions = functions.replace("\ntake() {", "\nreal_take() {")
        without_server = "confirmed=; require_writer() { :; }; take() { :; }"
        disk = 'df() { echo; echo disk 100 - "${FREE:-50}"; }'
        self._script.write_text(f'{functions}\n{disk}\n{without_server}\neval "$@"\n')
        (self.home / "wal").mkdir()
        (self.home / "offsite.begun").touch()

    def add(self, days_ago, parent="-"):
        at, start = int(time.time() - days_ago * DAY), (2 * len(self.ids) + 1) * SIZE
        self.ids.append(name := f"{datetime.fromtimestamp(at, UTC):%Y%m%dT%H%M%SZ}")
        (folder := self.home / "backups" / name).mkdir(parents=True)
        (folder / "base.tar.gz").write_text(name)
        folder.with_suffix(".info").write_text(f"{name} {parent} 1 {Lsn(start + 40)} {Lsn(start + 80)} 8 {at}\n")
        for position in (start, start + SIZE):
            (self.home / "wal" / f"{Lsn(position).segment(1, SIZE)}.gz").write_text(name)
        return name

    def run(self, command):
        return subprocess.check_output(("sh", self._script, command), env=self._environment, text=True).splitlines()

    def read(self):
        return parse(self.run("state alone"))
