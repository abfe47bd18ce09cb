"""Test selection: markers, the slice, and resumed runs."""

import os
import signal
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from subprocess import PIPE

import pytest

from tests.tiers import durations, features, leftovers, slicing
from tests.tiers.durations import Durations

ROOT = Path(__file__).parents[2]
PAIRS = [(feature, runtime) for feature in ("backup", "pooler") for runtime in ("local", "compose", "hosts")]
CASES = [f"tests/{feature}/test_a.py::test_{number}[{runtime}]" for feature, runtime in PAIRS for number in range(4)]
TEN_EACH = Durations(
    {
        f"tests/{feature}/test_a.py {runtime}": {"(shared fixtures)": 5, f"test_0[{runtime}]": 10, "a": 10, "b": 10}
        for feature, runtime in PAIRS
    }
)
SUITE = """
import pathlib, pytest

@pytest.mark.quick
def test_pure(): pass

@pytest.mark.core("local", "patroni")
@pytest.mark.parametrize("major", [15, 18])
@pytest.mark.parametrize("runtime", ["local", "compose", "hosts"])
def test_promise(runtime, major): pass

@pytest.mark.differs("compose", cases="kill")
@pytest.mark.differs(15)
@pytest.mark.parametrize("major", [15, 18])
@pytest.mark.parametrize("fault", ["kill", "hang"])
@pytest.mark.parametrize("runtime", ["local", "compose"])
def test_fault(runtime, fault, major): pass

@pytest.mark.sampled(cases="last")
@pytest.mark.parametrize("step", ["first", "last"])
@pytest.mark.parametrize("runtime", ["compose", "hosts"])
def test_image(runtime, step): pass

def test_rest(): assert pathlib.Path("fixed").exists()

@pytest.mark.matrix_only
def test_large(): pass

@pytest.mark.slow
def test_long(): pass

@pytest.mark.slow("compose")
@pytest.mark.differs("compose")
@pytest.mark.parametrize("runtime", ["local", "compose"])
def test_long_there(runtime): pass

@pytest.mark.soak_only
def test_random(): pass
"""


def choose(changed=(), affected=(), turn=0, seconds=120, *, cases=CASES, known=TEN_EACH):
    return slicing.choose(cases, known, changed, affected, turn, seconds=seconds)


def counts(cases):
    return Counter(map(features.of_case, cases))


@pytest.mark.parametrize("turn", range(12))
@pytest.mark.parametrize(("seconds", "wanted"), [(50, [1] * 3), (90, [1] * 6), (115, [1, 1, 1, 1, 2, 2])])
def test_the_slice_takes_each_feature_on_each_deployment_before_a_second(turn, seconds, wanted):
    assert sorted(counts(choose(turn=turn, seconds=seconds)).values()) == wanted


@pytest.mark.parametrize("turn", range(12))
def test_a_slow_case_does_not_take_the_place_of_another_feature(turn):
    slow = Durations({name: {**seconds, "test_1[local]": 40} for name, seconds in TEN_EACH.groups.items()})
    assert len(counts(choose(turn=turn, seconds=100, known=slow))) == 6


def test_the_slice_takes_no_second_case_while_a_feature_has_none():
    known = Durations(TEN_EACH.groups | {"tests/pooler/test_a.py hosts": {"test_0[hosts]": 500}})
    assert list(counts(choose(seconds=200, known=known)).values()) == [1] * 5


def test_the_slice_does_not_depend_on_the_order_of_collection():
    assert choose(turn=7, cases=CASES[::-1]) == choose(turn=7)


@pytest.mark.parametrize("turn", range(3))
@pytest.mark.parametrize(
    ("changed", "first"),
    [
        (["haop/pooler/feature.py"], {("pooler", "local"), ("pooler", "compose"), ("pooler", "hosts")}),
        (["templates/backup/restore.sh"], {("backup", "local"), ("backup", "compose"), ("backup", "hosts")}),
        (["docs/backups.md", "compose/pgbouncer/Dockerfile"], {("pooler", "compose"), ("pooler", "hosts")}),
        (["tests/backup/test_a.py", "haop/pooler/hosts.py"], {("pooler", "hosts")}),
        (["haop/backup/hosts.py", "haop/pooler/feature.py"], {("backup", "hosts")}),
    ],
)
def test_the_slice_begins_with_the_features_whose_code_changed(changed, first, turn):
    assert set(counts(choose(changed, turn=turn, seconds=15 * len(first)))) == first


@pytest.mark.parametrize(
    ("file", "pair"),
    [
        ("haop/agent/keeper.py", ("failover", "hosts")),
        ("haop/agent/watcher.py", ("guard", "hosts")),
        ("haop/cli/commands/restore.py", ("backup", "local")),
        ("haop/docker/containers.py", ("cluster", "hosts")),
        ("compose/patroni/Dockerfile", ("cluster", "hosts")),
        ("templates/node/rewind.sh", ("failover", "local")),
        ("templates/adoption/steps.sh", ("adoption", "compose")),
        ("templates/compose/compose.yaml.j2", ("cluster", "compose")),
    ],
)
def test_templates_and_container_programs_belong_to_a_feature(file, pair):
    assert (ROOT / file).exists()
    assert pair in features.of_file(file)


def test_the_failover_stands_for_a_changed_feature_that_has_no_case():
    case = "tests/hosts/test_manual_failover.py::test_0"
    for turn in range(6):
        assert choose(["haop/agent/watcher.py"], turn=turn, seconds=70, cases=[*CASES, case])[0] == case


def test_an_affected_module_stands_for_its_feature():
    other = "tests/backup/test_b.py::test_0[local]"
    known = Durations(TEN_EACH.groups | {"tests/backup/test_b.py local": {"test_0[local]": 10}})
    for turn in range(6):
        assert other in choose([], ["tests/backup/test_b.py"], turn, 90, cases=[*CASES, other], known=known)


@pytest.mark.parametrize("commits_per_run", [1, 7, 20])
def test_the_rotation_reaches_every_case(commits_per_run):
    turns = range(0, 60 * commits_per_run, commits_per_run)
    assert {case for turn in turns for case in choose(turn=turn, seconds=50)} == {*CASES}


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
    (folder / ".gitignore").write_text("results.jsonl\nfixed\n__pycache__/\n.pytest_cache/\n")
    argv = (sys.executable, "-m", "pytest", "-p", "tests.tiers.plugin", "-v", *options)
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(argv, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    lines = [line.split() for line in done.stdout.splitlines() if line.startswith("test_suite.py::") and "%]" in line]
    return done.returncode, [words[0].partition("::test_")[2] for words in lines]


def test_markers_decide_the_tier(tmp_path):
    assert run_pytest(tmp_path, "--tier=quick", "--tier=local") == (0, ["pure", "promise[local-18]"])
    assert run_pytest(tmp_path, "--tier=patroni") == (0, ["promise[hosts-18]"])


def test_the_matrix_repeats_a_test_only_where_it_differs_and_the_soak_has_the_rest(tmp_path):
    faults = [f"fault[local-{fault}-{major}]" for fault in ("kill", "hang") for major in (15, 18)]
    others = [*faults, "fault[compose-kill-18]", "image[compose-last]", "rest"]
    core = ["pure", "promise[local-18]", "promise[hosts-18]"]
    assert run_pytest(tmp_path, "--tier=matrix") == (1, [*core, *others, "large", "long_there[local]"])
    assert run_pytest(tmp_path, "--tier=slice") == (1, [*others, "long_there[local]"])
    everything, soak = run_pytest(tmp_path)[1], run_pytest(tmp_path, "--tier=soak")[1]
    assert sorted(everything) == sorted([*core, *others, "large", "long_there[local]", *soak])


def test_a_resumed_run_repeats_only_what_has_not_passed(tmp_path):
    code, first = run_pytest(tmp_path, "--resume=results.jsonl")
    assert (code, len(first)) == (1, 24)
    (tmp_path / "fixed").touch()
    assert run_pytest(tmp_path, "--resume=results.jsonl") == (0, ["rest"])
    assert run_pytest(tmp_path, "--resume=results.jsonl") == (0, [])
    assert run_pytest(tmp_path, "--resume=results.jsonl", "-m", "alone") == (5, []), "a part cannot say that all passed"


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
