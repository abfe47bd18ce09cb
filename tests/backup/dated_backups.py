"""A repository of made-up backups over many days."""

import os
import shutil
import subprocess
from datetime import UTC, date, datetime, timedelta

from haop.backup.files import retention
from haop.backup.repository import parse
from tests import support
from tests.backup.support import with_repository


class Calendar:
    """A repository with `keep = "7d"`, whose backups are named by their day."""

    def __init__(self, folder, keys):
        self.home, self._folder, self._segment, self._last = folder / "backups", folder, 0, "-"
        cluster = with_repository(support.make_project(folder / "shop"), self.home, f'keep = "7d"\nminimum = 1\n{keys}')
        self.environment = cluster.services()["backup"].environment
        self.cluster, self.script, script = cluster, folder / "backup.sh", cluster.stack()["backup.sh"]
        self.script.write_text(script.replace("    passwords)", "    keep_for_schedule) $action ;; passwords)"))
        (folder / "passfile").touch()
        (stub := folder / "bin" / "date").parent.mkdir()
        real = shutil.which("date")
        stub.write_text(f'#!/bin/sh\ncase $* in *@*) exec {real} "$@" ;; esac\nexec {real} -d "$TODAY 12:00" "$@"\n')
        stub.chmod(0o755)
        stub.with_name("sync").symlink_to(shutil.which("true"))  # it waits for the writes of all other tests
        (self.home / "system_identifier").write_text("7001\n")
        (self.home / "offsite.begun").touch()

    def add(self, *days, full=True, segments=2):
        """Add a backup for each day, with that many segments of WAL; the last day becomes today."""
        (self.home / "wal").mkdir(exist_ok=True)
        for day in days:
            name, first = backup_id(day), self._segment + 1
            self._segment += segments
            for number in range(first, self._segment + 1):
                (self.home / "wal" / f"00000001{number:016X}.gz").write_text(name)
            (self.home / "backups" / name).mkdir(parents=True)
            (self.home / "backups" / name / "base.tar.gz").write_text(name)
            ended = datetime.fromisoformat(name).astimezone(UTC).timestamp()
            info = f"{name} {'-' if full else self._last} 1 0/{first:X}000028 0/{first:X}000100 8 {ended:.0f}\n"
            (self.home / "backups" / f"{name}.info").write_text(info)
            self._last, self.today = name, str(day)

    def mark(self, day, suffix):
        (self.home / "backups" / f"{backup_id(day)}.{suffix}").touch()

    def variables(self, **others):
        own = {"PATH": f"{self._folder}/bin:{os.environ['PATH']}", "HAOP_SECRETS": self._folder, "TODAY": self.today}
        return {**self.environment, **own, **others}

    def run(self, *arguments, **variables):
        argv, environment = ("sh", self.script, *arguments), self.variables(**variables)
        return subprocess.run(argv, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout

    def prune(self, **variables):
        """Prune, and return the days of the remaining backups of all histories."""
        assert self.run("prune", "doomed", **variables) == self.run("prune", **variables)
        return sorted(str(date.fromisoformat(path.name[:8])) for path in self.home.rglob("*.info"))

    def retention(self):
        """Return for the day of each backup whether the file snapshots after it must stay."""
        found = retention.parse(self.run("retention").splitlines())
        return {str(datetime.fromtimestamp(each.ended, UTC).date()): each.has_later_wal for each in found}

    def state(self, *within):
        return parse(self.run(*within, "state", "alone").splitlines())


def backup_id(day):
    return f"{str(day).replace('-', '')}T030000Z"


def days_from(first, count):
    return [date.fromisoformat(first) + timedelta(days=number) for number in range(count)]
