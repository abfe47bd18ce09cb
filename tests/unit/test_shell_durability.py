"""A shell step that cannot write or flush its data fails. The programs are faked: a disk does not fail on demand."""

import os
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from haop.clients.postgres import replication
from haop.steps.adoption import container
from tests.shell import attempt

# What `sync` does with -f. All of them log their arguments.
FAILING_DISK = '[ "$#" -eq 0 ] || [ "$2" = /dev/null ] || { echo "sync: Input/output error" >&2; exit 1; }'
WITHOUT_OPTION = '[ "$#" -eq 0 ] || { echo "sync: invalid option -- f" >&2; exit 1; }'
IGNORING_ARGUMENTS = "true"  # macOS, and a small BusyBox


def faking(folder: Path, **programs: str) -> str:
    """A PATH that begins with these programs."""
    (folder / "bin").mkdir()
    for name, script in programs.items():
        (folder / "bin" / name).write_text(f'#!/bin/sh\necho "{name}" "$@" >>{folder}/calls\n{script}\n')
        (folder / "bin" / name).chmod(0o755)
    return f"{folder}/bin:{os.environ['PATH']}"


@pytest.mark.parametrize("commands", ["flush /tmp; echo went on", "step() { flush /tmp; echo went on; }; step || true"])
def test_io_error_of_a_flush_ends_the_script(tmp_path: Path, commands: str) -> None:
    done = attempt(["common/lib.sh"], commands, PATH=faking(tmp_path, sync=FAILING_DISK))
    assert (done.returncode, done.stdout) == (74, "")
    assert "cannot flush /tmp to disk: sync: Input/output error" in done.stderr


@pytest.mark.parametrize(("sync", "last"), [(WITHOUT_OPTION, "sync"), (IGNORING_ARGUMENTS, "sync -f /tmp")])
def test_flush_works_with_any_sync(tmp_path: Path, sync: str, last: str) -> None:
    done = attempt(["common/lib.sh"], "flush /tmp", PATH=faking(tmp_path, sync=sync))
    assert (done.returncode, done.stderr) == (0, "")
    assert (tmp_path / "calls").read_text().splitlines()[-1] == last


@pytest.mark.parametrize(
    ("script", "data"), [(container._MOVE, "old"), (container._MOVE_BACK, "haop")], ids=["move", "move back"]
)
def test_adoption_fails_if_the_moved_data_cannot_be_flushed(tmp_path: Path, script: str, data: str) -> None:
    for name in ("old", data):
        (tmp_path / name).mkdir(exist_ok=True)
    (tmp_path / data / "PG_VERSION").write_text("17\n")
    (tmp_path / data / "postgresql.auto.conf").touch()
    path = faking(tmp_path, sync=FAILING_DISK, pg_controldata="echo 'Database cluster state: shut down'")
    variables = {"PATH": path, "BEFORE": "old", "AFTER": "haop", "NOTE": "note", "CLUSTER": "shop", "SLOTS": ""}
    variables |= {"ADOPTED_BEFORE": "old", "ADOPTED_AFTER": "haop"}
    argv = ("sh", "-c", script.replace("cd /volume", f"cd {tmp_path}"))
    done = subprocess.run(argv, env=variables, capture_output=True, text=True, check=False)
    assert done.returncode == 74
    assert "Input/output error" in done.stderr


def test_upgrade_fails_if_the_settings_cannot_be_kept(tmp_path: Path) -> None:
    (tmp_path / "work").mkdir()
    (tmp_path / "work" / "postgresql.auto.conf").symlink_to("/dev/full")
    (tmp_path / "postgresql.auto.conf").write_text("work_mem = '8MB'\n")
    assert attempt(["upgrade/clone.sh"], "keep_settings", PGDATA=tmp_path, work=tmp_path / "work").returncode


def test_upgrade_fails_if_the_unlogged_tables_cannot_be_listed(tmp_path: Path) -> None:
    path = faking(tmp_path, find="exit 1")
    assert attempt(["upgrade/clone.sh"], "copy_unlogged", PGDATA=tmp_path, old=tmp_path, PATH=path).returncode


def test_upgrade_does_not_record_an_empty_system_identifier(tmp_path: Path) -> None:
    commands = "control_value() { :; }; own() { :; }; fail() { exit 1; }; record_identity data"
    done = attempt(["common/lib.sh", "upgrade/data.sh"], commands, HAOP_VOLUME="", major=18, HAOP_CLUSTER=tmp_path)
    assert done.returncode
    assert not (tmp_path / "system_identifier").exists()


def test_marker_that_cannot_be_written_leaves_the_old_one(tmp_path: Path) -> None:
    (tmp_path / "fence").write_text("rejoin\n")
    (tmp_path / "fence.new").symlink_to("/dev/full")
    commands = 'refuse() { echo "$1"; exit 78; }; write_marker rewinding || true'
    done = attempt(["common/lib.sh", "node/fence.sh"], commands, fence=tmp_path / "fence")
    assert (done.returncode, done.stdout) == (78, f"cannot write the fence marker {tmp_path}/fence\n")
    assert (tmp_path / "fence").read_text() == "rejoin\n"


def test_stranded_node_has_a_hint_though_the_disk_had_no_room_for_the_reason(tmp_path: Path) -> None:
    (tmp_path / "fence").write_text("stranded\n")
    (tmp_path / "fence.why").touch()
    commands = 'refuse() { echo "$1"; exit 78; }; read_marker'
    assert "haop rebuild db1" in attempt(["node/fence.sh"], commands, fence=tmp_path / "fence", HAOP_NODE="db1").stdout


def test_promotion_on_a_full_disk_still_skips_a_timeline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If restore_command fails, the server takes the number of another node's timeline."""
    commands = []
    monkeypatch.setattr(replication, "standby_position", lambda _: Mock(timeline=1))
    monkeypatch.setattr(replication, "override_setting", lambda _, _name, value: commands.append(value))
    monkeypatch.setattr(replication, "restore_overrides", lambda _: None)
    with replication.above_timeline(Mock(execute=lambda _: Mock(fetchone=lambda: None)), 2):
        (command,) = commands
    command = command.replace("%f", "00000002.history").replace("%p", "/dev/full")
    assert subprocess.run(("sh", "-c", command), cwd=tmp_path, capture_output=True, check=False).returncode == 0


@pytest.mark.parametrize(("reason", "is_shown"), [("it has diverged\n", True), ("it has div", False)])
def test_stranded_node_shows_only_a_complete_reason(tmp_path: Path, reason: str, is_shown: bool) -> None:
    (tmp_path / "fence").write_text("stranded\n")
    (tmp_path / "fence.why").write_text(reason)
    commands = 'refuse() { echo "$1"; exit 78; }; read_marker'
    done = attempt(["node/fence.sh"], commands, fence=tmp_path / "fence", HAOP_NODE="db1")
    assert (done.returncode, reason in done.stdout) == (78, is_shown)
