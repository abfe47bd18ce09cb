"""Runs external programs, and defers Ctrl-C. The only module that uses `subprocess`."""

import logging
import os
import select
import shlex
import signal
import subprocess
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO, Any
from uuid import uuid4

from haop.errors import CommandFailed
from haop.system.clock import TIME_SCALE
from haop.system.privileges import RunAs

_LOG = logging.getLogger(__name__)
_CLEANUP_SECONDS = 5.0  # for a program that haop interrupts
_POLL_SECONDS = 0.1
_STARTERS: list[ThreadPoolExecutor] = []  # see `keep_priority`

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass(frozen=True, slots=True)
class Completed:
    """The output of a program that succeeded."""

    argv: tuple[str, ...]
    stdout: str
    stderr: str


def run(
    argv: Sequence[str],
    *,
    run_as: RunAs | None = None,
    environment: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    timeout: float | None = 60.0,
    stdin: str | None = None,
) -> Completed:
    """Run a program to its end, with the text `stdin` as its input, and return its output.

    Raises:
        CommandFailed: it could not be started, took longer than `timeout` seconds, or failed.
    """
    started = time.monotonic()
    source = subprocess.DEVNULL if stdin is None else subprocess.PIPE
    try:
        with _started(argv, environment, cwd, stdin=source, stderr=subprocess.PIPE, **_identity(run_as)) as child:
            out, errors = child.communicate(stdin, timeout=timeout)
    except subprocess.TimeoutExpired as error:
        raise CommandFailed(f"{argv[0]} did not finish within {timeout:g} s") from error
    _LOG.debug("%s  %.3f s, code %d", shlex.join(argv), time.monotonic() - started, child.returncode)
    if child.returncode:
        last_lines = (errors.strip() or out.strip()).splitlines()[-3:]
        raise _failure(argv[0], child.returncode, last_lines)
    return Completed(tuple(argv), out, errors)


def watch(
    argv: Sequence[str],
    report: Callable[[str], None],
    *,
    environment: Mapping[str, str] | None = None,
    cwd: Path | None = None,
) -> None:
    """Run a program without a time limit, and pass on each line as the program prints it.

    Raises:
        CommandFailed: it could not be started, or failed.
    """
    lines: deque[str] = deque(maxlen=3)
    started = time.monotonic()
    with _started(argv, environment, cwd, stderr=subprocess.STDOUT) as child:
        assert child.stdout
        for line in child.stdout:
            if text := line.strip():
                lines.append(text)
                report(text)
    _LOG.debug("%s  %.3f s, code %d", shlex.join(argv), time.monotonic() - started, child.returncode)
    if child.returncode:
        raise _failure(argv[0], child.returncode, lines)


def stream(
    argv: Sequence[str],
    report: Callable[[str], None],
    *,
    run_as: RunAs | None = None,
    environment: Mapping[str, str] | None = None,
    cwd: Path | None = None,
) -> Generator[bytes]:
    """Run a program without a time limit, and stream its stdout; `report` receives each line of stderr.

    Its stdin is closed when this process exits, so that the program can detect that.

    Raises:
        CommandFailed: it could not be started, or failed.
    """
    lines: deque[str] = deque(maxlen=3)
    with _started(argv, environment, cwd, stdin=subprocess.PIPE, stderr=subprocess.PIPE, **_identity(run_as)) as child:
        assert child.stdout
        assert child.stderr

        def read_stderr(errors: Iterable[str]) -> None:
            for line in map(str.strip, errors):
                lines.append(line)
                report(line)

        reader = threading.Thread(target=read_stderr, args=(child.stderr,), name=f"errors of {argv[0]}")
        reader.start()
        try:
            while chunk := child.stdout.buffer.read1(2**17):  # type: ignore[attr-defined]  # a text file has one
                yield chunk
        finally:
            assert child.stdin
            child.stdin.close()  # EOF asks the program to exit early
            reader.join()
    if child.returncode:
        raise _failure(argv[0], child.returncode, lines)


def _failure(program: str, returncode: int, last_lines: Iterable[str]) -> CommandFailed:
    output = " / ".join(last_lines) or "no output"
    error = CommandFailed(f"{program} failed with exit code {returncode}: {output}", output=output)
    error.returncode = returncode
    return error


@contextmanager
def _started(
    argv: Sequence[str], environment: Mapping[str, str] | None, cwd: Path | None, **options: Any
) -> Iterator[subprocess.Popen[str]]:
    """Start a program without haop's terminal; it does not outlive this block, also after Ctrl-C.

    Another user's program could type into the terminal (TIOCSTI of ioctl_tty(2)), and root's shell reads from there.
    """
    with ExitStack() as stack:
        with defer_signals():  # an interrupt before the program is registered would leave it running
            try:
                child = _start(
                    argv,
                    stdout=subprocess.PIPE,
                    encoding="utf-8",
                    errors="replace",
                    env=_environment(environment),
                    cwd=cwd,
                    start_new_session=True,
                    **{"stdin": subprocess.DEVNULL, **options},
                )
            except OSError as error:
                raise CommandFailed(f"cannot run {argv[0]}: {error.strerror}") from error
            stack.enter_context(child)
            stack.push(partial(_terminate, child))
        yield child


def _terminate(child: subprocess.Popen[str], kind: type[BaseException] | None, *_: object) -> None:
    """Kill an interrupted program with all its children. It gets time to clean up, unless it timed out."""
    if kind:
        signals = (signal.SIGKILL,) if kind is subprocess.TimeoutExpired else (signal.SIGINT, signal.SIGKILL)
        for number in signals:
            with suppress(ProcessLookupError):
                os.killpg(child.pid, number)
            with suppress(subprocess.TimeoutExpired):
                child.wait(_CLEANUP_SECONDS)


@contextmanager
def supervised(argv: Sequence[str], *, environment: Mapping[str, str], ready: str) -> Iterator[None]:
    """Run a program while the context is open, and restart it if it exits. It is killed if this process dies.

    Args:
        argv: the program.
        environment: replaces that of haop.
        ready: the line that the program prints when it is ready.

    Raises:
        CommandFailed: it could not be started, or exited before it was ready; includes its message.
    """
    # A shell waits for EOF on stdin, then kills its process group: the program itself may ignore EOF.
    script = """ended=$1; shift
        while :; do "$@" </dev/null 2>&1; echo "$ended"; sleep 1; done &
        exec >/dev/null; cat; kill 0"""
    exit_marker = f"ended {uuid4()}"
    lines: deque[str] = deque(maxlen=3)
    with _start(
        ("sh", "-c", script, "sh", exit_marker, *argv),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env=_environment(environment),
        encoding="utf-8",
        errors="replace",
        start_new_session=True,
    ) as child:
        assert child.stdin
        assert child.stdout
        try:
            for line in map(str.strip, child.stdout):
                if line == ready:
                    break
                if line == exit_marker:
                    raise CommandFailed(f"{argv[0]} failed: {' / '.join(lines) or 'no output'}")
                lines.append(line)
            yield
        finally:
            child.stdin.close()


def run_in_terminal(
    argv: Sequence[str],
    *,
    environment: Mapping[str, str],
    stdin: IO[bytes] | None = None,
    on_stderr: Callable[[bytes], None] | None = None,
) -> int:
    """Give the terminal to a program and return its exit code. Ctrl-C reaches only the program.

    Args:
        argv: the program.
        environment: replaces that of haop.
        stdin: replaces haop's standard input.
        on_stderr: receives a copy of all that the program writes to the file or pipe of standard error.

    Raises:
        CommandFailed: it could not be started.
    """
    pipes = {}
    if on_stderr:
        pipes = {"stderr": subprocess.PIPE}
        if os.path.sameopenfile(1, 2) and not os.isatty(1):  # one pipe keeps the order of both
            pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    before = signal.signal(signal.SIGINT, _ignore)  # a handler, unlike SIG_IGN, is not inherited
    try:
        with _start(argv, env=dict(environment), stdin=stdin, **pipes) as child:
            try:
                if on_stderr:
                    _relay_stderr(child, on_stderr)
                return child.wait()
            except BaseException:  # haop itself is exiting
                child.terminate()
                child.wait()
                raise
    except OSError as error:
        raise CommandFailed(f"cannot run {argv[0]}: {error.strerror}") from error
    finally:
        signal.signal(signal.SIGINT, before)


def _relay_stderr(child: subprocess.Popen[str], on_stderr: Callable[[bytes], None]) -> None:
    """Copy a program's pipe to standard error. If that fails, close it: the program gets SIGPIPE as without haop."""
    pipe = child.stderr or child.stdout
    assert pipe
    with suppress(OSError), pipe:
        while True:
            has_exited = child.poll() is not None
            if select.select([pipe], [], [], _POLL_SECONDS)[0]:
                data = os.read(pipe.fileno(), 2**16)
                if not data:
                    return
                on_stderr(data)
                while data:
                    data = data[os.write(2, data) :]
            elif has_exited:  # a process in the background keeps the pipe open
                return


def _ignore(_number: int, _frame: object) -> None:
    """Ignore a signal: Ctrl-C is meant for the program in the foreground."""


def spawn(
    argv: Sequence[str],
    *,
    log: Path | int,
    run_as: RunAs | None = None,
    environment: Mapping[str, str] | None = None,
    cwd: Path | None = None,
) -> int:
    """Start a program that outlives haop, in its own session, and return its process ID.

    Its output is appended to the file `log`, or written to that descriptor. It has no terminal, so Ctrl-C in haop's
    terminal does not reach it.
    """
    with log.open("ab") if isinstance(log, Path) else nullcontext(log) as output:
        child = _start(
            argv,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=_environment(environment),
            cwd=cwd,
            start_new_session=True,
            **_identity(run_as),
        )
    _LOG.debug("%s  runs as process %d", shlex.join(argv), child.pid)
    # Without an exit code, Popen would warn that the program still runs.
    child.returncode = 0
    return child.pid


def keep_priority() -> None:
    """Make programs that are started later inherit this thread's current priority, even if that changes.

    A program inherits it from the thread that starts it. SCHED_RESET_ON_FORK would reset new threads, too.
    """
    starter = ThreadPoolExecutor(1, "starter")
    starter.submit(int).result()  # the pool creates its thread for the first task
    _STARTERS.append(starter)


def _start(argv: Sequence[str], **options: Any) -> subprocess.Popen[str]:
    start = partial(subprocess.Popen, argv, **options)
    return _STARTERS[0].submit(start).result() if _STARTERS else start()


def reap(pid: int) -> None:
    """Collect the exit status of a child process that has exited, so that it does not stay a zombie."""
    try:
        os.waitpid(pid, os.WNOHANG)
    except ChildProcessError:
        return


def _environment(extra: Mapping[str, str] | None) -> dict[str, str]:
    """Return a small, predictable environment for a program.

    Programs print English, and the operator's PG* variables have no effect.
    """
    kept = {key: os.environ[key] for key in ("PATH", "TZ", "LD_LIBRARY_PATH", TIME_SCALE) if key in os.environ}
    return {**kept, "LC_ALL": "C", **(extra or {})}


def _identity(run_as: RunAs | None) -> dict[str, Any]:
    if run_as is None or not run_as.switches:
        return {"umask": 0o077}
    return {"user": run_as.uid, "group": run_as.gid, "extra_groups": [], "umask": 0o077}


@contextmanager
def defer_signals() -> Iterator[None]:
    """Delay the signals that arrive within this block until its end. Python interrupts only the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    received: list[int] = []
    before = {number: signal.getsignal(number) for number in _SIGNALS}
    try:
        for number in _SIGNALS:
            signal.signal(number, lambda number, _frame: received.append(number))
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])
