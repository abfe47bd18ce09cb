"""The demo application for a cluster of local processes: start it, request pages during the drill, stop it."""

import signal
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from importlib.util import find_spec
from itertools import islice
from pathlib import Path

from haop.addons.connect import dsn
from haop.addons.web.config import demo_folder
from haop.addons.web.records import DEMO_FILES
from haop.clients.web import WebClient
from haop.core.cluster import Cluster
from haop.core.operations.init import free_ports
from haop.errors import ConnectionFailed, DeadlineExceeded, HaopError, Refused
from haop.system import files, pids
from haop.system.programs import run, spawn
from haop.system.waiting import wait_until

_REQUIRED_PACKAGES = ("django", "gunicorn", "redis")
_HOST, _FIRST_PORT = "127.0.0.1", 8000
_LIVE, _LIST = "/api/health/live", "/"
_START_SECONDS, _STOP_SECONDS, _ANSWER_SECONDS = 30.0, 15.0, 10.0
_PACE_SECONDS = 0.05  # leaves enough CPU time for the drill's own clients


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """The running application."""

    port: int
    pid: int
    process: str | None  # the process's identity: process IDs are reused
    log: Path

    @property
    def url(self) -> str:
        """The URL of its first page."""
        return f"http://{_HOST}:{self.port}/"


@dataclass(slots=True)
class Pages:
    """The results of requests for the list page."""

    requested: int = 0
    failed: int = 0
    slowest_seconds: float = 0.0
    problem: str | None = None  # of the first failed request


def require() -> None:
    """Check that the application can start.

    Raises:
        Refused: a Python package is not installed.
    """
    if missing := [name for name in _REQUIRED_PACKAGES if not find_spec(name)]:
        packages = "django psycopg-pool gunicorn redis"
        raise Refused(
            f"the demo application needs Python packages that are not installed: {', '.join(missing)}",
            hint=f"pipx inject haop {packages} (without pipx: pip install {packages})",
        )


def prepare(cluster: Cluster) -> None:
    """Create the application's tables and first items, if they are missing."""
    folder = DEMO_FILES.path(cluster.project)
    folder.mkdir(mode=0o700, exist_ok=True)
    _url_file(cluster).touch(mode=0o600)
    _url_file(cluster).write_text(
        dsn.libpq(dsn.target(cluster, read=False, network=False, show_password=True)), encoding="utf-8"
    )
    for command in (("migrate", "--noinput", "--verbosity", "0"), ("seed",)):
        run((sys.executable, "manage.py", *command), environment=_environment(cluster), cwd=demo_folder())


def start(cluster: Cluster) -> Site:
    """Start the application on a free local port, and wait until it answers.

    Raises:
        HaopError: the application exited, or does not answer.
    """
    port, log = free_ports(1, _FIRST_PORT), DEMO_FILES.path(cluster.project) / "log"
    environment = {**_environment(cluster), "HOST": _HOST, "PORT": str(port)}
    argv = (sys.executable, "-m", "gunicorn", "laboratory.wsgi")
    pid = spawn(argv, log=log, environment=environment, cwd=demo_folder())
    site = Site(port=port, pid=pid, process=pids.identity(pid), log=log)
    try:
        wait_until(lambda: _answers(site), deadline=_START_SECONDS, pause=0.05, waiting_for="the application to answer")
    except BaseException as error:
        stop_site(site)
        if isinstance(error, DeadlineExceeded):
            raise HaopError(f"{error.message}; the end of its log: {_log_tail(log)}") from None
        raise
    return site


@contextmanager
def requesting_pages(site: Site) -> Iterator[Pages]:
    """Request the list page repeatedly during the block."""
    pages, stop = Pages(), threading.Event()

    def read() -> None:
        while not stop.wait(_PACE_SECONDS):
            started = time.monotonic()
            problem = _problem(site.port, _LIST)
            pages.slowest_seconds = max(pages.slowest_seconds, time.monotonic() - started)
            pages.requested += 1
            if problem:
                pages.failed += 1
                pages.problem = pages.problem or problem

    reader = threading.Thread(target=read, name="haop-demo-reader", daemon=True)
    reader.start()
    try:
        yield pages
    finally:
        stop.set()
        reader.join()


def stop_site(site: Site) -> None:
    """Stop the application after it has answered the current requests."""
    pids.send_signal(site.pid, site.process, signal.SIGTERM)
    try:
        _await_exit(site)
    except DeadlineExceeded:
        pids.send_signal(site.pid, site.process, signal.SIGKILL)  # its workers then exit by themselves
        _await_exit(site)


def is_live(port: int) -> bool:
    """Return whether the application answers at this port of the machine, with or without its databases."""
    return _problem(port, _LIVE) is None


def _await_exit(site: Site) -> None:
    wait_until(
        lambda: not pids.is_running(site.pid, site.process),
        deadline=_STOP_SECONDS,
        waiting_for=f"the application (process {site.pid}) to end",
    )


def _url_file(cluster: Cluster) -> Path:
    """The file with the database URL, password included."""
    return DEMO_FILES.path(cluster.project) / "database_url"


def _environment(cluster: Cluster) -> Mapping[str, str]:
    """The application's environment. It has no secrets, and keeps Python from writing into the installation."""
    return {
        "DATABASE_URL_FILE": str(_url_file(cluster)),
        "PYTHONPATH": str(files.PACKAGE.parent),
        "PYTHONDONTWRITEBYTECODE": "1",
    }


def _answers(site: Site) -> bool:
    if not pids.is_running(site.pid, site.process):
        raise HaopError(f"the application ended at startup: {_log_tail(site.log)}")
    return is_live(site.port)


def _problem(port: int, path: str) -> str | None:
    """Why the page could not be read; None if it could. Uses no proxy."""
    try:
        with closing(WebClient(_ANSWER_SECONDS)) as client:
            status = client.request("GET", f"http://{_HOST}:{port}{path}").status
    except ConnectionFailed as error:
        return error.message
    return None if status == 200 else f"HTTP status {status}"


def _log_tail(log: Path) -> str:
    if not log.exists():
        return "empty"
    with log.open("rb") as file:
        lines = [*islice(files.newest_first(file), 3)]
    return " / ".join(line.decode(errors="replace").strip() for line in reversed(lines)) or "empty"
