"""The running guard: its lock, status file, start and stop. At most one runs per cluster."""

import hashlib
import os
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Any

import haop
from haop.core.cluster import Cluster
from haop.core.project import CONFIG, ENV, Project, guard_hold, locks
from haop.errors import DeadlineExceeded, HaopError, Refused
from haop.guard import own_container, own_copy, service
from haop.guard.config import STOP_SECONDS
from haop.guard.records import GUARD_LOG, GUARD_STATUS, ROTATED_GUARD_LOG
from haop.model.config import limits
from haop.system import package, pids, state_file
from haop.system.clock import current_moment
from haop.system.priority import Priority
from haop.system.programs import spawn
from haop.system.waiting import wait_until

# The status of an idle guard, written every five seconds; an action may take much longer.
IDLE = "watches"
STALLED_SECONDS = 20.0
# `stop` sends it first, so that the guard can tell a command from a shutdown. A guard that is starting may ignore it.
PLANNED_STOP = signal.SIGINT
_BETWEEN_SIGNALS_SECONDS = 2.0
START_SECONDS = 120.0  # The first guard after an update or a boot copies haop.
_LOG_LIMIT = 2**20
_DEFAULT_PRIORITY = Priority()

# Not the whole environment: the guard outlives the shell, and has no use for that shell's other secrets.
_PREFIXES = ("HAOP_", "DOCKER_")
_REGISTRY_CREDENTIALS = "DOCKER_AUTH_CONFIG"  # the guard pulls no image
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY")
_NAMES = frozenset(
    {
        "PATH",
        "LD_LIBRARY_PATH",
        "PYTHONPATH",
        "TZ",
        "TMPDIR",
        "HOME",
        "XDG_CONFIG_HOME",
        "XDG_RUNTIME_DIR",  # Docker's current context and plugins; rootless Docker
        "SSH_AUTH_SOCK",
        *_PROXIES,
        *map(str.lower, _PROXIES),
    }
)
# Each names one file or folder. The guard's working directory is not that of the command.
_PATHS = frozenset(
    {
        "HAOP_PG_BINDIR",
        "DOCKER_CONFIG",
        "DOCKER_CERT_PATH",
        "SSL_CERT_FILE",
        "REQUESTS_CA_BUNDLE",
        "CURL_CA_BUNDLE",
    }
)
_INHERITED = _NAMES | _PATHS | {"SSL_CERT_DIR"}


@dataclass(frozen=True, slots=True, kw_only=True)
class GuardProcess:
    """A running guard."""

    pid: int
    process: str | None  # distinguishes it from other processes that had the same pid
    since: str  # ISO 8601, UTC
    runs_with: str  # a digest of haop, haop.toml, .env and HAOP_PG_BINDIR
    version: str = ""  # of haop
    code: str = ""  # the digest of haop's package
    copy: Path | None = None  # the copy of haop from which a process runs
    boot: str = ""  # the boot that `began` is counted from
    began: float = 0.0
    priority: Priority = _DEFAULT_PRIORITY
    is_service: bool = False


class GuardLock:
    """The lock that makes this process the guard. The lock is its file: a guard whose file is removed loses it."""

    def __init__(self, project: Project, record: Mapping[str, Any]) -> None:
        self._project = project
        self._record = record
        self._opened = ExitStack()
        self._lock: locks.HeldLock | None = None

    def acquire(self) -> bool:
        """Take the lock; False if another process holds it."""
        with ExitStack() as opened:
            path = guard_hold.lock_file(self._project)
            lock = locks.locked(self._project.records.parent, path, self._record, keep_file=True)
            if (acquired := opened.enter_context(lock)) is None:
                return False
            self._opened.close()
            self._opened, self._lock = opened.pop_all(), acquired
        return True

    def keep(self) -> bool:
        """Return whether this process still holds the lock. If its file was removed, try to take the lock again.

        Raises:
            OSError: the file cannot be created; no other process can create it either.
        """
        return (self._lock is not None and self._lock.is_current()) or self.acquire()

    def release(self) -> None:
        self._opened.close()


@contextmanager
def hold_lock(project: Project, priority: Priority = _DEFAULT_PRIORITY) -> Iterator[GuardLock]:
    """Hold the guard lock while the context is open.

    Raises:
        Refused: another guard is running.
    """
    now = current_moment()
    record = {
        "since": now.wall.isoformat(timespec="seconds"),
        "runs_with": _digest(project),
        "boot": now.boot,
        "began": now.seconds,
        "priority": asdict(priority),
        "version": haop.__version__,
        "code": package.digest(),
        "copy": str(own_copy.of_this_process() or ""),
        "service": own_container.is_service(project),
    }
    lock = GuardLock(project, record)
    if not lock.acquire():
        other = running_guard(project)
        process = f"process {other.pid} since {other.since}" if other else "another process"
        raise Refused(
            f"a guard is already running for this cluster: {process}",
            hint="haop guard status; to end it: haop guard stop",
        )
    try:
        yield lock
    finally:
        lock.release()


def running_guard(project: Project) -> GuardProcess | None:
    """Return the running guard; None if there is none."""
    record = locks.holder(guard_hold.lock_file(project))
    if not record or "since" not in record:
        return None
    return GuardProcess(
        pid=record["pid"],
        process=record.get("process"),
        since=str(record["since"]),
        runs_with=str(record.get("runs_with")),
        boot=str(record.get("boot")),
        began=float(record.get("began") or 0.0),
        priority=Priority.parse(record.get("priority")),
        version=str(record.get("version") or ""),
        code=str(record.get("code") or ""),
        copy=Path(record["copy"]) if record.get("copy") else None,
        is_service=bool(record.get("service")),
    )


def write_status(project: Project, status: Mapping[str, Any]) -> None:
    """Write the guard's current activity and its heartbeat.

    Raises:
        OSError: the file cannot be written.
    """
    now = current_moment()
    document = {
        "at": now.wall.isoformat(timespec="milliseconds"),
        "pid": os.getpid(),
        "boot": now.boot,
        "beat": now.seconds,
        **status,
    }
    GUARD_STATUS.write(project, document)


def status_of(project: Project, guard: GuardProcess) -> Mapping[str, Any]:
    """Return the last status of this guard; empty if it has written none yet."""
    document = last_status(project)
    return document if document.get("pid") == guard.pid else {}


def forget_status(project: Project) -> None:
    """Remove the last status, with the primary's WAL position and the problems in it."""
    GUARD_STATUS.remove(project)


def last_status(project: Project) -> Mapping[str, Any]:
    """Return the last status of any guard, running or not; empty if there is none."""
    return GUARD_STATUS.read_if_intact(project) or {}


def stalled(project: Project, guard: GuardProcess) -> str | None:
    """Return why a running guard does not work; None if it works."""
    if pids.is_stopped(guard.pid):
        return f"process {guard.pid} is stopped by a signal"
    status, now = status_of(project, guard), current_moment()
    boot, beat = (status["boot"], status["beat"]) if "beat" in status else (guard.boot, guard.began)
    silent = now.seconds - float(beat)
    if boot == now.boot and silent > STALLED_SECONDS and status.get("doing", IDLE) == IDLE:
        return f"process {guard.pid} has not reported for {silent:.0f} s"
    return None


def runtime_problem(project: Project, guard: GuardProcess) -> str | None:
    """Return why a running guard cannot fence or start the nodes; None if it has found no such problem."""
    problem = status_of(project, guard).get("runtime_problem")
    return str(problem) if problem else None


def works(project: Project, guard: GuardProcess) -> bool:
    """Return whether a running guard could fail over."""
    return not (stalled(project, guard) or runtime_problem(project, guard))


def runs_older_code(guard: GuardProcess) -> bool:
    """Return whether the guard runs a lower version than this process, or is a process with an outdated copy."""
    if guard.version != haop.__version__:
        from packaging.version import Version  # noqa: PLC0415 - the versions are nearly always the same

        return Version(guard.version or "0") < Version(haop.__version__)
    return not guard.is_service and (guard.code != package.digest() or _has_outdated_copy(guard))


def ensure(project: Project) -> GuardProcess | None:
    """Ensure that a guard runs with the current haop.toml and .env, or that none runs if haop.toml disables it.

    Raises:
        HaopError: the guard did not start.
    """
    running = running_guard(project)
    if running and project.spec.guard.enabled and is_current(project, running) and works(project, running):
        return running
    stop(project)  # also one that has lost its lock
    if not project.spec.guard.enabled:
        return None
    if project.spec.guard_is_service:
        return service.start(Cluster.of(project), partial(running_guard, project))
    path = log(project)
    state_file.make_folder(path.parent)
    if path.exists() and path.stat().st_size > _LOG_LIMIT:
        path.replace(ROTATED_GUARD_LOG.path(project))
    path.touch(mode=0o600)
    before = path.stat().st_size
    pid = spawn(argv(project), log=path, environment=inherited_environment(), cwd=Path("/"))
    identity = pids.identity(pid)

    def started() -> GuardProcess | None:
        if not pids.is_running(pid, identity) and not running_guard(project):
            output = path.read_bytes()[before:].decode(errors="replace").strip() or "no output"
            raise HaopError(f"the guard ended at startup: {output}", hint="run it in the foreground: haop guard run")
        return running_guard(project)

    return wait_until(started, deadline=START_SECONDS, pause=0.02, waiting_for="the guard to start", hint=f"see {path}")


def is_current(project: Project, guard: GuardProcess | None) -> bool:
    """Return whether the guard runs with the current code, haop.toml and .env; True if there is no guard."""
    if guard is None:
        return True
    has_same_files = guard.runs_with == _digest(project) and not _has_outdated_copy(guard)
    return has_same_files and guard.is_service == project.spec.guard_is_service


def _has_outdated_copy(guard: GuardProcess) -> bool:
    with suppress(PermissionError):  # It is in the home of the guard's user.
        return guard.copy is not None and not own_copy.is_up_to_date(guard.copy)
    return False


def stop(project: Project) -> GuardProcess | None:
    """Stop the guard after its current action; returns the stopped guard.

    A guard whose lock file was removed is found in the process table, and stopped as well.

    Raises:
        DeadlineExceeded: it is still running.
    """
    running = running_guard(project)
    if project.spec.guard_is_service or (running and running.is_service):
        service.stop(Cluster.of(project))
    targets = {running.pid: running.process} if running and not running.is_service else {}
    for pid in pids.find_by_arguments(argv(project)[1:], project.root):
        targets.setdefault(pid, pids.identity(pid))
    for pid, process in targets.items():
        _end_process(pid, process, log(project))
    return running


def _end_process(pid: int, process: str | None, log_file: Path) -> None:
    """Signal a guard, and wait for its end.

    A guard that is starting may ignore the first signal, and one of 0.5.0 can hang if both arrive together.
    """
    await_end = partial(
        wait_until,
        partial(pids.has_exited, pid, process),
        waiting_for=f"the guard (process {pid}) to end",
        hint=f"see {log_file}; last resort: kill -9 {pid}",
    )
    pids.send_signal(pid, process, PLANNED_STOP)
    pids.send_signal(pid, process, signal.SIGCONT)  # a stopped process handles a signal only when it continues
    try:
        await_end(deadline=_BETWEEN_SIGNALS_SECONDS)
    except DeadlineExceeded:
        pids.send_signal(pid, process, signal.SIGTERM)
        await_end(deadline=STOP_SECONDS)


def require_guard(project: Project) -> None:
    """Raise `Refused` if the deployment has no guard."""
    if not project.spec.deployment.has_guard:
        raise Refused(limits.GUARD.reason, hint=limits.GUARD.instead)


def argv(project: Project) -> tuple[str, ...]:
    """Return the command line of a guard in the background; it imports nothing from its working directory."""
    return (sys.executable, "-P", "-m", "haop.cli.guard_process", str(project.root))


def log_hint(project: Project) -> str:
    """Return where the guard's log is."""
    return service.LOG_HINT if project.spec.guard_is_service else str(log(project))


def log(project: Project) -> Path:
    """Return the log file of a guard in the background."""
    return GUARD_LOG.path(project)


def inherited_environment() -> dict[str, str]:
    """Return the environment variables that a guard inherits.

    Values may be secret, such as a password in a proxy URL.
    """
    return {
        name: str(Path(value).absolute()) if value and name in _PATHS else value
        for name, value in sorted(os.environ.items())
        if (name in _INHERITED or name.startswith(_PREFIXES)) and name != _REGISTRY_CREDENTIALS
    }


def _digest(project: Project) -> str:
    bindir = "" if project.spec.guard_is_service else inherited_environment().get("HAOP_PG_BINDIR", "")
    code = package.digest() + bindir
    parts = [os.fsencode(code), *((project.source / name).read_bytes() for name in (CONFIG, ENV))]
    return hashlib.sha256(b"\0".join(parts)).hexdigest()
