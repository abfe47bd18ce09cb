"""The last question of a restore that has written its SQL file."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from haop.cli.dialogue import Terminal
from haop.errors import HaopError
from haop.model.text import one_line
from haop.system.dialogue import on_interrupt


def ask(terminal: Terminal, plan: Sequence[str], question: str) -> None:
    """Print the plan, and ask for consent."""
    for line in plan:
        terminal.remark(line) if terminal.assumes_yes else terminal.announce(line)
    terminal.confirm(one_line(question))


@contextmanager
def leaving_the_file(terminal: Terminal, command: str, schemas: str) -> Iterator[None]:
    """Tell the operator how to go on with the SQL file, if the block ends early. Another recovery may take hours."""
    way = f"to go on without another recovery: {command}; or to give up: DROP SCHEMA {schemas} CASCADE;"
    try:
        with on_interrupt(terminal.caution, lambda: f"it is done wholly or not at all, and safe to repeat; {way}"):
            yield
    except HaopError as error:
        error.hint = f"{error.hint.rstrip('.')}; {way}" if error.hint else way
        raise
