"""`backup.sh switch` and the pruning of former histories, on a repository of made-up files."""

import itertools
import os
import shutil
import subprocess
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from haop.backup import folder as repository_folder
from haop.backup import previous_version
from haop.backup.repository import Lineage, Repository, active_lineages, parse
from haop.errors import Refused
from tests import support
from tests.backup.support import with_repository

pytestmark = pytest.mark.quick
OLD, NEW, BACKUP = "7001", "7002", "20260101T000000Z"


class Script:
    """`backup.sh` of PostgreSQL 18, on the repository of a cluster of PostgreSQL 15."""

    def __init__(self, folder: Path) -> None:
        self.home, self._folder = folder / "backups", folder
        self.cluster = with_repository(support.make_project(folder / "shop", postgres=18), self.home)
        (folder / "backup.sh").write_text(self.cluster.stack()["backup.sh"])
        (folder / "passfile").touch()
        # Kills the script instead of its Nth rename.
        (stub := folder / "bin" / "mv").parent.mkdir()
        count = f'echo >>"{folder}/count"; if [ "$(wc -l <"{folder}/count")" = "$KILL_AT" ]; then kill -KILL 0; fi'
        stub.write_text(f'#!/bin/sh\n{count}\nexec {shutil.which("mv")} "$@"\n')
        stub.chmod(0o755)
        stub.with_name("sync").symlink_to(shutil.which("true"))  # it waits for the writes of all other tests
        self.add_backup()
        (self.home / "system_identifier").write_text(f"{OLD}\n")
        (self.home / "version").write_text("15\n")

    def add_backup(self, name: str = BACKUP) -> None:
        for part in ("wal", f"backups/{name}"):
            (self.home / part).mkdir(parents=True)
        (self.home / "wal" / "000000010000000000000001.gz").write_text(name)
        (self.home / "backups" / name / "base.tar.gz").write_text(name)
        (self.home / "backups" / f"{name}.info").write_text(f"{name} - 1 0/1000028 0/1000100 8 1767225601\n")

    def run(self, *arguments: str, keep: str = "3600", kill_at: int = 0) -> subprocess.CompletedProcess[str]:
        (self._folder / "count").write_text("")
        environment = {
            **self.cluster.services()["backup"].environment,
            "PATH": f"{self._folder}/bin:{os.environ['PATH']}",
            "HAOP_SECRETS": str(self._folder),
            "HAOP_KEEP": keep,
            "KILL_AT": str(kill_at),
        }
        argv = ("sh", str(self._folder / "backup.sh"), *arguments)
        done = subprocess.run(
            argv, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True, check=False
        )
        assert done.returncode in ({0, -9} if kill_at else {0})
        return done

    def state(self, *within: str) -> Repository:
        return parse(self.run(*within, "state", "alone").stdout.splitlines())

    def owner(self) -> str:
        return (self.home / "system_identifier").read_text().strip()


@pytest.fixture
def script(folder: Path) -> Script:
    return Script(folder)


def ids(found: Repository) -> list[str]:
    return [each.id for each in found.backups]


@pytest.mark.parametrize("then", [OLD, NEW])
def test_a_killed_switch_is_completed_or_reversed(script, then):
    """The switch back sets one history aside, and brings another one back."""
    script.run("switch", NEW)
    script.add_backup("20260202T000000Z")
    upgraded = script.home.rename(script.home.with_name("upgraded"))
    for step in itertools.count(1):
        shutil.rmtree(script.home, ignore_errors=True)
        shutil.copytree(upgraded, script.home)
        if script.run("switch", OLD, kill_at=step).returncode == 0:
            break
        with pytest.raises(Refused, match="an upgrade was interrupted"):
            repository_folder.check(script.cluster)
        script.run("switch", then)
        assert script.owner() == then
        assert not (script.home / "switching").exists()
        assert not (script.home / "former" / then).exists()
        for owner, name in ((OLD, BACKUP), (NEW, "20260202T000000Z")):
            place = script.home if owner == then else script.home / "former" / owner
            assert (place / "system_identifier").read_text() == f"{owner}\n"
            assert (place / "wal" / "000000010000000000000001.gz").read_text() == name
            assert [path.stem for path in place.glob("backups/*.info")] == [name]
    assert step > 5


def test_the_version_of_an_older_haops_repository_is_read_from_its_readme(script):
    (script.home / "version").unlink()
    (script.home / "README.txt").write_text('Backups of "shop". To restore them you need only PostgreSQL 16, tar.\n')
    script.run("switch", NEW)
    present, aside = script.state(), script.state("in", f"former/{OLD}")
    assert (present.postgres, present.ended, present.former, ids(present)) == (18, None, (OLD,), [])
    assert (aside.postgres, ids(aside)) == (16, [BACKUP])
    assert aside.ended


def test_a_former_history_is_pruned_only_when_nothing_needs_it(script):
    script.run("switch", NEW)
    aside = script.home / "former" / OLD
    (aside / "offsite.line").write_text("original 0 a b\n")
    (aside / "ended").write_text(f"{time.time() - 7200}\n")
    for part in ("wal", "backups"):
        (script.home / part).mkdir()
    assert script.run("prune").stdout == ""  # the present history has no backup
    for part in ("wal", "backups"):
        (script.home / part).rmdir()
    script.add_backup("20260202T000000Z")
    assert script.run("prune", keep="").stdout == ""
    assert script.run("prune", keep="9000").stdout == ""
    script.run("keep", BACKUP)
    assert script.run("prune").stdout == ""
    script.run("unkeep", BACKUP)
    assert script.run("prune", "doomed").stdout == f"former/{OLD}\n"
    assert ids(script.state("in", f"former/{OLD}")) == [BACKUP]
    assert script.run("prune").stdout == f"former/{OLD}\n"
    assert [*aside.parent.iterdir()] == []
    assert (script.home / "offsite.expired").read_text() == "original\n"
    assert ids(script.state()) == ["20260202T000000Z"]


def test_a_killed_acceptance_is_completed_with_both_histories(folder):
    name, later = f"{NEW}-1767312000", "20260102T000000Z"
    for kill_at in range(1, 100):
        (folder / str(kill_at)).mkdir()
        script = Script(folder / str(kill_at))
        script.run("use_provisional", name)
        (provisional := script.home / "former" / name / "backups" / later).mkdir()
        provisional.with_suffix(".info").write_text(f"{later} - 1 0/1000028 0/1000100 8 1767312001\n")
        (provisional / "base.tar.gz").write_text(later)
        if not script.run("switch", NEW, "anew", kill_at=kill_at).returncode:
            break
        script.run("switch", NEW, "anew")
        (earlier,) = (present := script.state()).former
        assert (script.owner(), ids(present), present.provisional) == (NEW, [later], False)
        assert ids(script.state("in", f"former/{earlier}")) == [BACKUP]
    assert 5 < kill_at < 99


def test_a_provisional_history_ends_only_when_the_earlier_data_are_back(script):
    names = (f"{NEW}-1", "7003-2")
    for name in names:
        script.run("use_provisional", name)
    script.run("server")
    assert [script.state("in", f"former/{name}").ended for name in names] == [None, None]
    script.run("server", "127.0.0.1", "5432", "1", "3s")
    assert all(script.state("in", f"former/{name}").ended for name in names)
    assert (script.owner(), ids(script.state())) == (OLD, [BACKUP])


def line(name, born, last_write, ended=None):
    start = datetime(2026, 1, 1, tzinfo=UTC)
    born, last_write, ended = (hour and start + timedelta(hours=hour) for hour in (born, last_write, ended))
    return Lineage(
        name=name,
        repository=Repository(ended=ended, provisional=name == "provisional"),
        restored_at=born,
        last_write=last_write,
    )


@pytest.mark.parametrize(
    ("found", "active"),
    [
        ([line("15", None, 6, ended=5), line("18", 5, 9)], "18"),
        ([line("15", None, 9), line("18", 5, 8, ended=7)], "15"),  # after --back
        ([line("15", None, 2), line("15 restored", 3, 6, ended=5)], "15 restored"),  # 18 has uploaded nothing
        ([line("15", None, 2), line("provisional", 3, 9)], "15"),
        ([line("15", None, 2, ended=5), line("provisional", 3, 4)], "15"),  # the acceptance has not reached the store
        ([line("provisional", 3, 9)], "provisional"),
    ],
)
def test_a_former_history_is_not_production(found, active):
    assert [each.name for each in active_lineages(found)] == [active]


def test_only_a_known_other_version_is_refused():
    previous_version.require_version(Lineage(name="original", repository=Repository()), 18)
    with pytest.raises(Refused, match="backups of PostgreSQL 15") as refusal:
        previous_version.require_version(Lineage(name="original", repository=Repository(postgres=15)), 18)
    assert "set postgres = 15 in haop.toml" in refusal.value.hint
