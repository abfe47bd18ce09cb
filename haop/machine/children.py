"""Runs a command of haop for each stack, in a process of its own.

So a stack that fails or crashes stops no other, and root can become the owner of each stack's folder.
"""

import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import msgspec

from haop.backup.store.access import VARIABLES
from haop.model.config.sections import HEARTBEAT, NOTIFY_URLS
from haop.system.dialogue import Operator

REQUEST = "HAOP_REQUEST"  # It is a variable, because other users can read arguments.
_AT_ONCE = max(3, min(os.process_cpu_count() or 1, 6))  # Each one waits for Docker or the store for half of its time.
_PASSED_ON = re.compile(r"warning: (.*)")


@dataclass(frozen=True, slots=True)
class Job:
    """A process for one stack."""

    arguments: Sequence[str]  # of Python
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    after: Collection[str] = ()  # the stacks whose jobs have to end first


@dataclass(frozen=True, slots=True)
class Ended:
    """The end of a job."""

    code: int
    document: Mapping[str, Any]
    warnings: Sequence[str] = ()

    @property
    def problem(self) -> str:
        """The job's error, or else the first finding that it has reported."""
        findings = (finding for finding in self.document.get("findings", ()) if finding["severity"] != "info")
        reasons = (self.document.get("error"), *(finding["message"] for finding in findings), *self.warnings)
        return str(next(filter(None, reasons), f"it has ended with exit code {self.code}"))

    @property
    def hint(self) -> str | None:
        return self.document.get("hint")


def command(
    folder: str, *arguments: str, variables: Mapping[str, str] | None = None, after: Collection[str] = ()
) -> Job:
    """Return the job of a command in a folder, as an operator would run it."""
    return Job(("-m", "haop", "-C", folder, *arguments, "--json"), variables or {}, after)


def part(kind: str, request: object, after: Collection[str] = ()) -> Job:
    """Return the job of a stack's part in a command for the machine; see `haop/cli/machine/part.py`."""
    return Job(("-m", "haop.cli.machine.part", kind), {REQUEST: msgspec.json.encode(request).decode()}, after)


def run_all(title: str, jobs: Mapping[str, Job], operator: Operator) -> dict[str, Ended]:
    """Run the jobs, and return their ends in the order of the jobs."""
    ended = dict(ends_of(title, jobs, operator))
    return {name: ended[name] for name in jobs}


def ends_of(title: str, jobs: Mapping[str, Job], operator: Operator) -> Iterator[tuple[str, Ended]]:
    """Run a few jobs at a time, in their order, and yield each end. A Ctrl-C waits until they have cleaned up."""
    waiting, running = dict(jobs), dict[str, _Child]()
    if not jobs:
        return
    with operator.step(title) as report:
        try:
            while waiting or running:
                ready = [name for name, job in waiting.items() if {*waiting, *running}.isdisjoint(job.after)]
                for name in (ready if ready or running else [*waiting][:1])[: _AT_ONCE - len(running)]:
                    running[name] = _Child(waiting.pop(name))
                time.sleep(0.05)
                for name in [name for name, child in running.items() if child.has_ended]:
                    child = running.pop(name)
                    operator.remark(f"  {name}: ended after {time.monotonic() - child.began:.0f} s")
                    ended = child.end()
                    if child.traceback:
                        operator.caution("".join(child.traceback))
                    yield name, ended
                report("; ".join(f"{name}: {child.progress}" for name, child in running.items()))
        finally:
            for child in running.values():
                child.interrupt()
            for child in running.values():
                child.end()


class _Child:
    def __init__(self, job: Job) -> None:
        shared = {name: value for name, value in os.environ.items() if name not in {*VARIABLES, NOTIFY_URLS, HEARTBEAT}}
        self.began, self._lines, self._warnings, self._output = time.monotonic(), deque[str](maxlen=1), list[str](), ""
        self.traceback = list[str]()  # The error of a bug refers to it.
        self._process = subprocess.Popen(
            (sys.executable, "-P", *job.arguments),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd="/",
            env={**shared, **job.variables},
            encoding="utf-8",
            errors="replace",
            process_group=0,  # Else a Ctrl-C would reach it twice, and the second would interrupt its cleanup.
        )
        self._readers = [threading.Thread(target=read, daemon=True) for read in (self._read_output, self._read_errors)]
        for reader in self._readers:
            reader.start()

    @property
    def has_ended(self) -> bool:
        return self._process.poll() is not None

    @property
    def progress(self) -> str:
        return next(iter(self._lines), "starts")

    def interrupt(self) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGINT)

    def end(self) -> Ended:
        code = self._process.wait()
        for reader in self._readers:
            reader.join(5)  # A guard that the command has started as a process may keep a pipe open.
        try:
            document = json.loads(self._output)
        except ValueError:  # It was killed, or has crashed.
            return Ended(code if code > 0 else 1, {"error": f"it has ended early: {self.progress}"}, self._warnings)
        return Ended(code, document, self._warnings)

    def _read_output(self) -> None:
        assert self._process.stdout
        with self._process.stdout as output:
            self._output = output.read()

    def _read_errors(self) -> None:
        assert self._process.stderr
        with self._process.stderr as errors:
            for printed in filter(str.strip, errors):
                if self.traceback or printed.startswith("Traceback (most recent call last)"):
                    self.traceback.append(printed)
                self._lines.append(line := printed.strip())
                if warning := _PASSED_ON.fullmatch(line):
                    self._warnings.append(warning[1])


@dataclass(frozen=True, slots=True, kw_only=True)
class Outcome:
    """What a command for the machine has achieved for one stack."""

    name: str
    code: int = 0  # as the exit code of a command for that stack alone
    summary: str
    details: Sequence[str] = ()
    hint: str | None = None

    @classmethod
    def of(cls, name: str, ended: Ended, summary: str) -> Outcome:
        """Return the outcome of a job, with this summary if it has succeeded."""
        if ended.code:
            return cls(name=name, code=ended.code, summary=ended.problem, hint=ended.hint)
        return cls(name=name, summary=summary, details=ended.warnings)


def exit_code(outcomes: Sequence[Outcome]) -> int:
    """Return 1 if a stack has failed, and else 3 if one is degraded or incomplete, or 5 if one is inconclusive.

    >>> [exit_code([Outcome(name="", code=code, summary="") for code in codes]) for codes in ((0, 3), (3, 2), (5,))]
    [3, 1, 5]
    """
    codes = {outcome.code for outcome in outcomes}
    return 1 if codes - {0, 3, 5} else min(codes - {0}, default=0)
