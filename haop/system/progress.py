"""Progress reporting for operations."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Protocol


class Progress(Protocol):
    """Shows the steps of a running operation."""

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        """A step that lasts as long as the context; yields a function that reports progress within the step."""


class NoProgress:
    """Shows nothing; for callers that report in another way."""

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        return nullcontext(lambda _: None)


NO_PROGRESS = NoProgress()
