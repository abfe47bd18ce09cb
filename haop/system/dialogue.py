"""How an operation talks to the operator; the command line passes in its terminal."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol

from haop.system.progress import Progress


class Operator(Progress, Protocol):
    """The person or script that runs the command. A confirmation that is not given raises `Refused`."""

    @property
    def assumes_yes(self) -> bool:
        """Whether --yes was given."""

    @property
    def can_answer(self) -> bool:
        """Whether there is a terminal to ask at."""

    def remark(self, text: str) -> None:
        """Print a line that --quiet omits."""

    def caution(self, text: str) -> None:
        """Print a remark that stands out."""

    def warn(self, message: str, hint: str | None = None) -> None:
        """Print a warning, with --quiet too."""

    def announce(self, text: str) -> None:
        """Print a line with --quiet too: the next question makes no sense without it."""

    def tell(self, lines: Iterable[str]) -> None:
        """Announce the lines of a plan."""

    def confirm(self, question: str, *, only_possible: bool = False) -> None:
        """Require a yes; with `only_possible`, only --yes or a terminal at which to ask later."""

    def confirm_name(self, question: str, name: str) -> None:
        """Require that the name is typed, or --yes."""

    def confirm_in_person(self, question: str) -> None:
        """Require a yes that needs the operator's own knowledge; not even --yes skips it."""

    def agrees(self, question: str) -> bool:
        """Ask a question whose default is yes, and return the answer."""

    def allows(self, question: str) -> bool:
        """Ask a question whose default is no, also without a terminal, and return the answer."""

    def prompt(self, question: str) -> str:
        """Ask a question without a default, and return the text that the operator types."""

    def consent(self, plan: Sequence[str]) -> bool:
        """Print planned restarts or removals, and return whether they may be done now."""


@contextmanager
def on_interrupt(say: Callable[[str], None], state: Callable[[], str]) -> Iterator[None]:
    """Print the state in which the block has left things, if Ctrl-C interrupts the block."""
    try:
        yield
    except KeyboardInterrupt:
        say(f"\n{state()}")
        raise
