"""Test selection: markers, the slice, and resumed runs."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.tiers import durations, slicing
from tests.tiers.durations import Durations

ROOT = Path(__file__).parents[2]
CASES = [f"tests/test_{module}.py::test_{number}" for module in "abcdefgh" for number in range(5)]
TEN_EACH = Durations({f"tests/test_{module}.py": {"(shared fixtures)": 5, "test_0": 10} for module in "abcdefgh"})
SUITE = """
import pathlib, pytest

@pytest.mark.quick
def test_pure(): pass

@pytest.mark.core("local", "patroni")
@pytest.mark.parametrize("major", [15, 18])
@pytest.mark.parametrize("runtime", ["local", "compose", "hosts"])
def test_promise(runtime, major): pass

def test_rest(): assert pathlib.Path("fixed").exists()

@pytest.mark.matrix_only
def test_large(): pass

@pytest.mark.soak_only
def test_random(): pass
"""


def test_the_slice_fills_its_time_and_counts_shared_fixtures_once():
    assert slicing.choose(CASES, TEN_EACH, [], 0, seconds=70) == CASES[:6]


def test_the_slice_does_not_depend_on_the_order_of_collection():
    assert slicing.choose(CASES[::-1], TEN_EACH, [], 7, seconds=70) == slicing.choose(CASES, TEN_EACH, [], 7, 70)


def test_affected_modules_get_half_of_the_slice():
    chosen = slicing.choose(CASES, TEN_EACH, ["tests/test_g.py", "tests/test_h.py"], 0, seconds=70)
    assert chosen == [*CASES[30:33], *CASES[:3]]


@pytest.mark.parametrize("commits_per_run", [1, 7, 20])
def test_the_rotation_reaches_every_case(commits_per_run):
    turns = range(0, 40 * commits_per_run, commits_per_run)
    assert {case for turn in turns for case in slicing.choose(CASES, TEN_EACH, [], turn, seconds=70)} == {*CASES}


@pytest.mark.parametrize(
    ("changed", "modules"),
    [
        (["haop/operations/up.py"], ["a.py"]),
        (["haop/operations/down.py", "haop/operations/up.py"], ["b.py", "a.py"]),
        (["templates/node/node.sh.j2"], ["b.py"]),
        (["templates/node/wal.sh"], ["b.py"]),
        (["a.py"], ["a.py"]),
        (["README.md", "haop/operations/upgrade.py"], []),
    ],
)
def test_a_change_affects_the_modules_that_use_the_file(tmp_path, changed, modules):
    (tmp_path / "a.py").write_text("from haop.operations.up import up\n")
    (tmp_path / "b.py").write_text("from haop.operations import down, status\nSCRIPT = 'node.sh'\n")
    assert slicing.affected(tmp_path, changed, {"a.py", "b.py"}) == modules


def test_the_longest_set_up_and_teardown_count_as_shared_fixtures():
    phases = [(9, 2, 1), (1, 3, 1), (1, 4, 6)]
    entries = [
        {"case": f"a.py::t{n}", "outcome": "passed", "seconds": {"setup": setup, "call": call, "teardown": teardown}}
        for n, (setup, call, teardown) in enumerate(phases)
    ]
    assert durations.measured(entries) == {"a.py": {"(shared fixtures)": 13, "t0": 4, "t1": 5, "t2": 6}}


def run_pytest(folder, *options):
    """The exit code, and the cases that ran."""
    (folder / "test_suite.py").write_text(SUITE)
    argv = (sys.executable, "-m", "pytest", "-p", "tests.tiers.plugin", "-v", *options)
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(argv, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    lines = [line.split() for line in done.stdout.splitlines() if line.startswith("test_suite.py::") and "%]" in line]
    return done.returncode, [words[0].partition("::test_")[2] for words in lines]


def test_markers_decide_the_tier(tmp_path):
    assert run_pytest(tmp_path, "--tier=quick", "--tier=local") == (0, ["pure", "promise[local-18]"])
    assert run_pytest(tmp_path, "--tier=patroni") == (0, ["promise[hosts-18]"])
    others = ["promise[local-15]", "promise[compose-15]", "promise[compose-18]", "promise[hosts-15]", "rest"]
    assert run_pytest(tmp_path, "--tier=slice") == (1, others)


def test_a_resumed_run_repeats_only_what_has_not_passed(tmp_path):
    code, first = run_pytest(tmp_path, "--resume=results.jsonl")
    assert (code, len(first)) == (1, 9)
    (tmp_path / "fixed").touch()
    assert run_pytest(tmp_path, "--resume=results.jsonl") == (0, ["rest"])
    assert run_pytest(tmp_path, "--resume=results.jsonl") == (0, [])
