"""The turn of a restore of rows or tables, and its last question, when it has written its SQL file."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager

import typer

from haop.cli.dialogue import Terminal
from haop.core.cluster import Cluster
from haop.errors import HaopError
from haop.model.text import one_line
from haop.system.dialogue import on_interrupt


def take_turn(ctx: typer.Context, cluster: Cluster, terminal: Terminal, command: str, *, dry_run: bool) -> ExitStack:
    """Refuse beside another restore, and remove what a killed one has left. Close the result before the last question.

    Raises:
        Refused: another restore is running.
    """
    from haop.restore.tables import scratch

    turn = ctx.with_resource(ExitStack())
    if not dry_run:
        turn.enter_context(scratch.one_at_a_time(cluster.project, command))
        scratch.remove_leftovers(cluster, terminal)
    return turn


def ask(terminal: Terminal, plan: Sequence[str], question: str) -> None:
    """Print the plan, and ask for consent."""
    for line in plan:
        terminal.remark(line) if terminal.assumes_yes else terminal.announce(line)
    terminal.confirm(one_line(question))


@contextmanager
def leaving_the_file(terminal: Terminal, command: str, drop: str, *, is_atomic: bool = True) -> Iterator[None]:
    """Tell the operator how to go on with the SQL file, if the block ends early. Another recovery may take hours."""
    way = f"to go on without another recovery: {command}; or to give up: {drop}"
    state = "it is done wholly or not at all" if is_atomic else "it may be done in part"
    try:
        with on_interrupt(terminal.caution, lambda: f"{state}, and safe to repeat; {way}"):
            yield
    except HaopError as error:
        error.hint = f"{error.hint.rstrip('.')}; {way}" if error.hint else way
        raise
