"""How an operation tells where it is."""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Protocol


class Progress(Protocol):
    """Shown while something runs."""

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        """A step that begins, and ends with the context; what is called in it says how far it is."""


class Unseen:
    """For callers that report in another way."""

    def step(self, title: str) -> AbstractContextManager[Callable[[str], None]]:
        """Shows nothing."""
        return nullcontext(lambda _: None)


UNSEEN = Unseen()
