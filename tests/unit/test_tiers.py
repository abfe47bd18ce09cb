"""Runs that are resumed, and the structure of the tests."""

import ast
import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack
from subprocess import PIPE

import pytest

from tests import checkout
from tests.tiers import durations, leftovers, pieces

SUITE = """
import pathlib, pytest

@pytest.mark.parametrize("address", ["a@b"])
def test_good(address): pass

def test_bad(): assert pathlib.Path("fixed").exists()

@pytest.mark.soak
def test_large(): pass
"""


def commit(folder):
    author = ("-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false")
    checkout.git(*author, "commit", "--allow-empty", "--message=next", root=folder)
    return checkout.git_text("rev-parse", "--short", "HEAD", root=folder).strip()


def resume(folder, *options):
    """The exit code, and the lines of the summary."""
    argv = (sys.executable, "-m", "pytest", "-p", "tests.tiers.plugin", "--resume=results", "-m", "not soak", *options)
    environment = {"PYTHONPATH": str(checkout.ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PATH": os.environ["PATH"]}
    done = subprocess.run(argv, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    return done.returncode, re.findall(r"(?m)^\d+ (?:not run|\w+ on .*)$", done.stdout)


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_a_pass_outlives_a_commit_until_its_piece_begins_anew(tmp_path):
    (tmp_path / "test_suite.py").write_text(SUITE)
    subprocess.run(("git", "init", "--quiet", tmp_path), check=True)
    first = commit(tmp_path)
    assert resume(tmp_path, "-p", "xdist.plugin", "--numprocesses=1", "--dist=loadgroup") == (1, [])

    (tmp_path / "fixed").touch()
    with (tmp_path / "results").open("a") as journal:
        journal.write('{"case": "cut short')
    second = commit(tmp_path)
    assert resume(tmp_path) == (0, [f"1 passed on {first}", f"1 passed on {second}"])

    third = commit(tmp_path)
    assert resume(tmp_path, "--anew", "--collect-only", "-k", "good") == (0, ["1 not run", f"1 passed on {second}"])
    assert resume(tmp_path) == (0, [f"1 passed on {third}", f"1 passed on {second}"])


def test_only_what_a_dead_run_has_left_is_removed(tmp_path):
    with subprocess.Popen(("true",)) as ended:
        pass
    folders = [tmp_path / f"haop-test-{owner}-a" for owner in (ended.pid, os.getpid())]
    with ExitStack() as stack:
        servers = []
        for folder in folders:
            folder.mkdir()
            servers.append(stack.enter_context(subprocess.Popen(("sh", "-c", "read -r _", folder), stdin=PIPE)))
        leftovers.remove_all([tmp_path])
        assert [folder.exists() for folder in folders] == [False, True]
        assert (servers[0].wait(), servers[1].poll()) == (-signal.SIGKILL, None)


def test_pieces_of_a_week_have_each_module_once_and_take_equally_long():
    week, seconds = [pieces.modules_of(day) for day in range(1, 8)], durations.load()
    listed = checkout.ROOT.glob("tests/**/test_*.py")
    modules = {str(path.relative_to(checkout.ROOT)) for path in listed if "tests/unit/" not in str(path)}
    assert sorted(module for piece in week for module in piece) == sorted(modules)
    sums = [sum(seconds.get(module, 0) for module in piece) for piece in week]
    assert max(sums) < 1.1 * min(sums)


def test_no_module_imports_from_a_module_of_tests():
    """Shared helpers and fixtures have modules of their own, so that a module of tests can be split or removed."""
    found = [
        f"{path.relative_to(checkout.ROOT)}:{node.lineno}"
        for folder in ("tests", "benchmarks", "docs")
        for path in (checkout.ROOT / folder).rglob("*.py")
        if "test_" in (text := path.read_text())
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Import | ast.ImportFrom) and re.search(r"[ .]test_", ast.unparse(node))
    ]
    assert found == []
