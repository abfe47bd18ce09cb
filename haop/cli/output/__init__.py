"""What commands print. Every result goes through `show`; the modules of this package build the results.

Every command imports this module, also for --help, so rich is imported only when something is printed.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

import typer

from haop.cli.json_output import print_document

if TYPE_CHECKING:
    from rich.console import RenderableType

type Document = Mapping[str, Any]
# A line; something that rich lays out; or a call that prints in a way of its own, such as `styled`.
type Part = RenderableType | Callable[[], None]


class Result(NamedTuple):
    """What a command has to say. With a generator and a function, only the form that is asked for is computed."""

    text: Iterable[Part] = ()
    document: Document | Callable[[], Document] | None = None  # None: the text precedes the command's one document
    exit_code: int = 0


def show(result: Result | str, as_json: bool = False) -> None:
    """Print a result, as text or as one JSON document. End the command if its exit code is not 0."""
    from haop.cli.output.console import OUT

    text, document, exit_code = Result([result]) if isinstance(result, str) else result
    if not as_json:
        for part in text:
            if callable(part):
                part()
            elif isinstance(part, str):
                OUT.print(part, soft_wrap=True)
            else:
                OUT.print(part)
    elif document is not None:
        print_document(document() if callable(document) else document)
    if exit_code:
        raise typer.Exit(exit_code)


def show_stream[Entry](
    entries: Iterable[Entry], as_json: bool, text: Callable[[Entry], None], document: Callable[[Entry], Document]
) -> None:
    """Print each entry as it comes: with `text`, or as one line of JSON."""
    from haop.cli.output.console import print_line

    for entry in entries:
        if as_json:
            print_line(document(entry))
        else:
            text(entry)


def show_live(frames: Iterable[RenderableType]) -> None:
    """Fill the terminal with each frame as it comes."""
    from rich.live import Live

    from haop.cli.output.console import OUT

    with Live(console=OUT, auto_refresh=False, screen=True) as live:
        for frame in frames:
            live.update(frame, refresh=True)


def styled(line: RenderableType, style: str = "", *, err: bool = False) -> Part:
    """Return a line in a style. With `err` it is a remark on standard error, which --quiet omits."""
    from haop.cli.output.console import ERR, OUT

    return partial((ERR if err else OUT).print, line, style=style or None, soft_wrap=True)


def verbatim(text: str, end: str = "\n") -> Part:
    """Return text for a program to read: it is neither wrapped nor escaped."""
    return partial(typer.echo, text + end, nl=False)
