"""Output: results on standard output, progress and remarks on standard error."""

import io
import itertools
import json
import os
import select
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import Any

from rich.console import Console, ConsoleOptions, RenderableType
from rich.live import Live
from rich.segment import Segment
from rich.spinner import Spinner
from rich.text import Text

from haop.cli.screen import screen_width
from haop.model.service import LogLine
from haop.model.text import escape_controls
from haop.model.wrapping import wrap
from haop.system.progress import showing_waits
from haop.system.waiting import repeat_in_background


class SafeConsole(Console):
    """Escapes control characters and markup: the text contains names from the database.

    On a terminal it breaks lines with `haop.model.wrapping`, because rich would cut commands and long words.
    """

    def print(self, *objects: Any, **how: Any) -> None:
        """Print the objects, wrapped to the width of a terminal.

        A terminal ignores `soft_wrap`, except with `end=""`: that prints a document, such as a unit file.
        """
        if screen_width(self.file) and not (how.get("soft_wrap") and how.get("end") == ""):
            how |= {"soft_wrap": False, "overflow": "ignore", "crop": False}
        super().print(*objects, **how)

    def render_lines(
        self, renderable: RenderableType, options: ConsoleOptions | None = None, **how: Any
    ) -> list[list[Segment]]:
        """Render the lines of a cell or a live display, and fold those that are too wide: rich would crop them."""
        if screen_width(self.file):
            options = (options or self.options).update(overflow="fold")
        return super().render_lines(renderable, options, **how)

    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """Render with wrapped lines and escaped control characters.

        Every text passes through here, also that of a group or a cell.
        """
        options = options or self.options
        if isinstance(renderable, str | Text) and not options.no_wrap and screen_width(self.file):
            whole = self.render_str(renderable) if isinstance(renderable, str) else renderable
            renderable = _wrapped(whole, options.max_width, hang=2 if options.max_width == self.width else 0)
        for text, style, control in super().render(renderable, options):
            yield Segment(text if control else escape_controls(text), style, control)


class _ProgressConsole(SafeConsole):
    """Ignores a broken pipe: lost progress output must not abort a command."""

    def on_broken_pipe(self) -> None:
        """Discard all further output."""
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())


# Without a terminal, lines are wide: the output goes to a file or to grep, where a table must not be cut.
_WIDTH = None if sys.stdout.isatty() else int(os.environ.get("COLUMNS", "160"))
OUT = SafeConsole(highlight=False, markup=False, emoji=False, width=_WIDTH)
ERR = _ProgressConsole(stderr=True, highlight=False, markup=False, emoji=False)


def _wrapped(text: Text, width: int, *, hang: int) -> Text:
    """Return the text with the line breaks of `wrap`, and with its styles."""
    rows, end = [], 0
    for row in wrap(text.plain, width, hang=hang).split("\n"):
        words = row.lstrip(" ")
        start = text.plain.index(words, end)
        end = start + len(words)
        rows.append(Text(" " * (len(row) - len(words))).append_text(text[start:end]))
    return text.blank_copy("\n").join(rows)


def start_following() -> None:
    """Flush each line, and exit as soon as the reader closes the pipe, even if no further line comes."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)
    if not sys.stdout.isatty():  # a closed terminal sends SIGHUP
        poll = select.poll()
        poll.register(sys.stdout, 0)  # an error and a closed pipe are reported even with an empty event mask
        threading.Thread(target=lambda: poll.poll() and os._exit(0), daemon=True, name="reader").start()


def warn(message: str, hint: str | None) -> None:
    """Write a warning to standard error, also with --quiet: the command has left something undone."""
    sys.stderr.write(escape_controls(f"warning: {message}\n" + (f"hint:    {hint}\n" if hint else "")))


def print_line(document: Any) -> None:
    """Write one JSON document as one line, and flush it for readers that follow."""
    sys.stdout.write(json.dumps(document, default=str) + "\n")
    sys.stdout.flush()


def print_log(line: LogLine, colour: str, times: int = 1, *, dated: bool = False) -> None:
    """Print a log entry and its repeat count; continuation lines are indented."""
    style = {"warning": "yellow", "error": "red", "fatal": "bold red", "panic": "bold red"}.get(line.level, "")
    at = line.at.astimezone()
    when = at.isoformat(timespec="milliseconds") if dated else at.strftime("%H:%M:%S.%f")[:-3]
    client, (first, *more) = f" {line.client}:" if line.client else "", line.message.splitlines() or [""]
    message = "\n    ".join([f"{first} ({times} times)" if times > 1 else first, *more])
    print_plain(
        (when, "dim"), (f" {line.node:8} ", colour), (f"{line.level:7}", style), (client, "dim"), (f" {message}", "")
    )


def print_plain(*parts: tuple[str, str]) -> None:
    """Print a line of (text, style) pairs. Off a terminal it skips rich's layout, which is too slow for long logs.

    Control characters are escaped: clients can write them into the log.
    """
    if OUT.is_terminal:
        OUT.print(Text.assemble(*((escape_controls(text), style) for text, style in parts)), soft_wrap=True)
    else:
        OUT.file.write(escape_controls("".join(text for text, _ in parts)) + "\n")


class Steps:
    """Shows each step and its duration: live on a terminal; elsewhere when it ends, and every ten seconds."""

    def __init__(
        self, console: Console = ERR, monotonic: Callable[[], float] = time.monotonic, *, every: float = 10.0
    ) -> None:
        self._console = console
        self._monotonic = monotonic
        self._every = every

    @contextmanager
    def step(self, title: str) -> Iterator[Callable[[str], None]]:
        started, live = self._monotonic(), self._console.is_interactive
        done, failed = ("✓", "✗") if live else ("ok", "failed")
        details: deque[str] = deque(maxlen=1)
        try:
            shown = self._spinner(title, started, details) if live else self._reminder(title, started, details)
            with shown, showing_waits(details.append):
                yield details.append
        except KeyboardInterrupt:
            self._print("interrupted", "yellow", title, started)
            raise
        except BaseException:
            self._print(failed, "red", title, started)
            raise
        self._print(done, "green", title, started)

    def _spinner(self, title: str, started: float, details: deque[str]) -> Live:
        spinner = Spinner("dots", text=title)

        def tick() -> Spinner:
            """Return the spinner with the step's current time and detail.

            The text wraps instead of being cut: a cut number would be a wrong number.
            """
            seconds = self._monotonic() - started
            detail = f"  {details[0]}" if details else ""
            spinner.update(text=Text.assemble(title, (f"  {seconds:.1f} s{detail}", "dim") if seconds > 1 else ""))
            return spinner

        return Live(console=self._console, transient=True, refresh_per_second=12, get_renderable=tick)

    def _reminder(self, title: str, started: float, details: deque[str]) -> AbstractContextManager[None]:
        def remind() -> None:
            self._print("...", "dim", title, started, details[0] if details else "")

        return repeat_in_background(remind, itertools.repeat(self._every), name=f"progress of {title}")

    def _print(self, mark: str, style: str, title: str, started: float, detail: str = "") -> None:
        duration = (f"{self._monotonic() - started:.2f} s", "dim")
        line = Text.assemble((mark, style), f" {title}  ", duration, f"  {detail}" if detail else "")
        with suppress(OSError):  # output redirected to a full disk must not stop the command
            self._console.print(line, soft_wrap=not self._console.is_interactive)
