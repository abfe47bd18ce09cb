"""The service: it repeats each task every minute, and begins again when its lineage is lost."""

import os
import shutil
import signal
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from haop.backup.store.worker import log
from haop.backup.store.worker.folder import Folder
from haop.backup.store.worker.rclone import Rclone
from haop.backup.store.worker.session import (
    CHOOSE_LINE,
    COPY_BACKUPS,
    COPY_CHANGES,
    COPY_CONFIGURATION,
    COPY_FORMER,
    TASKS,
    Session,
)
from haop.backup.store.worker.settings import Settings
from haop.backup.store.worker.tasks import FailedAfterWal, Tasks
from haop.backup.store.worker.timers import Timers
from haop.errors import HaopError
from haop.system.clock import SYSTEM_CLOCK

_ROUND_SECONDS = 60
_MOUNT_SECONDS = 30
_LOOK_SECONDS = 5
_NOT_MOUNTED = 72  # haop knows this exit code.
_FAILURES_FOR_A_MINUTE = 5  # With so many, `retry_seconds` gives the urgent tasks about a minute.


def serve(settings: Settings) -> int:
    """Upload until a signal ends the process. Return an exit code if the repository's disk is not mounted.

    SIGUSR1 ends the pauses of all tasks, and makes the service look for other writers.
    """
    running: list[Tasks] = []  # those of the present session

    def hurry(_number: int, _frame: object) -> None:
        for tasks in running:
            tasks.hurry()

    signal.signal(signal.SIGUSR1, hurry)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _stop)
    shutil.rmtree(settings.state, ignore_errors=True)
    settings.state.mkdir(parents=True, exist_ok=True)
    rclone = Rclone.connect(settings.store, key_file=settings.secrets / "key", work=settings.state)
    uploads = _thread(_upload_forever, settings, rclone, running)
    if settings.in_container and not _await_repository(settings.repository):
        log.write("FATAL", f"the disk of {settings.repository} is not mounted")
        return _NOT_MOUNTED
    uploads.join()
    raise HaopError("the uploads have ended")


def retry_seconds(task: str, failures: int) -> int:
    """Return the pause after so many failures in a row. New commits depend on the first two tasks.

    >>> [retry_seconds(COPY_CHANGES, failures) for failures in (1, 2, 5, 6, 99)], retry_seconds(COPY_BACKUPS, 99)
    ([4, 8, 64, 128, 128], 1920)
    """
    return (4 if task in {CHOOSE_LINE, COPY_CHANGES} else 60) << min(failures - 1, 5)


def _upload_forever(settings: Settings, rclone: Rclone, running: list[Tasks]) -> None:
    work, folder = settings.state / "work", Folder(settings.repository)
    while True:
        shutil.rmtree(work, ignore_errors=True)
        work.mkdir(parents=True)
        tasks = Tasks(Session(settings=settings, rclone=rclone, folder=folder, work=work, timers=Timers(SYSTEM_CLOCK)))
        running[:] = [tasks]
        _repeat(tasks, CHOOSE_LINE)
        others = [_thread(_repeat, tasks, task) for task in (COPY_BACKUPS, COPY_FORMER, COPY_CONFIGURATION)]
        others.append(_thread(_upload_provisional, tasks.session, running))
        _repeat(tasks, COPY_CHANGES)
        for thread in others:
            thread.join()


def _upload_provisional(main: Session, running: list[Tasks]) -> None:
    """Upload the provisional history that is being written, like the repository's own, until `main` is lost."""
    work = main.work / "provisional"
    while not main.is_lost:
        if folder := _provisional(main):
            with main.lock_of(folder):
                shutil.rmtree(work, ignore_errors=True)
                work.mkdir()
                settings, timers = main.settings, Timers(SYSTEM_CLOCK)
                tasks = Tasks(Session(settings=settings, rclone=main.rclone, folder=folder, work=work, timers=timers))
                running.append(tasks)
                uploads = _thread(_upload_history, tasks)
                while uploads.is_alive() and _provisional(main) == folder:
                    uploads.join(_LOOK_SECONDS)
                tasks.session.lose()
                uploads.join()
                running.remove(tasks)
                with suppress(OSError):  # Without the mark, `copy_former` uploads the rest at once.
                    folder.remove("finished")
            main.wake(COPY_FORMER)
        time.sleep(_LOOK_SECONDS)


def _provisional(main: Session) -> Folder | None:
    """Return the provisional history that is being written, once it has WAL."""
    with suppress(OSError):  # The repository's own tasks report a failing disk.
        if not main.is_lost and (folder := main.folder.provisional()) and folder.names("wal"):
            return folder
    return None


def _upload_history(tasks: Tasks) -> None:
    _repeat(tasks, CHOOSE_LINE)
    others = [_thread(_repeat, tasks, task) for task in (COPY_BACKUPS, COPY_CONFIGURATION)]
    _repeat(tasks, COPY_CHANGES)
    for thread in others:
        thread.join()


def _thread(work: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


def _repeat(tasks: Tasks, task: str) -> None:
    """Run a task each minute until the lineage is lost; `CHOOSE_LINE` only until it has succeeded."""
    session, reason, failures, failing_since = tasks.session, "", 0, 0
    alarm = session.alarms[task]
    while True:
        alarm.clear()
        if session.is_lost:
            return
        if not session.folder.is_ready:
            alarm.wait(1)
            continue
        began = time.monotonic()
        if not failures:
            failing_since = session.timers.now()
        try:
            _run(tasks, task, failing_since)
            session.folder.remove(f"failed-{task}")
        except Exception as error:  # noqa: BLE001 - the other tasks go on, and `haop status` shows the error
            failures = _FAILURES_FOR_A_MINUTE if isinstance(error, FailedAfterWal) else failures + 1
            if (text := _reason(error)) != reason:
                log.write("WARNING", f"{task}: {text}")
            reason = text
            session.folder.note(f"failed-{task}", f"{failing_since} {reason}")
            alarm.wait(retry_seconds(task, failures))
            continue
        if failures:
            log.write("LOG", f"{task}: works again")
        if failures and task == COPY_CHANGES:  # The store answers again.
            session.wake(*(other for other in TASKS if other != task))
        if task == CHOOSE_LINE:
            return
        reason, failures = "", 0
        alarm.wait(began + _ROUND_SECONDS - time.monotonic())


def _run(tasks: Tasks, task: str, failing_since: int) -> None:
    if task == CHOOSE_LINE:
        tasks.choose_line()
        tasks.session.folder.remove("failed-require_own_store")  # The first releases have left this.
    elif task == COPY_CHANGES:
        tasks.copy_changes(failing_since)
    elif task == COPY_BACKUPS:
        tasks.copy_backups()
    elif task == COPY_FORMER:
        tasks.copy_former()
    else:
        tasks.copy_configuration()


def _reason(error: Exception) -> str:
    text = str(error) if isinstance(error, HaopError | OSError) else f"a bug of haop: {error!r}"
    return " ".join(text.splitlines())


def _await_repository(repository: Path) -> bool:
    """Return whether the repository appears. A container sees a disk that is mounted late only after a restart.

    The wait goes on while a command reads the store, which needs no disk.
    """
    while not (repository / "wal").is_dir():
        time.sleep(_MOUNT_SECONDS)
        if not (repository / "wal").is_dir() and not _is_rclone_running():
            return False
    return True


def _is_rclone_running() -> bool:
    for name in Path("/proc").glob("[0-9]*/comm"):
        with suppress(OSError):  # The process has just ended.
            if name.read_bytes() == b"rclone\n":
                return True
    return False


def _stop(_number: int, _frame: object) -> NoReturn:
    """End the running uploads too. Each is atomic, so nothing has to be completed."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    os.killpg(0, signal.SIGTERM)
    os._exit(0)
