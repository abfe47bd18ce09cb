"""Checks of the test requirements, the random seed, and the shared fixtures."""

import atexit
import fcntl
import gc
import os
import pwd
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from haop.cli.app import app
from haop.clients.docker import clients
from haop.clients.postgres.binaries import installation
from haop.errors import HaopError
from haop.system import priority
from haop.system.clock import TIME_SCALE
from tests import support
from tests.core.state import undeclared
from tests.tiers.versions import MORE_POSTGRES, NEWEST, OLDEST

# In the environment, so that parallel test workers have the same values.
os.environ.pop("COLUMNS", None)  # haop's output has the same width wherever tests run
os.environ["HAOP_SIZING"] = "off"  # and a new project the same settings
os.environ["HAOP_GUARD_AT_BOOT"] = "off"  # No test may leave a unit or a line of the crontab on this machine.
if "HAOP_TEST_STATE" not in os.environ:  # private folders must not pile up in the developer's home
    os.environ["XDG_STATE_HOME"] = os.environ["HAOP_TEST_STATE"] = tempfile.mkdtemp(prefix="haop-state-")
    atexit.register(shutil.rmtree, os.environ["XDG_STATE_HOME"], ignore_errors=True)
    os.environ["XDG_DATA_HOME"] = tempfile.mkdtemp(prefix="haop-data-")  # nor the default folders for backups
    os.chmod(os.environ["XDG_DATA_HOME"], 0o755)  # noqa: PTH101, S103 - the servers' user must reach them
    atexit.register(shutil.rmtree, os.environ["XDG_DATA_HOME"], ignore_errors=True)
for address in ("NOTIFY_URLS", "HEARTBEAT_URL"):  # The developer's own must get no test.
    os.environ.pop(address, None)
SEED = int(os.environ.setdefault("SEED", str(random.SystemRandom().randrange(10**6))))
MAJORS = (OLDEST, NEWEST)
RUNTIMES = ("local", "compose")
# For a test whose code differs between the versions; others have only the newest.
both_majors = pytest.mark.parametrize("major", MAJORS, ids="pg{}".format, indirect=True)
REQUIRED = set(filter(None, os.environ.get("HAOP_REQUIRE", "").split(",")))


def pytest_configure() -> None:
    """A background shell may ignore SIGINT and SIGHUP; reset both, or every child would inherit that."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)


@pytest.hookimpl(tryfirst=True)  # before any fixture starts a guard
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Tests on servers shorten haop's policy waits (`clock.scaled`) to a quarter."""
    as_shipped = item.get_closest_marker("quick") or item.nodeid.startswith("tests/unit/")
    os.environ[TIME_SCALE] = "1" if as_shipped else "0.25"


@pytest.fixture(scope="module", autouse=True)
def _close_docker_clients() -> Iterator[None]:
    """As a command does at its end; tests also call haop's functions directly."""
    with clients.closing_new():
        yield


@pytest.fixture(scope="session", autouse=True)
def _normal_priority() -> Iterator[None]:
    """`haop guard run` in this process would give it real-time priority, which later tests' programs inherit.

    A Docker engine with that priority starts no container on a kernel with real-time group scheduling.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(
            priority, "raise_priority", lambda: nullcontext((priority.Priority(), priority.SchedulingDelay()))
        )
        yield


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    """After each test of CI on servers, while its cluster still runs, every file of stored state must be declared."""
    yield
    if item.get_closest_marker("core") or item.get_closest_marker("ci"):
        patterns = (f"haop-test-{os.getpid()}-*/{'*/' * depth}.haop" for depth in range(3))
        roots = {found.parent for pattern in patterns for found in Path(tempfile.gettempdir()).glob(pattern)}
        assert [path for root in roots for path in undeclared.in_project(root)] == [], "see haop/core/state/record.py"


def pytest_collection_finish() -> None:
    """Exclude the collected tests and the imported modules from garbage collection."""
    gc.freeze()


def pytest_report_header() -> list[str]:
    here = support.installed_majors()
    lines = [f"haop: seed {SEED} (SEED={SEED} repeats it), PostgreSQL here: {', '.join(map(str, here)) or 'none'}"]
    lines += [f"haop: skipping what needs PostgreSQL {major}: it is not here" for major in MAJORS if major not in here]
    lacking = {f"postgres{major}" for major in MAJORS if major not in here}
    if reason := compose_skip_reason():
        lines.append(f"haop: skipping what needs Docker Compose: {reason}")
        lacking.add("compose")
    if reason := hosts_skip_reason():
        lines.append(f"haop: skipping what needs several hosts: {reason}")
        lacking.add("hosts")
    if reason := other_users_skip_reason():
        lines.append(f"haop: skipping what another user runs: {reason}")
        lacking.add("other-users")
    if missing := lacking & REQUIRED:
        raise pytest.UsageError(f"HAOP_REQUIRE asks for {', '.join(sorted(missing))}, which this machine lacks")
    return lines


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """The marker `runtimes` gives the cases of the fixture `runtime`; `core="local"` marks one of them."""
    given = [str(marker.args[0]) for marker in metafunc.definition.iter_markers("parametrize")]
    if "runtime" not in metafunc.fixturenames or any("runtime" in names for names in given):
        return
    wanted = metafunc.definition.get_closest_marker("runtimes", pytest.mark.runtimes("local"))
    marks = {runtime: getattr(pytest.mark, name) for name, runtime in wanted.kwargs.items()}
    cases = [pytest.param(runtime, marks=marks.get(runtime, ())) for runtime in wanted.args]
    metafunc.parametrize("runtime", cases, indirect=True, scope="session")


@pytest.fixture
def default_timings(monkeypatch: pytest.MonkeyPatch) -> None:
    """haop waits as long as it does for a user."""
    monkeypatch.setenv(TIME_SCALE, "1")


@pytest.fixture(autouse=True)
def _seeded() -> None:
    random.seed(SEED)


@cache
def compose_skip_reason() -> str | None:
    """Why containers cannot be run here, or None."""
    try:
        here = support.compose_images()
    except HaopError as problem:
        return problem.message
    wanted = [*(f"postgres:{major}" for major in MAJORS), "redis:7", "python:3.15-slim"]
    wanted += ["haop-test-web:latest", "rclone/rclone:1", "python:3.15-slim-trixie"]
    missing = [image for image in wanted if image not in here]
    return f"no image {' and '.join(missing)} (.ci/docker makes them)" if missing else None


@cache
def other_users_skip_reason() -> str | None:
    """Why another user cannot run haop from here, or None."""
    if os.geteuid() != 0:
        return "only root can become another user"
    try:
        argv = (sys.executable, "-c", "import haop.core.project")
        done = subprocess.run(argv, cwd="/", capture_output=True, check=False, **as_nobody())
    except (OSError, LookupError) as problem:
        return f"nobody cannot run {sys.executable} ({problem})"
    return f"nobody cannot read {Path(__file__).parents[1]}" if done.returncode else None


def as_nobody() -> dict[str, Any]:
    """Arguments of `subprocess.run` that run a process as the user `nobody`."""
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


@pytest.fixture
def other_user() -> dict[str, Any]:
    """Arguments of `subprocess.run` for another user; skips, with the reason, if that user cannot run haop."""
    if reason := other_users_skip_reason():
        pytest.skip(reason)
    return as_nobody()


def require(major: int, runtime: str = "local") -> int:
    """Return the major version, or skip the test if the runtime lacks it."""
    if runtime != "local":
        require_compose()
    elif major not in support.installed_majors():
        pytest.skip(f"PostgreSQL {major} is not on this machine")
    return major


def require_bindir(major: int) -> Path:
    """The programs of any version, also of one that haop does not find by itself; skips the test without them."""
    if major in support.installed_majors():
        return installation(major).bindir
    if not (found := MORE_POSTGRES / str(major) / "bin").is_dir():
        pytest.skip(f"PostgreSQL {major} is not on this machine (.ci/more-postgres installs it)")
    return found


def require_image(major: int) -> str:
    """The name of an image of any version; skips the test without one."""
    require_compose()
    here = support.compose_images()
    found = [name for name in (f"postgres:{major}", f"haop-test-postgres:{major}") if name in here]
    return found[0] if found else pytest.skip(f"no image of PostgreSQL {major} (see .ci/more-postgres)")


def hosts_skip_reason() -> str | None:
    """Why hosts (namespaces with a Docker daemon and sshd) cannot be simulated here, or None."""
    if os.geteuid():
        return "only root can make namespaces with a network"
    missing = next((name for name in ("sshd", "unshare", "ip", "dockerd") if not shutil.which(name)), None)
    return f"{missing} is not installed" if missing else compose_skip_reason()


def require_hosts() -> None:
    """Skip the test if hosts cannot be simulated."""
    if reason := hosts_skip_reason():
        pytest.skip(f"several hosts: {reason}")


def require_compose() -> None:
    """Skip the test if containers cannot be run."""
    if reason := compose_skip_reason():
        pytest.skip(f"Docker Compose: {reason}")


@pytest.fixture(scope="session")
def runtime(request: pytest.FixtureRequest) -> str:
    """Local processes, unless the marker `runtimes` names others."""
    if request.param != "local":
        require_compose()
    return str(request.param)


@pytest.fixture
def major(request: pytest.FixtureRequest) -> int:
    """The newest version of PostgreSQL; with `both_majors` also the oldest."""
    runtime = request.getfixturevalue("runtime") if "runtime" in request.fixturenames else "local"
    return require(getattr(request, "param", NEWEST), runtime)


@pytest.fixture
def folder() -> Iterator[Path]:
    """A temporary folder that the servers' user can enter."""
    with support.folder() as path:
        yield path


@pytest.fixture
def default_ports() -> Iterator[None]:
    """Serialises tests in which haop chooses the ports: two at once would choose the same."""
    folder = os.open(Path(__file__).parent, os.O_RDONLY)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX)
        yield
    finally:
        os.close(folder)


@pytest.fixture
def no_docker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", "unix:///nonexistent.sock")


def wheel(wanted: str, python: str, where: Path) -> Path:
    """Download a package's wheel for that Python version; skips, with the reason, if the index has none."""
    how = ("--no-deps", "--only-binary=:all:", f"--python-version={python}", "--quiet", "--dest", str(where))
    argv = (sys.executable, "-m", "pip", "download", wanted, *how)
    if (done := subprocess.run(argv, capture_output=True, text=True, check=False)).returncode:
        (pytest.fail if REQUIRED else pytest.skip)(f"{wanted} is not to be had here: {done.stderr[-300:]}")
    (file,) = where.glob("*.whl")
    return file


Haop = Callable[..., support.CommandResult]


@pytest.fixture
def haop(folder: Path) -> Haop:
    """Runs a haop command in the test's folder, within this process: `haop("-C", "shop", "status")`."""

    def run(*arguments: str, answer: str | None = None) -> support.CommandResult:
        before = Path.cwd()
        os.chdir(folder)
        try:
            done = CliRunner().invoke(app, [*arguments], input=answer)
        finally:
            os.chdir(before)
        if done.exception and not isinstance(done.exception, SystemExit):
            raise done.exception
        return support.CommandResult(done.exit_code, done.stdout, done.stderr)

    return run
