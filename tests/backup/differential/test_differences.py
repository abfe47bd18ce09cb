"""Where the Python differs from the shell on purpose. Each test shows the shell's fault, too."""

import os
import shutil
import subprocess

import pytest

from tests.backup.differential import scripts
from tests.backup.differential.histories import History
from tests.backup.differential.sides import Pair, Side
from tests.backup.made_up import segment
from tests.checkout import ROOT

# Expires one backup, and 20,001 segments that the store does not have.
PRUNE = """
set -eu
repository=$1 backups=$1/backups expired=$2
write_file() { cat >"$1.new" && mv "$1.new" "$1"; }
notify_offsite() { echo "$2" >>"$repository/offsite.$1"; }
. "$3"
retention() { echo "$expired doomed"; }
prune_wal() { printf 'wal/00000009%016X.gz\\n' $(seq 20001) >>"$repository/offsite.removed"; }
for name in names_before prune_abandoned report_periodic; do eval "$name() { :; }"; done
periodic= remove_expired
"""
# rclone, whose deletions time out. As the real one does, it names the URL of its request.
TIMING_OUT = """#!/bin/sh
case $1 in delete*) ;; *) exec {rclone} "$@" ;; esac
echo 'Failed to deletefile: RequestError: send request failed' >&2
echo 'caused by: Delete "https://locked-backups.s3.amazonaws.com/shop/0123": i/o timeout' >&2
exit 1
"""


@pytest.fixture
def history(pair):
    """A cluster with two backups, both of which are in the store, and old enough to be deleted."""
    made = History(pair, 0)
    made.back_up("f")
    made.complete_segment()
    pair.start()
    for task in ("copy_changes", "copy_backups"):
        pair.step(task)
    pair.clock.seconds += 86400
    return made


def deleted_backups(pair: Pair) -> list[set[str]]:
    """Let the shell and the Python prune, and return of which backups each has deleted files."""
    return [
        {path[8:24] for kind, path in outcome.writes if kind == "delete" and path.startswith("backups/")}
        for outcome in pair.both("copy_backups")
    ]


def prune(side: Side, backup: str, script: str):
    side.put("../prune.sh", script)
    subprocess.run(
        ("sh", "-c", PRUNE, "sh", side.home, backup, side.folder / "prune.sh"), check=True, capture_output=True
    )


def test_a_prune_of_over_20000_segments_takes_its_backup_out_of_the_store(pair, history):
    oldest = min(history.starts)
    prune(pair.shell, oldest, scripts.templates(scripts.LAST_SHELL)["backup/prune.sh"])
    prune(pair.python, oldest, (ROOT / "templates/backup/prune.sh").read_text())
    assert len((pair.python.home / "offsite.removed").read_text().splitlines()) == 20_000 + 7
    # With a filter of 20,000 patterns, the shell's rclone would take minutes to find that none of them is stored.
    lines = (pair.shell.home / "offsite.removed").read_text().splitlines()
    pair.shell.put("offsite.removed", "".join(f"{line}\n" for line in lines if not line.startswith("wal/00000009")))

    assert deleted_backups(pair) == [set(), {oldest}]


def test_a_timeout_at_the_bucket_locked_backups_is_no_refusal(pair, history, tmp_path, monkeypatch):
    (programs := tmp_path / "bin").mkdir()
    (programs / "rclone").write_text(TIMING_OUT.format(rclone=shutil.which("rclone")))
    (programs / "rclone").chmod(0o755)
    monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
    pair.shell.environment["PATH"] = os.environ["PATH"]
    history.expire()
    pair.start()

    of_shell, of_python = pair.both("copy_backups")

    assert ("offsite.undeletable" in of_shell.states, "offsite.undeletable" in of_python.states) == (True, False)
    assert of_python.logged == ["WARNING:  haop: expired files stay in the store until tomorrow: i/o timeout"]


def test_a_backup_that_the_repository_has_is_never_deleted(pair, history):
    kept = min(history.starts)
    for side in pair.sides:
        side.put(f"backups/{kept}.keep", "")
        side.put("offsite.removed", f"backups/{kept}/base.tar.gz\n")
    assert deleted_backups(pair) == [{kept}, set()]


def test_nothing_is_deleted_while_the_repository_has_no_backup(pair, history):
    for side in pair.sides:
        shutil.rmtree(side.home / "backups")
        names = (f"wal/{segment(1)}.gz", *(f"backups/{name}/base.tar.gz" for name in history.starts))
        side.put("offsite.removed", "".join(f"{name}\n" for name in names))
    of_shell, of_python = pair.both("copy_backups")
    assert ("delete" in dict(of_shell.writes), of_python.writes) == (True, [])
