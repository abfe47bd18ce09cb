"""Mutual exclusion between commands and the guard, and pauses of the guard.

The right to move the primary is a kernel lock (`guard/acting` among the records). A command holds it while it stops,
starts or moves a primary; the guard takes it for each action. It is released when its holder exits. A waiter holds
`guard/next`, and so comes before the guard's next action. For other nodes than the primary, see `claims.py`.
"""

import signal
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from haop.core.project import Project, actor, locks
from haop.core.state import mirror
from haop.core.state.record import Damaged
from haop.core.state.records.failover import (
    ACTING_LOCK,
    GUARD_LOCK,
    KEPT_PAUSE,
    PAUSE,
    PROMOTION_LOCK,
    QUEUE_LOCK,
    Pause,
)
from haop.errors import DeadlineExceeded
from haop.system import pids, state_file
from haop.system.clock import SYSTEM_CLOCK, Moment, current_moment
from haop.system.files import sync_folder
from haop.system.waiting import wait_until

_WAIT_SECONDS = 120.0
_PROMOTION_SECONDS = 10.0  # a drill that is itself stopped must not prevent a failover
_GUARD = "guard"
_holds_until_primary: dict[Path, ExitStack] = {}  # by project


def create_lock_files(project: Project) -> None:
    """Create the lock files with which commands and the guard exclude each other, before the disk can fill up.

    Raises:
        OSError: a file cannot be created.
    """
    path = ACTING.path(project)
    state_file.make_folder(path.parent)
    path.touch(mode=0o644)
    QUEUE_LOCK.path(project).touch(mode=0o644)


@contextmanager
def guard_may_act(project: Project) -> Iterator[bool]:
    """Try to take the lock for changing the primary, without waiting; yield whether the guard has got the lock.

    The guard does not get it while another process or thread waits for it, or the state directory is lost. While the
    guard has it, no command stops, starts or switches the primary.
    """
    if locks.holder(QUEUE_LOCK.path(project)) or project.is_state_directory_lost:
        yield False
        return
    with locks.locked(project.records.parent, ACTING.path(project), {"command": _GUARD}, keep_file=True) as acquired:
        yield acquired is not None


@contextmanager
def acquire_for_guard(project: Project, seconds: float) -> Iterator[None]:
    """Wait for the lock for changing the primary, and hold it during the context, for another thread of the guard.

    Raises:
        DeadlineExceeded: the guard's current action, or a command, did not end within so many seconds.
    """
    waiting_for = "a command of haop, or the guard's present action, to end"
    with _acquire_queued(project, ACTING.path(project), {"command": _GUARD}, seconds, waiting_for):
        yield


def hold(project: Project, command: str | None = None) -> AbstractContextManager[None]:
    """Return a context in which the guard does not act; entering it waits for the guard's current action to end.

    The same process may open it again. The default name is that of the command which holds the project's lock.

    Raises:
        DeadlineExceeded: the guard's action did not end.
    """
    return ACTING.held(project, command or locks.COMMAND.command(project) or "up")


@contextmanager
def hold_until_primary(project: Project) -> Iterator[None]:
    """Keep the guard from acting until the context ends or `end_hold_until_primary` reports a writable primary.

    This is for a command that leaves the start of the primary to `haop up`.
    """
    is_outermost = project.root not in _holds_until_primary
    try:
        if project.spec.deployment.has_guard:
            _holds_until_primary.setdefault(project.root, ExitStack()).enter_context(hold(project))
        yield
    finally:
        if is_outermost:
            end_hold_until_primary(project)


def end_hold_until_primary(project: Project) -> None:
    """Let the guard act again after `hold_until_primary`, because the primary accepts writes."""
    if held := _holds_until_primary.pop(project.root, None):
        held.close()


def await_action(project: Project) -> None:
    """Wait until the guard's current action has ended.

    Raises:
        DeadlineExceeded: it did not.
    """
    with hold(project):
        pass


def _acquire_for_command(project: Project, path: Path, command: str) -> ExitStack:
    record = {"command": command, "actor": actor(), "since": SYSTEM_CLOCK.now().isoformat()}
    return _acquire_queued(project, path, record, _WAIT_SECONDS, "the guard to finish its current act")


def _acquire_queued(
    project: Project, path: Path, record: Mapping[str, str], seconds: float, waiting_for: str
) -> ExitStack:
    """Wait for the lock at `path` and take it, holding the queue lock while waiting.

    `flock` has no order of its own: the guard would take it again before a waiter has woken.
    """

    def take(file: Path) -> ExitStack | None:
        with ExitStack() as opened:
            acquired = opened.enter_context(locks.locked(project.records.parent, file, record, keep_file=True))
            return opened.pop_all() if acquired else None

    def attempt() -> ExitStack | None:
        if not (taken := take(path)):
            with suppress(OSError):  # a full disk
                queue.enter_context(take(QUEUE_LOCK.path(project)) or ExitStack())
        return taken

    with ExitStack() as queue:
        return wait_until(attempt, deadline=seconds, pause=0.05, waiting_for=waiting_for, hint="haop guard status")


ACTING = locks.ReentrantLock(ACTING_LOCK, _acquire_for_command)


@contextmanager
def hold_promotion(project: Project) -> Iterator[None]:
    """Make a failover wait after the fence while the context is open, for the drill that kills the guard."""
    with locks.locked(project.records.parent, PROMOTION_LOCK.path(project), {}):
        yield


def await_promotion_allowed(project: Project) -> None:
    """Wait, for some seconds at most, while a drill delays the guard's promotion after the fence."""
    with suppress(DeadlineExceeded):
        wait_until(
            lambda: not locks.holder(PROMOTION_LOCK.path(project)),
            deadline=_PROMOTION_SECONDS,
            waiting_for="the drill to allow the promotion",
        )


def idle_reason(project: Project) -> str | None:
    """Return why the guard may not act now; None if it may."""
    if project.is_state_directory_lost:
        return "the cluster's state directory is missing"
    if pause := current_pause(project):
        return f"paused {pause.summary}"
    return f"`haop {running}` is running" if (running := holding_command(project)) else None


def holding_command(project: Project) -> str | None:
    """Return the name of the command that holds the lock for changing the primary; None if no command does."""
    record = holder(project)
    return str(record.get("command")) if record and record.get("command") != _GUARD else None


def held_by(project: Project) -> locks.Holder | None:
    """Return the command that keeps the guard from acting, or None.

    A waiter does so only if it was suspended, as by Ctrl-Z.
    """
    return locks.Holder.of(holder(project) or locks.holder(QUEUE_LOCK.path(project)))


def will_act(project: Project) -> bool:
    """Return whether a guard runs and is not paused, so that it acts unless a command holds it."""
    return locks.holder(lock_file(project)) is not None and not current_pause(project)


def end_guard(project: Project) -> None:
    """Send SIGTERM to the guard if it is a process of this machine, without waiting for its exit.

    The caller must be inside `hold`, so that the guard does not act meanwhile.
    """
    if record := locks.holder(lock_file(project)):
        pids.send_signal(record["pid"], record.get("process"), signal.SIGTERM)


def holder(project: Project) -> Mapping[str, Any] | None:
    """Return the record of the guard or command that holds the lock for changing the primary, or None."""
    return locks.holder(ACTING.path(project))


def pause(project: Project, seconds: float | None, why: str) -> Pause:
    """Record a pause of the guard, and so of automatic failover, for so many seconds; None: indefinitely.

    While the cluster is stopped on purpose, a timed pause is set aside for `resume_after_stop`: at its end the guard
    would start the nodes. A stop ends an indefinite pause, so that a forgotten one cannot leave the cluster without
    failover after `haop down` and `haop up`.
    """
    now = current_moment()
    new_pause = Pause(
        why=why,
        actor=actor(),
        at=now.wall.isoformat(timespec="seconds"),
        boot=now.boot,
        until=None if seconds is None else (now.wall + timedelta(seconds=seconds)).isoformat(timespec="seconds"),
        seconds=now.seconds + (seconds or 0.0),
    )
    previous = current_pause(project)
    is_stopped = previous is not None and previous.is_for_stop
    if is_stopped and new_pause.until:
        KEPT_PAUSE.write(project, new_pause)
        if not down_since(project):  # the stop has ended meanwhile
            _restore_kept_pause(project)
        return new_pause
    if previous and previous.until and new_pause.is_for_stop:
        KEPT_PAUSE.write(project, previous)
    elif not (is_stopped and new_pause.is_for_stop):
        KEPT_PAUSE.remove(project)
    PAUSE.write(project, new_pause)
    return new_pause


def resume(project: Project) -> Pause | None:
    """End the guard's pause, and return that pause; None if the guard was not paused."""
    ended = current_pause(project)
    KEPT_PAUSE.remove(project)
    PAUSE.remove(project)
    return ended


def resume_after_stop(project: Project) -> None:
    """End the guard's pause for a planned stop, once the nodes run again.

    An operator's timed pause goes on until its own end.
    """
    if not down_since(project):
        return
    _restore_kept_pause(project)
    if down_since(project):
        PAUSE.remove(project)
        _restore_kept_pause(project)  # an operator may have set one meanwhile


def _restore_kept_pause(project: Project) -> None:
    with suppress(FileNotFoundError):
        KEPT_PAUSE.path(project).replace(PAUSE.path(project))
        sync_folder(PAUSE.path(project).parent)
        mirror.copy_or_warn(PAUSE.path(project))
        mirror.copy_or_warn(KEPT_PAUSE.path(project))


def current_pause(project: Project, now: Moment | None = None) -> Pause | None:
    """Return the guard's current pause, or None.

    Setting the wall clock neither ends nor prolongs it, unless the machine has been rebooted.
    """
    try:
        if not (found := PAUSE.read(project)):
            return None
        until = datetime.fromisoformat(found.until) if found.until else None
    except Damaged, OSError, ValueError:
        return Pause(why=f"{PAUSE.path(project).name} is unreadable", actor="an unknown user", at="an unknown time")
    if until is None:
        return found
    now = now or current_moment()
    over = now.seconds >= found.seconds if now.boot and now.boot == found.boot else now.wall >= until
    return None if over else found


def down_since(project: Project) -> datetime | None:
    """Return since when the cluster is stopped on purpose, according to the guard's stored pause; else None."""
    pause = current_pause(project)
    return datetime.fromisoformat(pause.at) if pause and pause.is_for_stop else None


def lock_file(project: Project) -> Path:
    """Return the path of the lock that the guard holds as long as it runs."""
    return GUARD_LOCK.path(project)
