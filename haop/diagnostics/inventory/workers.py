"""Runs tasks at once, each in a fork of this process and with a deadline of its own.

A fork inherits the imported modules, can be killed whatever it waits for, and can give up root's rights for good. Its
results arrive as JSON, because unpickling would let a process of another user run code as root.
"""

import json
import mmap
import multiprocessing
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection, wait
from typing import Any

import msgspec

TIMEOUT_SECONDS = 15.0  # for one answer; a slow machine may need much longer for all of them
LONGEST_SECONDS = 120.0
# Audit events of Python. A task raises one with each new question, and none while it waits for an answer.
_STEPS = frozenset(("import", "open", "socket.connect", "http.client.send", "subprocess.Popen"))
_SILENCE_SECONDS = 2.0
_AT_ONCE = 16  # more would share the processors so thinly that healthy projects miss the deadline


@dataclass(slots=True)
class Task[T]:
    """Work that yields ever more complete results. `result` is the latest one; None: there is nothing to report."""

    work: Callable[[], Iterable[T | None]]
    result: T | None
    kind: type[T]


def run(
    tasks: Sequence[Task[Any]], on_delay: Callable[[list[Task[Any]]], None], seconds: float = TIMEOUT_SECONDS
) -> None:
    """Run the tasks, and update the result of each until it ends, or has not got on for so many seconds.

    A task that gets on ends after `LONGEST_SECONDS`.

    `on_delay` is called at most once, with the running tasks, when none of them has sent anything for a while.
    """
    is_reported = False
    waiting, running = deque(tasks), dict[Connection, _Worker]()
    try:
        while waiting or running:
            while waiting and len(running) < _AT_ONCE:
                worker = _Worker(waiting.popleft(), seconds)
                running[worker.results] = worker
            left = min(each.deadline for each in running.values()) - time.monotonic()
            ready = wait(running, min(left, _SILENCE_SECONDS))
            if not (ready or is_reported) and left > _SILENCE_SECONDS:
                on_delay([each.task for each in running.values()])
                is_reported = True
            for results, worker in [*running.items()]:
                has_ended = not worker.receive() if results in ready else worker.deadline <= time.monotonic()
                if has_ended:
                    running.pop(results).stop()
    finally:
        for worker in running.values():
            worker.stop()


class _Worker:
    def __init__(self, task: Task[Any], seconds: float) -> None:
        context = multiprocessing.get_context("fork")
        self.task = task
        self.results, sender = context.Pipe(duplex=False)
        self._seconds, self._begun = seconds, time.monotonic()
        self._last_step = memoryview(mmap.mmap(-1, 8)).cast("d")  # The fork shares this memory.
        self._last_step[0] = self._begun
        self._process = context.Process(target=_work, args=(task, sender, self._last_step))
        with sender:
            self._process.start()

    @property
    def deadline(self) -> float:
        return min(self._begun + LONGEST_SECONDS, self._last_step[0] + self._seconds)

    def receive(self) -> bool:
        """Take the next result, and return whether more may follow."""
        try:
            message = self.results.recv_bytes()
        except EOFError, OSError:
            return False
        self.task.result = msgspec.convert(json.loads(message), self.task.kind | None)
        return True

    def stop(self) -> None:
        self._process.kill()
        self._process.join(1)  # a process that waits for a lost disk outlives SIGKILL
        self.results.close()


def _work(task: Task[Any], sender: Connection, last_step: memoryview[float]) -> None:
    def note_step(event: str, _arguments: object) -> None:
        if event in _STEPS:
            last_step[0] = time.monotonic()

    sys.addaudithook(note_step)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # the command itself reports an interruption
        signal.signal(number, signal.SIG_DFL)
    with sender:
        for result in task.work():
            # msgspec's own encoder refuses a path that is not UTF-8.
            sender.send_bytes(json.dumps(msgspec.to_builtins(result, enc_hook=str)).encode())
