"""Progress reporting for operations."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from typing import Protocol

# The reporters of the open steps, the innermost last. A wait may be many calls, and a thread, away from its step.
_REPORTERS: list[Callable[[str], None]] = []


@dataclass(frozen=True, slots=True)
class Work:
    """How far a long task has come."""

    task: str  # such as "clone of db2"
    done: int  # in any unit; only a number that is higher than all before is progress
    text: str  # the same for an operator
    part: str = ""  # of a task whose parts each count from the beginning
    uncertain: bool = False  # it may also advance while the task is stuck, so it extends a deadline only for a while

    def __str__(self) -> str:
        return f"{self.task}: {self.text}"


class Progress(Protocol):
    """Shows the steps of a running operation."""

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        """Show a step as long as the context lasts, and yield a function that reports progress within the step."""


class NoProgress:
    """Shows nothing; for callers that report in another way."""

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        return nullcontext(lambda _: None)


NO_PROGRESS = NoProgress()


@dataclass(frozen=True, slots=True)
class Substeps:
    """Shows steps as the progress within one open step, so that only that step is printed as done."""

    report: Callable[[str], None]

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        self.report(title)
        return nullcontext(lambda text: self.report(f"{title}: {text}"))


@contextmanager
def showing_waits(report: Callable[[str], None]) -> Iterator[None]:
    """Let the waits within this block report their progress to this function."""
    _REPORTERS.append(report)
    try:
        yield
    finally:
        _REPORTERS.remove(report)


def show(text: str) -> None:
    """Report the progress of a wait to the innermost step, if there is one."""
    for report in _REPORTERS[-1:]:
        report(text)
