"""Output never crashes haop: on a Latin-1 terminal, an ASCII terminal, or a closed stream. It fits 80 columns."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from haop.core.cluster import Cluster
from haop.core.project import load_folder
from tests import support
from tests import terminal as screen
from tests.findings import assert_succeeded

HAOP = (sys.executable, "-m", "haop")
# Independent of the installed locales: Latin-1 as with `LC_ALL=es_ES`, and ASCII also for files and paths.
TERMINALS = {
    "latin-1": {"PYTHONIOENCODING": "latin-1:strict"},
    "ascii": {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0", "PYTHONIOENCODING": "ascii:strict"},
}


@pytest.fixture(scope="module")
def shop() -> Iterator[Cluster]:
    """A guarded cluster in a folder with a non-ASCII name. haop.toml and .env begin with a byte order mark."""
    with support.folder() as folder:
        cluster = support.make_project(folder / "niño", guard=True)
        for name in ("haop.toml", ".env"):
            path = cluster.project.root / name
            path.write_bytes(b"\xef\xbb\xbf" + path.read_bytes())
        with support.running(Cluster.of(load_folder(cluster.project.root))) as started:
            yield started


def run(shop: Cluster, terminal: str, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    environment = {**os.environ, **TERMINALS[terminal]}
    return subprocess.run(
        (*HAOP, *arguments), cwd=shop.project.root, env=environment, capture_output=True, check=False, timeout=240
    )


def test_no_command_ends_with_a_traceback_in_ascii(shop: Cluster) -> None:
    for command in (
        ("status",),
        ("check",),
        ("doctor",),
        ("up",),
        ("--verbose", "status"),
        ("guard", "status"),
        ("dsn",),
        ("drill", "list"),
        ("render", "--check"),
        ("--help",),
    ):
        done = run(shop, "ascii", *command)
        assert_succeeded(" ".join(command), done)
        assert b"Traceback" not in done.stderr, done.stderr
    refused = run(shop, "ascii", "-C", "/nowhere/ñandú→", "status")
    assert (refused.returncode, b"Traceback" in refused.stderr) == (2, False), refused.stderr


def test_screens_of_a_running_cluster_fit_80_columns(shop: Cluster) -> None:
    """Those that the README's tour does not show."""
    for command in (
        "check",
        "doctor",
        "guard status",
        "drill list",
        "switchover --dry-run",
        "rebuild db2 --dry-run",
        "logs",
    ):
        code = 3 if command == "doctor" else 0  # the tests' clusters run without fsync
        line = f"{shlex.join(HAOP)} {command}"
        shown = screen.run(line, shop.project.root, code=code)
        screen.assert_fits(shown)


@pytest.mark.quick
def test_an_error_is_wrapped_on_a_terminal_and_not_in_a_pipe(folder: Path) -> None:
    command = f"{shlex.join(HAOP)} status"
    piped = screen.run(f"set -o pipefail; {command} 2>&1 | cat", folder, code=2)
    assert max(map(len, piped.splitlines())) > 40
    shown = screen.run(command, folder, code=2, width=40)
    screen.assert_fits(shown, 40)
    assert shown.split() == piped.split()
    assert "haop list" in shown


@pytest.mark.quick
def test_usage_errors_and_questions_fit_80_columns(folder: Path) -> None:
    refused = screen.run(f"{shlex.join(HAOP)} dsn --format unheard-of", folder, code=2)
    assert "unheard-of" in refused
    answers = {"Folder for": "", "Address for alerts": ""}
    created = screen.run(f"{shlex.join(HAOP)} init shop --runtime compose", folder, answers=answers)
    assert "What you type is hidden" in " ".join(created.split())
    screen.assert_fits(refused + created)


def test_drill_prints_its_verdict_in_latin_1(shop: Cluster) -> None:
    done = run(shop, "latin-1", "drill", "failover", "--yes")
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(rb"PASSED  kill db\d > db\d", done.stdout), done.stdout
    for command in ("events", "logs"):
        shown = run(shop, "latin-1", command)
        assert (shown.returncode, b"Traceback" in shown.stderr) == (0, False), shown.stderr


def test_drill_continues_after_stderr_is_closed(shop: Cluster) -> None:
    argv = (*HAOP, "drill", "failover", "--yes")
    with subprocess.Popen(argv, cwd=shop.project.root, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as drill:
        assert drill.stdout
        assert drill.stderr
        drill.stderr.readline()
        drill.stderr.close()
        stdout = drill.stdout.read()
    assert (drill.returncode, b"PASSED" in stdout) == (0, True), stdout
