"""What this machine has, which tests run and in which order, the seed, and what tests share."""

import fcntl
import gc
import os
import pwd
import random
import re
import shutil
import signal
import subprocess
import sys
import warnings
import zlib
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from haop.cli.app import app
from haop.errors import HaopError
from haop.timings import TIME_SCALE
from tests import support

# In the environment, so that tests which run beside each other have the same.
os.environ.pop("COLUMNS", None)  # what haop prints is as wide wherever tests run
SEED = int(os.environ.setdefault("SEED", str(random.SystemRandom().randrange(10**6))))
MAJORS = (15, 18)
RUNTIMES = ("local", "compose")
# Of a test that uses `runtime`: what it says can be said of processes alone; its comment gives the reason.
only_local = pytest.mark.parametrize("runtime", ["local"], indirect=True)
# Of containers alone: processes have no limits, and nothing stands beside them.
only_compose = pytest.mark.parametrize("runtime", ["compose"], indirect=True)
# What `make test` tests on containers, and all else on processes: whole modules, because each makes a cluster for its
# tests. These use what containers have of their own: how they end and are kept from starting, their files and networks.
ON_CONTAINERS = {
    "tests/backup/test_restore", "tests/cli/test_leaks", "tests/guard/test_bad_days", "tests/postgres/test_archiving",
    "tests/postgres/test_fence", "tests/postgres/test_lost_folder", "tests/postgres/test_one_assessment",
    "tests/postgres/test_outside", "tests/postgres/test_rejoin",
}  # fmt: skip
# What `make check` tests (-m quick): tests/unit, but for three modules that take as long as all others; of the modules
# below, what uses none of these fixtures, which start servers; and one cluster's life: started, its primary killed, a
# standby promoted, the old primary a standby again.
QUICK: dict[str, set[str]] = {
    "tests/cli/test_commands.py": {"shop"},
    "tests/cli/test_docs.py": set(), "tests/cli/test_salvage.py": set(), "tests/cli/test_steps.py": set(),
    "tests/cli/test_widths.py": set(),
}  # fmt: skip
LONG = {"tests/unit/test_decide_search.py", "tests/unit/test_trail.py", "tests/unit/test_wal.py"}
ONE_LIFE = "tests/cli/test_commands.py::test_failover_and_rejoin_by_hand"
# `make matrix` and `make soak`: every test on every runtime and version that it is for.
ALL_COMBINATIONS = bool(os.environ.get("HAOP_MATRIX") or os.environ.get("HAOP_SOAK"))
SOAK = bool(os.environ.get("HAOP_SOAK"))
REQUIRED = set(filter(None, os.environ.get("HAOP_REQUIRE", "").split(",")))


def pytest_configure() -> None:
    """Who runs the tests in the background may ignore Ctrl-C and a closed terminal; every child would inherit that."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


@pytest.hookimpl(tryfirst=True)  # before any fixture starts a guard
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Tests on servers wait a quarter as long where a wait is policy."""
    as_shipped = item.get_closest_marker("default_timings") or item.nodeid.startswith(("tests/unit/", "haop/"))
    os.environ[TIME_SCALE] = "1" if as_shipped else "0.25"


def pytest_collection_finish() -> None:
    """Two thousand tests and all modules are no garbage: no collection needs to look through them."""
    gc.freeze()


def pytest_report_header() -> list[str]:
    here = support.available()
    lines = [f"haop: seed {SEED} (SEED={SEED} repeats it), PostgreSQL here: {', '.join(map(str, here)) or 'none'}"]
    lines += [f"haop: skipping what needs PostgreSQL {major}: it is not here" for major in MAJORS if major not in here]
    lacking = {f"postgres{major}" for major in MAJORS if major not in here}
    if reason := compose_lacks():
        lines.append(f"haop: skipping what needs Docker Compose: {reason}")
        lacking.add("compose")
    if reason := hosts_lack():
        lines.append(f"haop: skipping what needs several hosts: {reason}")
        lacking.add("hosts")
    if reason := other_users_lack():
        lines.append(f"haop: skipping what another user runs: {reason}")
        lacking.add("other-users")
    if missing := lacking & REQUIRED:
        raise pytest.UsageError(f"HAOP_REQUIRE asks for {', '.join(sorted(missing))}, which this machine lacks")
    return lines


@pytest.hookimpl(optionalhook=True)  # of the plugin that runs tests beside each other
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Any:
    """Which tests run one after the other: those that share a cluster, and those of commands that choose ports."""
    from xdist.scheduler import LoadScopeScheduling  # type: ignore[import-untyped]

    class Groups(LoadScopeScheduling):  # type: ignore[misc]
        def _split_scope(self, nodeid: str) -> str:
            return group(nodeid)

    return Groups(config, log)


def group(nodeid: str) -> str:
    """The module with its runtime; of a test that is repeated on clusters of its own, every second one.

    >>> group("tests/cli/test_lock.py::test_a"), group("tests/drills/test_a.py::test_b[compose-kill-18]")
    ('tests/cli', 'tests/drills/test_a.py compose')
    """
    module, _, name = nodeid.partition("::")
    if module.startswith("tests/cli/"):
        return "tests/cli"
    runtime = re.search(r"[-\[](local|compose|hosts)[-\]]", name)
    turn = re.search(r"\[(\d+)\]$", name)
    return f"{module} {runtime[1] if runtime else int(turn[1]) % 2 if turn else ''}"


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """`@pytest.mark.repeated(20)` runs 3 times, and 20 times with HAOP_SOAK=1; `every_engine` runs on Patroni, too."""
    given = [str(marker.args[0]) for marker in metafunc.definition.iter_markers("parametrize")]
    if "runtime" in metafunc.fixturenames and not any("runtime" in names for names in given):
        marker = metafunc.definition.get_closest_marker("every_engine")
        wanted = (*(marker.args or RUNTIMES), "hosts") if marker else RUNTIMES
        metafunc.parametrize("runtime", wanted, indirect=True, scope="session")
    if marker := metafunc.definition.get_closest_marker("repeated"):
        times = marker.args[0] if os.environ.get("HAOP_SOAK") else min(3, marker.args[0])
        metafunc.fixturenames.append("repetition")
        metafunc.parametrize("repetition", range(times))


def pytest_itemcollected(item: pytest.Item) -> None:
    """Marks what `make check` runs."""
    module = item.nodeid.partition("::")[0]
    starts_servers = QUICK.get(module)
    without = starts_servers is not None and starts_servers.isdisjoint(getattr(item, "fixturenames", ()))
    is_unit = module.startswith("tests/unit/") and module not in LONG
    if without or is_unit or item.nodeid == ONE_LIFE:
        item.add_marker("quick")


@pytest.hookimpl(trylast=True)  # after -k and -m: of what was asked for, something runs
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """What holds on both runtimes, and on two versions, is tested on one of them, always the same; `seldom` is not."""
    if ALL_COMBINATIONS:
        return
    seldom = {item for item in items if item.get_closest_marker("seldom")}
    named = {item for item in seldom if {item.nodeid, item.nodeid.partition("[")[0]} & {*config.args}}
    left_out = seldom - named if len(seldom) < len(items) else set()
    alternatives = defaultdict(list)
    for item in items:
        alternatives[behaviour(item.nodeid, combination(item))].append(item)
    left_out |= {item for name, group in alternatives.items() for item in group if item is not one_of(group, name)}
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]


def combination(item: pytest.Item) -> dict[str, Any]:
    """The runtime and the version of PostgreSQL that a test asks for; of each, only where it takes it from here."""
    given = item.callspec.params if isinstance(item, pytest.Function) and hasattr(item, "callspec") else {}
    return {name: given[name] for name in ("runtime", "major") if name in given}


def behaviour(nodeid: str, where: dict[str, Any]) -> str:
    """The test without where it runs.

    >>> behaviour("test_a.py::test_b[local-kill-pg15]", {"runtime": "local", "major": 15})
    'test_a.py::test_b[kill]'
    """
    name, _, values = nodeid.partition("[")
    without = {*map(str, where.values()), f"pg{where.get('major')}"}
    return f"{name}[{'-'.join(value for value in values[:-1].split('-') if value not in without)}]"


def one_of(alternatives: list[pytest.Item], name: str) -> pytest.Item:
    """Of those that can run here always the same; on processes, which cost half as much, but for some modules."""
    possible = [item for item in alternatives if is_here(**combination(item))] or alternatives
    wanted = "compose" if name.partition(".py::")[0] in ON_CONTAINERS else "local"
    chosen = [item for item in possible if combination(item).get("runtime") == wanted] or possible
    return chosen[zlib.crc32(name.encode()) % len(chosen)]


def is_here(runtime: str = "local", major: int | None = None) -> bool:
    """Whether this machine has what a test of that runtime and version needs."""
    return not compose_lacks() if runtime != "local" else major is None or major in support.available()


@pytest.fixture(autouse=True)
def _seeded() -> None:
    random.seed(SEED)


@cache
def compose_lacks() -> str | None:
    """Why containers cannot be run here; None where they can."""
    try:
        here = support.compose_images()
    except HaopError as problem:
        return problem.message
    wanted = [*(f"postgres:{major}" for major in MAJORS), "redis:7", "python:3.13-slim"]
    wanted += ["haop-test-web:latest", "rclone/rclone:1"]
    missing = [image for image in wanted if image not in here]
    return f"no image {' and '.join(missing)} (.ci/docker makes them)" if missing else None


@cache
def other_users_lack() -> str | None:
    """Why no other user can run haop from here; None where one can."""
    if os.geteuid() != 0:
        return "only root can become another user"
    try:
        argv = (sys.executable, "-c", "import haop.project")
        done = subprocess.run(argv, cwd="/", capture_output=True, check=False, **as_nobody())
    except (OSError, LookupError) as problem:
        return f"nobody cannot run {sys.executable} ({problem})"
    return f"nobody cannot read {Path(__file__).parents[1]}" if done.returncode else None


def as_nobody() -> dict[str, Any]:
    """For `subprocess.run`."""
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


@pytest.fixture
def other_user() -> dict[str, Any]:
    """What makes a process another user's, for `subprocess.run`; a skip, with its reason, where none can run haop."""
    if reason := other_users_lack():
        pytest.skip(reason)
    return as_nobody()


def require(major: int, runtime: str = "local") -> int:
    """That major version on that runtime, or a skip with its reason."""
    if runtime != "local":
        require_compose()
    elif major not in support.available():
        pytest.skip(f"PostgreSQL {major} is not on this machine")
    return major


def hosts_lack() -> str | None:
    """What is missing to make hosts of namespaces, each with a Docker engine and an ssh server."""
    if os.geteuid():
        return "only root can make namespaces with a network"
    missing = next((name for name in ("sshd", "unshare", "ip", "dockerd") if not shutil.which(name)), None)
    return f"{missing} is not installed" if missing else compose_lacks()


def require_hosts() -> None:
    """Skip, with the reason, where no hosts can be made."""
    if reason := hosts_lack():
        pytest.skip(f"several hosts: {reason}")


def require_compose() -> None:
    """Skip, with the reason, where containers cannot be run."""
    if reason := compose_lacks():
        pytest.skip(f"Docker Compose: {reason}")


@pytest.fixture(scope="session")
def runtime(request: pytest.FixtureRequest) -> str:
    """What uses this holds on each runtime, see `pytest_generate_tests`."""
    if request.param != "local":
        require_compose()
    return str(request.param)


@pytest.fixture(params=MAJORS, ids=lambda major: f"pg{major}")
def major(request: pytest.FixtureRequest) -> int:
    """The oldest and the newest version that haop supports."""
    runtime = request.getfixturevalue("runtime") if "runtime" in request.fixturenames else "local"
    return require(request.param, runtime)


@pytest.fixture
def folder() -> Iterator[Path]:
    """A temporary folder that the servers' user can enter."""
    with support.folder() as path:
        yield path


@pytest.fixture
def default_ports() -> Iterator[None]:
    """For a test in which haop chooses the ports: two at once would choose the same."""
    folder = os.open(Path(__file__).parent, os.O_RDONLY)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX)
        yield
    finally:
        os.close(folder)


@pytest.fixture
def no_engine(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """No Docker engine answers. The client's library forgets to close a socket that it could not connect."""
    warnings.filterwarnings("ignore", "unclosed <socket", ResourceWarning)  # until pytest resets it, after this test
    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent.sock")
    yield
    gc.collect()


def wheel(wanted: str, python: str, where: Path) -> Path:
    """The file of a package as that Python would get it; a skip, with its reason, where the index has none."""
    how = ("--no-deps", "--only-binary=:all:", f"--python-version={python}", "--quiet", "--dest", str(where))
    argv = (sys.executable, "-m", "pip", "download", wanted, *how)
    if (done := subprocess.run(argv, capture_output=True, text=True, check=False)).returncode:
        (pytest.fail if REQUIRED else pytest.skip)(f"{wanted} is not to be had here: {done.stderr[-300:]}")
    (file,) = where.glob("*.whl")
    return file


Haop = Callable[..., support.Finished]


@pytest.fixture
def haop(folder: Path) -> Haop:
    """Runs a haop command in the test's folder, within this process: `haop("-C", "shop", "status")`."""

    def run(*arguments: str, answer: str | None = None) -> support.Finished:
        before = Path.cwd()
        os.chdir(folder)
        try:
            done = CliRunner().invoke(app, [*arguments], input=answer)
        finally:
            os.chdir(before)
        if done.exception and not isinstance(done.exception, SystemExit):
            raise done.exception
        return support.Finished(done.exit_code, done.stdout, done.stderr)

    return run
